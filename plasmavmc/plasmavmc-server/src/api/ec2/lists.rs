//! List queries: selection by id or name, filters and pagination. Pure, except for loading the items.

use std::collections::{BTreeSet, HashMap};

use tonic::{Response, Status};
use uuid::Uuid;

use super::{
    Call,
    fault::{Code, Fault},
    form::Form,
    ids,
};

const PAGE_MAX: usize = 1_000;
/// More things than so many are read faster with all others.
const ONE_BY_ONE_MAX: usize = 20;

/// A kind of things that are described.
pub(super) trait Resource: Default + Send {
    /// What ids of this kind begin with.
    const ID: &'static str;
    /// What tags call the kind.
    const KIND: &'static str;
    /// What clients are told of one that is not there.
    const MISSING: Code;

    fn id(&self) -> &str;

    fn name(&self) -> &str;

    /// `None`: things of this kind have none.
    fn tags(&self) -> Option<&HashMap<String, String>>;

    /// What a filter looks at. `None`: there is no such filter.
    fn values(&self, filter: &str) -> Option<Vec<String>>;

    /// All that there are for whoever calls.
    fn all(call: &Call) -> impl Future<Output = Result<Vec<Self>, Fault>> + Send;
}

/// A kind of things that can be had without all others.
pub(super) trait Single: Resource {
    /// The one of this id; `None`: there is none for whoever calls.
    fn one(call: &Call, id: String) -> impl Future<Output = Result<Option<Self>, Fault>> + Send;
}

/// All things of these ids that there are, and maybe others.
pub(super) async fn those<R: Single>(call: &Call, ids: BTreeSet<String>) -> Result<Vec<R>, Fault> {
    if ids.len() > ONE_BY_ONE_MAX {
        return R::all(call).await;
    }
    let mut found = Vec::new();
    for id in ids {
        found.extend(R::one(call, id).await?);
    }
    Ok(found)
}

/// What a call has answered; `None`: there is no such thing.
pub(super) fn if_there<T>(answered: Result<Response<T>, Status>) -> Result<Option<T>, Fault> {
    match answered {
        Ok(found) => Ok(Some(found.into_inner())),
        Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
        Err(status) => Err(status.into()),
    }
}

/// By what a client filters. All filters have to let a thing through, and of each one value is enough.
pub(super) struct Filters(Vec<(String, Vec<String>)>);

/// What a client wants to have described.
pub(super) struct Selection {
    /// Ids and names; none: all.
    named: Vec<String>,
    filters: Filters,
    most: usize,
    /// The last one of the page before.
    behind: String,
}

impl Filters {
    pub(super) fn read(form: &mut Form) -> Result<Self, Fault> {
        let filter = |mut filter: Form| {
            let (name, values) = (filter.needed("Name")?, filter.texts("Value")?);
            filter.end().map(|()| (name, values))
        };
        form.list("Filter")?.into_iter().map(filter).collect::<Result<_, _>>().map(Self)
    }

    /// Those that the filters let through. `values` says what a filter looks at, for the example as well.
    pub(super) fn keep<T>(
        &self,
        mut items: Vec<T>,
        example: &T,
        values: impl Fn(&T, &str) -> Option<Vec<String>>,
    ) -> Result<Vec<T>, Fault> {
        if let Some((name, _)) = self.0.iter().find(|(name, _)| values(example, name).is_none()) {
            let words = format!("The filter {name:?} is invalid: there is no such filter here");
            return Err(Fault::new(Code::InvalidParameterValue, words));
        }
        items.retain(|item| {
            self.0.iter().all(|(name, patterns)| {
                let found = values(item, name).unwrap_or_default();
                found.iter().any(|found| patterns.iter().any(|pattern| fits(pattern, found)))
            })
        });
        Ok(items)
    }
}

impl Selection {
    /// `ids` is the list that ids are in.
    pub(super) fn read(form: &mut Form, ids: &str) -> Result<Self, Fault> {
        let most = form.number::<usize>("MaxResults")?.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX);
        let (named, filters) = (form.texts(ids)?, Filters::read(form)?);
        Ok(Self { named, filters, most, behind: form.text("NextToken") })
    }

    /// These things, and no others.
    pub(super) fn these(named: Vec<String>) -> Self {
        Self { named, filters: Filters(Vec::new()), most: usize::MAX, behind: String::new() }
    }

    /// Takes out the values of a filter that the caller applies itself.
    pub(super) fn take_filter(&mut self, name: &str) -> Option<Vec<String>> {
        let index = self.filters.0.iter().position(|(own, _)| own == name)?;
        Some(self.filters.0.remove(index).1)
    }

    /// Adds ids or names that are in another list.
    pub(super) fn and(mut self, named: Vec<String>) -> Self {
        self.named.extend(named);
        self
    }

    /// What there is that may be wanted: no more than what a client names, if it does so by ids.
    pub(super) async fn candidates<R: Single>(&self, call: &Call) -> Result<Vec<R>, Fault> {
        let named = self.named.iter().map(|text| ids::named(R::ID, text));
        let ids: BTreeSet<String> = named.filter(|named| Uuid::try_parse(named).is_ok()).collect();
        let are_all = self.named.iter().all(|text| ids.contains(&ids::named(R::ID, text)));
        if ids.is_empty() || !are_all { R::all(call).await } else { those(call, ids).await }
    }

    /// What is wanted of all that there are, and where the next page begins, if there is one.
    pub(super) fn of<R: Resource>(&self, mut all: Vec<R>) -> Result<(Vec<R>, String), Fault> {
        let named: Vec<_> = self.named.iter().map(|text| (text, ids::named(R::ID, text))).collect();
        // What has no name is not called "".
        let is = |item: &R, name: &str| !name.is_empty() && (item.id() == name || item.name() == name);
        if let Some((text, _)) = named.iter().find(|(_, name)| !all.iter().any(|item| is(item, name))) {
            return Err(Fault::new(R::MISSING, format!("There is no {} {text:?} in the project", R::KIND)));
        }
        if !named.is_empty() {
            all.retain(|item| named.iter().any(|(_, name)| is(item, name)));
        }
        let mut found = self.filters.keep(all, &R::default(), values)?;
        found.sort_by(|one, other| one.id().cmp(other.id()));
        found.retain(|item| item.id() > self.behind.as_str());
        let is_last = found.len() <= self.most;
        found.truncate(self.most);
        let last = found.last().filter(|_| !is_last).map(|last| last.id().to_owned());
        Ok((found, last.unwrap_or_default()))
    }
}

