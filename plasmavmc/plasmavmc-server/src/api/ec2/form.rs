//! Parses query parameters with structured names, such as `Filter.1.Value.2`. Pure.

use std::{collections::BTreeMap, mem, str::FromStr};

use photon_projects::openstack::Query;

use super::fault::{Code, Fault};

/// What signs a link, which is no parameter of its action.
const OF_SIGNATURES: &str = "X-Amz-";

/// Parameters by their names. Each is taken once, and [`Form::end`] looks at what nobody has taken.
#[derive(Default)]
pub(super) struct Form {
    /// What their names begin with, for errors.
    at: String,
    values: BTreeMap<String, String>,
}

impl Form {
    /// Reads those of a URL and of a body.
    pub(super) fn read(query: &str, body: &str) -> Result<Self, Fault> {
        let (query, body) = (Query::new(query), Query::new(body));
        let mut form = Self::default();
        for (name, value) in query.pairs().chain(body.pairs()) {
            if name.starts_with(OF_SIGNATURES) {
                continue;
            }
            if form.values.insert(name.to_owned(), value.to_owned()).is_some() {
                return Err(Fault::new(Code::InvalidParameterCombination, format!("{name} is there twice")));
            }
        }
        Ok(form)
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.values.remove(name)
    }

    /// A text; empty if it is not there.
    pub(super) fn text(&mut self, name: &str) -> String {
        self.take(name).unwrap_or_default()
    }

    pub(super) fn needed(&mut self, name: &str) -> Result<String, Fault> {
        let text = self.take(name).filter(|text| !text.is_empty());
        text.ok_or_else(|| self.missing(name))
    }

    /// The refusal of a request without a parameter.
    pub(super) fn missing(&self, name: &str) -> Fault {
        Fault::new(
            Code::MissingParameter,
            format!("The request must contain the parameter {}{name}", self.at),
        )
    }

    pub(super) fn number<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, Fault> {
        let Some(text) = self.take(name) else { return Ok(None) };
        let number = text.parse::<T>();
        number.map(Some).map_err(|_none| self.refused(name, &text, "a number that is not too large"))
    }

    pub(super) fn flag(&mut self, name: &str) -> Result<bool, Fault> {
        match self.text(name).as_str() {
            "" | "false" => Ok(false),
            "true" => Ok(true),
            other => Err(self.refused(name, other, "true or false")),
        }
    }

    /// Refuses a value.
    pub(super) fn refused(&self, name: &str, found: &str, accepted: &str) -> Fault {
        let words = format!("{}{name}: {found:?} is not accepted; accepted: {accepted}", self.at);
        Fault::new(Code::InvalidParameterValue, words)
    }

    /// Takes a parameter that can only say what is so anyway.
    pub(super) fn only(&mut self, name: &str, accepted: &[&str]) -> Result<(), Fault> {
        match self.text(name).as_str() {
            "" => Ok(()),
            found if accepted.contains(&found) => Ok(()),
            found => Err(self.refused(name, found, &accepted.join(", "))),
        }
    }

    /// Those whose names begin so, without that.
    pub(super) fn part(&mut self, name: &str) -> Self {
        let prefix = format!("{name}.");
        let is_inside = |(other, _): &(String, String)| other.starts_with(&prefix);
        let (inside, others): (Vec<_>, Vec<_>) = mem::take(&mut self.values).into_iter().partition(is_inside);
        self.values = others.into_iter().collect();
        let short = |(name, value): (String, String)| Some((name.strip_prefix(&prefix)?.to_owned(), value));
        Self { at: format!("{}{prefix}", self.at), values: inside.into_iter().filter_map(short).collect() }
    }

    /// The parts of a list, in their order.
    pub(super) fn list(&mut self, name: &str) -> Result<Vec<Self>, Fault> {
        let Self { at, values } = self.part(name);
        let mut list: BTreeMap<u32, Self> = BTreeMap::new();
        for (name, value) in values {
            let (number, rest) = name.split_once('.').unwrap_or((name.as_str(), ""));
            let number: u32 = number.parse().map_err(|_none| unsupported(&format!("{at}{name}")))?;
            let item = list.entry(number).or_default();
            item.at = format!("{at}{number}.");
            item.values.insert(rest.to_owned(), value);
        }
        Ok(list.into_values().collect())
    }

    /// The texts of a list.
    pub(super) fn texts(&mut self, name: &str) -> Result<Vec<String>, Fault> {
        let text = |mut item: Self| {
            let text = item.text("");
            item.end().map(|()| text)
        };
        self.list(name)?.into_iter().map(text).collect()
    }

    /// Refuses what nobody has taken, unless it asks for nothing.
    pub(super) fn end(self) -> Result<(), Fault> {
        let unread = self.values.iter().find(|(_, value)| !matches!(value.as_str(), "" | "false"));
        unread.map_or(Ok(()), |(name, _)| Err(unsupported(&format!("{}{name}", self.at))))
    }
}

fn unsupported(name: &str) -> Fault {
    Fault::new(Code::UnsupportedOperation, format!("The parameter {name} is not supported here"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_where_values_belong() {
        let body = "Action=DescribeInstances&Filter.2.Name=b&Filter.10.Name=c&Filter.1.Name=tag%3AName&Filter.1.Value.1=a+b\
                    &Filter.1.Value.2=%C3%BC&FilterMode=x&InstanceId.1=i-1";
        let mut form = Form::read("X-Amz-Date=1&MaxResults=5", body).unwrap();
        let mut filters = form.list("Filter").unwrap();
        assert_eq!(filters[0].texts("Value").unwrap(), ["a b", "\u{fc}"]);
        let names: Vec<_> = filters.iter_mut().map(|filter| filter.text("Name")).collect();
        assert_eq!(names, ["tag:Name", "b", "c"]);
        assert_eq!(form.texts("InstanceId").unwrap(), ["i-1"]);
        assert_eq!(
            (form.number("MaxResults").unwrap(), form.text("Action").as_str()),
            (Some(5), "DescribeInstances")
        );
        assert_eq!(
            form.end().unwrap_err().to_string(),
            "UnsupportedOperation: The parameter FilterMode is not supported here"
        );
    }

    type Read = fn(&mut Form) -> Result<(), Fault>;

    #[test]
    fn what_makes_no_sense_is_refused_by_its_name() {
        let refusal = |read: Read| {
            let mut form = Form::read("", "Ebs.Size=x&Ebs.Encrypted=maybe&A.b.c=1&D=&E=false").unwrap();
            read(&mut form).unwrap_err().to_string()
        };
        let cases: [(Read, &str); 5] = [
            (
                |form| form.part("Ebs").number::<u64>("Size").map(drop),
                "InvalidParameterValue: Ebs.Size: \"x\"",
            ),
            (
                |form| form.part("Ebs").flag("Encrypted").map(drop),
                "InvalidParameterValue: Ebs.Encrypted: \"maybe\"",
            ),
            (
                |form| form.part("Ebs").needed("Type").map(drop),
                "MissingParameter: The request must contain the parameter Ebs.Type",
            ),
            (|form| form.list("A").map(drop), "UnsupportedOperation: The parameter A.b.c"),
            (|form| mem::take(form).end(), "UnsupportedOperation: The parameter A.b.c"),
        ];
        for (read, expected) in cases {
            let refused = refusal(read);
            assert!(refused.starts_with(expected), "{refused}");
        }
        assert!(Form::read("A=1", "A=2").is_err());
        Form::read("", "D=&E=false").unwrap().end().unwrap();
    }
}
