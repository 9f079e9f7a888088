//! Parses query parameters with structured names, such as `Filter.1.Value.2`. Pure.

use std::{collections::BTreeMap, mem, str::FromStr};

use photon_projects::openstack::Query;

use super::fault::{Code, Fault};

/// The prefix of presigned-URL parameters, which are not part of the action.
const SIGNATURE_PARAMETER_PREFIX: &str = "X-Amz-";

/// Request parameters by name. Reading a parameter consumes it, and [`Form::finish`] rejects any left over.
#[derive(Default)]
pub(super) struct Form {
    /// The stripped prefix of the names, for error messages.
    path: String,
    values: BTreeMap<String, String>,
}

impl Form {
    /// The parameters that have not been consumed.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Parses the parameters of a query string and a form body.
    pub(super) fn parse(query: &str, body: &str) -> Result<Self, Fault> {
        let query = Query::new(query);
        let body = Query::new(body);
        let mut form = Self::default();
        for (name, value) in query.pairs().chain(body.pairs()) {
            if name.starts_with(SIGNATURE_PARAMETER_PREFIX) {
                continue;
            }
            if form.values.insert(name.to_owned(), value.to_owned()).is_some() {
                return Err(Fault::new(
                    Code::InvalidParameterCombination,
                    format!("{name} is specified twice"),
                ));
            }
        }
        Ok(form)
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.values.remove(name)
    }

    /// Takes a string parameter, which defaults to empty.
    pub(super) fn text(&mut self, name: &str) -> String {
        self.take(name).unwrap_or_default()
    }

    pub(super) fn required(&mut self, name: &str) -> Result<String, Fault> {
        let text = self.take(name).filter(|text| !text.is_empty());
        text.ok_or_else(|| self.missing(name))
    }

    /// Returns the error for a missing parameter.
    pub(super) fn missing(&self, name: &str) -> Fault {
        Fault::new(
            Code::MissingParameter,
            format!("The request must contain the parameter {}{name}", self.path),
        )
    }

    pub(super) fn number<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, Fault> {
        let Some(text) = self.take(name) else { return Ok(None) };
        let number = text.parse::<T>();
        number.map(Some).map_err(|_error| self.invalid_value(name, &text, "a number that is not too large"))
    }

    pub(super) fn flag(&mut self, name: &str) -> Result<bool, Fault> {
        Ok(self.optional_flag(name)?.unwrap_or_default())
    }

    pub(super) fn optional_flag(&mut self, name: &str) -> Result<Option<bool>, Fault> {
        match self.text(name).as_str() {
            "" => Ok(None),
            "false" => Ok(Some(false)),
            "true" => Ok(Some(true)),
            other => Err(self.invalid_value(name, other, "true or false")),
        }
    }

    /// Returns the error for an invalid value.
    pub(super) fn invalid_value(&self, name: &str, value: &str, accepted: &str) -> Fault {
        let message = format!("{}{name}: {value:?} is not accepted; accepted: {accepted}", self.path);
        Fault::new(Code::InvalidParameterValue, message)
    }

    /// Discards an optional parameter after checking that its value is in `accepted`.
    pub(super) fn allow_only(&mut self, name: &str, accepted: &[&str]) -> Result<(), Fault> {
        match self.text(name).as_str() {
            "" => Ok(()),
            value if accepted.contains(&value) => Ok(()),
            value => Err(self.invalid_value(name, value, &accepted.join(", "))),
        }
    }

    /// Takes the parameters under `name.`, with that prefix stripped.
    pub(super) fn nested(&mut self, name: &str) -> Self {
        let prefix = format!("{name}.");
        let is_nested = |(other, _): &(String, String)| other.starts_with(&prefix);
        let (nested, others): (Vec<_>, Vec<_>) = mem::take(&mut self.values).into_iter().partition(is_nested);
        self.values = others.into_iter().collect();
        let strip_prefix =
            |(name, value): (String, String)| Some((name.strip_prefix(&prefix)?.to_owned(), value));
        Self {
            path: format!("{}{prefix}", self.path),
            values: nested.into_iter().filter_map(strip_prefix).collect(),
        }
    }