/// What a filter looks at, tags included.
fn values<R: Resource>(item: &R, filter: &str) -> Option<Vec<String>> {
    let Some(tags) = item.tags() else { return item.values(filter) };
    match (filter.strip_prefix("tag:"), filter) {
        (Some(key), _) => Some(tags.get(key).cloned().into_iter().collect()),
        (None, "tag-key") => Some(tags.keys().cloned().collect()),
        (None, _) => item.values(filter),
    }
}

/// Whether a pattern is the whole text: `*` stands for any text, and `?` for one character. Only the last `*` is ever tried with more of the
/// text, since what is before it would fit no better elsewhere.
fn fits(pattern: &str, text: &str) -> bool {
    let (mut pattern, mut text) = (pattern.chars(), text.chars());
    let mut last = None;
    loop {
        let rest = text.clone();
        match (pattern.next(), text.next()) {
            (None, None) => return true,
            (Some('*'), _) => {
                last = Some((pattern.clone(), rest.clone()));
                text = rest;
            }
            (Some(wanted), Some(found)) if wanted == '?' || wanted == found => {}
            // Less text would be left for the same pattern.
            (Some(_), None) => return false,
            (_, Some(_)) => {
                let Some((after, from)) = &mut last else { return false };
                from.next();
                (pattern, text) = (after.clone(), from.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use plasmavmc_proto::v1::Volume;

    use super::*;

    fn volume(id: u32, name: &str, team: &str) -> Volume {
        let tags = [("team".to_owned(), team.to_owned())].into();
        let id = Uuid::from_u128(id.into()).to_string();
        Volume { id, name: name.to_owned(), tags, size_bytes: 1 << 30, ..Volume::default() }
    }

    /// The names of volumes on a page, and where the next one begins.
    fn asked(query: &str) -> Result<(String, String), String> {
        let all = vec![volume(3, "c", "shop"), volume(1, "a", "shop"), volume(2, "b", "lab")];
        let found = Selection::read(&mut Form::read(query, "").unwrap(), "VolumeId").unwrap().of(all);
        let (found, next) = found.map_err(|fault| fault.to_string())?;
        Ok((found.iter().map(|volume| volume.name.as_str()).collect(), next))
    }

    #[test]
    fn things_are_named_filtered_and_in_pages() {
        let names = |query: &str| asked(query).unwrap().0;
        assert_eq!(names(""), "abc");
        assert_eq!(names("VolumeId.1=vol-00000000000000000000000000000003&VolumeId.2=a"), "ac");
        assert_eq!(names("Filter.1.Name=tag:team&Filter.1.Value.1=sh*p&Filter.1.Value.2=x"), "ac");
        let both = "Filter.1.Name=tag:team&Filter.1.Value.1=shop&Filter.2.Name=size&Filter.2.Value.1=2";
        assert_eq!(names(both), "");
        let (first, next) = asked("MaxResults=2").unwrap();
        assert_eq!(first, "ab");
        assert_eq!(
            asked(&format!("MaxResults=2&NextToken={next}")).unwrap(),
            ("c".to_owned(), String::new())
        );
        let missing = asked("VolumeId.1=a&VolumeId.2=vol-1").unwrap_err();
        assert!(missing.starts_with("InvalidVolume.NotFound: ") && missing.contains("vol-1"), "{missing}");
        let unknown = asked("Filter.1.Name=colour&Filter.1.Value.1=red").unwrap_err();
        assert!(unknown.starts_with("InvalidParameterValue: ") && unknown.contains("colour"), "{unknown}");
    }

    #[test]
    fn patterns_fit_whole_texts() {
        for (pattern, text, expected) in [
            ("", "", true),
            ("web", "web", true),
            ("web", "web-1", false),
            ("web*", "web", true),
            ("*a*b", "xaabab", true),
            ("*a*b", "xaabac", false),
            ("w?b", "w\u{fc}b", true),
            ("?", "", false),
            ("**", "", true),
        ] {
            assert_eq!(fits(pattern, text), expected, "{pattern} {text}");
        }
    }
}