    /// Takes the elements of a list (`name.1`, `name.2`, …) in index order.
    pub(super) fn list(&mut self, name: &str) -> Result<Vec<Self>, Fault> {
        let Self { path, values } = self.nested(name);
        let mut list: BTreeMap<u32, Self> = BTreeMap::new();
        for (name, value) in values {
            let (number, rest) = name.split_once('.').unwrap_or((name.as_str(), ""));
            let number: u32 = number.parse().map_err(|_error| unsupported(&format!("{path}{name}")))?;
            let item = list.entry(number).or_default();
            item.path = format!("{path}{number}.");
            item.values.insert(rest.to_owned(), value);
        }
        Ok(list.into_values().collect())
    }

    /// Takes a list of strings.
    pub(super) fn string_list(&mut self, name: &str) -> Result<Vec<String>, Fault> {
        let text = |mut item: Self| {
            let text = item.text("");
            item.finish().map(|()| text)
        };
        self.list(name)?.into_iter().map(text).collect()
    }

    /// Rejects unconsumed parameters, unless they are empty or `false`.
    pub(super) fn finish(self) -> Result<(), Fault> {
        let unread = self.values.iter().find(|(_, value)| !matches!(value.as_str(), "" | "false"));
        unread.map_or(Ok(()), |(name, _)| Err(unsupported(&format!("{}{name}", self.path))))
    }
}

fn unsupported(name: &str) -> Fault {
    Fault::new(Code::UnsupportedOperation, format!("The parameter {name} is not supported here"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_structured_names() {
        let body = "Action=DescribeInstances&Filter.2.Name=b&Filter.10.Name=c&Filter.1.Name=tag%3AName&Filter.1.Value.1=a+b\
                    &Filter.1.Value.2=%C3%BC&FilterMode=x&InstanceId.1=i-1";
        let mut form = Form::parse("X-Amz-Date=1&MaxResults=5", body).unwrap();
        let mut filters = form.list("Filter").unwrap();
        assert_eq!(filters[0].string_list("Value").unwrap(), ["a b", "\u{fc}"]);
        let names: Vec<_> = filters.iter_mut().map(|filter| filter.text("Name")).collect();
        assert_eq!(names, ["tag:Name", "b", "c"]);
        assert_eq!(form.string_list("InstanceId").unwrap(), ["i-1"]);
        assert_eq!(
            (form.number("MaxResults").unwrap(), form.text("Action").as_str()),
            (Some(5), "DescribeInstances")
        );
        assert_eq!(
            form.finish().unwrap_err().to_string(),
            "UnsupportedOperation: The parameter FilterMode is not supported here"
        );
    }

    type Accessor = fn(&mut Form) -> Result<(), Fault>;

    #[test]
    fn errors_name_the_parameter() {
        let error_message = |read: Accessor| {
            let mut form = Form::parse("", "Ebs.Size=x&Ebs.Encrypted=maybe&A.b.c=1&D=&E=false").unwrap();
            read(&mut form).unwrap_err().to_string()
        };
        let cases: [(Accessor, &str); 5] = [
            (
                |form| form.nested("Ebs").number::<u64>("Size").map(drop),
                "InvalidParameterValue: Ebs.Size: \"x\"",
            ),
            (
                |form| form.nested("Ebs").flag("Encrypted").map(drop),
                "InvalidParameterValue: Ebs.Encrypted: \"maybe\"",
            ),
            (
                |form| form.nested("Ebs").required("Type").map(drop),
                "MissingParameter: The request must contain the parameter Ebs.Type",
            ),
            (|form| form.list("A").map(drop), "UnsupportedOperation: The parameter A.b.c"),
            (|form| mem::take(form).finish(), "UnsupportedOperation: The parameter A.b.c"),
        ];
        for (read, expected) in cases {
            let message = error_message(read);
            assert!(message.starts_with(expected), "{message}");
        }
        assert!(Form::parse("A=1", "A=2").is_err());
        Form::parse("", "D=&E=false").unwrap().finish().unwrap();
    }
}
