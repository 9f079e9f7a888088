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
/// Above this count, listing all resources is faster than fetching each by ID.
const POINT_READS_MAX: usize = 20;

/// A resource type that `Describe*` actions can list.
pub(super) trait Resource: Default + Send {
    /// The prefix of the type's EC2 IDs.
    const ID_PREFIX: &'static str;
    /// The EC2 resource type, as used in tag actions.
    const KIND: &'static str;
    /// The error code for a resource that does not exist.
    const NOT_FOUND: Code;

    fn id(&self) -> &str;

    fn name(&self) -> &str;

    /// Returns `None` if the type does not support tags.
    fn tags(&self) -> Option<&HashMap<String, String>>;

    /// Returns the values that a filter is matched against, or `None` for an unknown filter.
    fn filter_values(&self, filter: &str) -> Option<Vec<String>>;

    /// Lists all resources of this type that the caller may see.
    fn list_all(call: &Call) -> impl Future<Output = Result<Vec<Self>, Fault>> + Send;
}

/// A resource type that can be fetched by ID.
pub(super) trait GetById: Resource {
    /// Returns `None` if the resource does not exist or the caller may not see it.
    fn get_by_id(call: &Call, id: String) -> impl Future<Output = Result<Option<Self>, Fault>> + Send;
}

/// Fetches the existing resources with these IDs. The result may include others.
pub(super) async fn fetch_by_ids<R: GetById>(call: &Call, ids: BTreeSet<String>) -> Result<Vec<R>, Fault> {
    if ids.len() > POINT_READS_MAX {
        return R::list_all(call).await;
    }
    let mut resources = Vec::new();
    for id in ids {
        resources.extend(R::get_by_id(call, id).await?);
    }
    Ok(resources)
}

/// Unwraps a response, mapping `NotFound` to `None`.
pub(super) fn none_if_not_found<T>(result: Result<Response<T>, Status>) -> Result<Option<T>, Fault> {
    match result {
        Ok(response) => Ok(Some(response.into_inner())),
        Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
        Err(status) => Err(status.into()),
    }
}

/// A request's filters. A resource must match every filter, and matches a filter if it matches any of its
/// values.
pub(super) struct Filters(Vec<(String, Vec<String>)>);

/// The IDs, filters and pagination parameters of a `Describe*` request.
pub(super) struct Selection {
    /// Empty selects all resources.
    ids_or_names: Vec<String>,
    filters: Filters,
    max_results: usize,
    /// The last ID of the previous page.
    start_after: String,
}

impl Filters {
    pub(super) fn parse(form: &mut Form) -> Result<Self, Fault> {
        let filter = |mut filter: Form| {
            let name = filter.required("Name")?;
            let values = filter.string_list("Value")?;
            filter.finish().map(|()| (name, values))
        };
        form.list("Filter")?.into_iter().map(filter).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the matching items. `values` extracts an item's values for a filter, and is first called on
    /// `example` to detect unknown filters.
    pub(super) fn apply<T>(
        &self,
        mut items: Vec<T>,
        example: &T,
        values: impl Fn(&T, &str) -> Option<Vec<String>>,
    ) -> Result<Vec<T>, Fault> {
        if let Some((name, _)) = self.0.iter().find(|(name, _)| values(example, name).is_none()) {
            let message = format!("The filter {name:?} is invalid: it is not supported");
            return Err(Fault::new(Code::InvalidParameterValue, message));
        }
        items.retain(|item| {
            self.0.iter().all(|(name, patterns)| {
                let item_values = values(item, name).unwrap_or_default();
                item_values.iter().any(|value| patterns.iter().any(|pattern| glob_matches(pattern, value)))
            })
        });
        Ok(items)
    }
}

impl Selection {
    /// `id_parameter` names the list parameter that holds the IDs.
    pub(super) fn parse(form: &mut Form, id_parameter: &str) -> Result<Self, Fault> {
        let max_results = form.number::<usize>("MaxResults")?.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX);
        let ids_or_names = form.string_list(id_parameter)?;
        let filters = Filters::parse(form)?;
        Ok(Self { ids_or_names, filters, max_results, start_after: form.text("NextToken") })
    }

    /// Selects the given resources, without filters or pagination.
    pub(super) fn from_ids(ids_or_names: Vec<String>) -> Self {
        Self {
            ids_or_names,
            filters: Filters(Vec::new()),
            max_results: usize::MAX,
            start_after: String::new(),
        }
    }

    /// Removes a filter that the caller applies itself, and returns its values.
    pub(super) fn take_filter(&mut self, name: &str) -> Option<Vec<String>> {
        let index = self.filters.0.iter().position(|(filter_name, _)| filter_name == name)?;
        Some(self.filters.0.remove(index).1)
    }

    /// Adds the IDs or names from a second list parameter.
    pub(super) fn with_names(mut self, ids_or_names: Vec<String>) -> Self {
        self.ids_or_names.extend(ids_or_names);
        self
    }

    /// Loads a superset of the selected resources. Avoids a full listing if the request gives only IDs.
    pub(super) async fn candidates<R: GetById>(&self, call: &Call) -> Result<Vec<R>, Fault> {
        let ids_or_names = self.ids_or_names.iter().map(|text| ids::from_ec2(R::ID_PREFIX, text));
        let ids: BTreeSet<String> = ids_or_names.filter(|id| Uuid::try_parse(id).is_ok()).collect();
        let are_all_ids =
            self.ids_or_names.iter().all(|text| ids.contains(&ids::from_ec2(R::ID_PREFIX, text)));
        if ids.is_empty() || !are_all_ids { R::list_all(call).await } else { fetch_by_ids(call, ids).await }
    }

    /// Returns the selected page and the next page's token, which is empty on the last page.
    pub(super) fn select<R: Resource>(&self, mut resources: Vec<R>) -> Result<(Vec<R>, String), Fault> {
        let ids_or_names: Vec<_> =
            self.ids_or_names.iter().map(|text| (text, ids::from_ec2(R::ID_PREFIX, text))).collect();
        // An empty string must not match unnamed resources.
        let is_match = |item: &R, name: &str| !name.is_empty() && (item.id() == name || item.name() == name);
        if let Some((text, _)) =
            ids_or_names.iter().find(|(_, name)| !resources.iter().any(|item| is_match(item, name)))
        {
            return Err(Fault::new(R::NOT_FOUND, format!("There is no {} {text:?} in the project", R::KIND)));
        }
        if !ids_or_names.is_empty() {
            resources.retain(|item| ids_or_names.iter().any(|(_, name)| is_match(item, name)));
        }
        let mut page = self.filters.apply(resources, &R::default(), filter_values_with_tags)?;
        page.sort_by(|left, right| left.id().cmp(right.id()));
        page.retain(|item| item.id() > self.start_after.as_str());
        let is_last = page.len() <= self.max_results;
        page.truncate(self.max_results);
        let last = page.last().filter(|_| !is_last).map(|last| last.id().to_owned());
        Ok((page, last.unwrap_or_default()))
    }
}

/// Like [`Resource::filter_values`], but also handles tag filters.
fn filter_values_with_tags<R: Resource>(item: &R, filter: &str) -> Option<Vec<String>> {
    let Some(tags) = item.tags() else { return item.filter_values(filter) };
    match (filter.strip_prefix("tag:"), filter) {
        (Some(key), _) => Some(tags.get(key).cloned().into_iter().collect()),
        (None, "tag-key") => Some(tags.keys().cloned().collect()),
        (None, _) => item.filter_values(filter),
    }
}

/// Whether `pattern` matches all of `text`: `*` matches any string, and `?` one character. Only the last `*`
/// needs backtracking, because matching the earlier parts further right cannot help.
fn glob_matches(pattern: &str, text: &str) -> bool {
    let mut pattern = pattern.chars();
    let mut text = text.chars();
    let mut last_star = None;
    loop {
        let rest = text.clone();
        match (pattern.next(), text.next()) {
            (None, None) => return true,
            (Some('*'), _) => {
                last_star = Some((pattern.clone(), rest.clone()));
                text = rest;
            }
            (Some(expected), Some(actual)) if expected == '?' || expected == actual => {}
            // Backtracking would leave even less text for the same pattern.
            (Some(_), None) => return false,
            (_, Some(_)) => {
                let Some((star_pattern, star_text)) = &mut last_star else { return false };
                star_text.next();
                pattern = star_pattern.clone();
                text = star_text.clone();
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

    /// Returns the concatenated volume names of a page and the next page's token.
    fn run_query(query: &str) -> Result<(String, String), String> {
        let resources = vec![volume(3, "c", "shop"), volume(1, "a", "shop"), volume(2, "b", "lab")];
        let page =
            Selection::parse(&mut Form::parse(query, "").unwrap(), "VolumeId").unwrap().select(resources);
        let (page, next) = page.map_err(|fault| fault.to_string())?;
        Ok((page.iter().map(|volume| volume.name.as_str()).collect(), next))
    }

    #[test]
    fn selects_filters_and_paginates() {
        let names = |query: &str| run_query(query).unwrap().0;
        assert_eq!(names(""), "abc");
        assert_eq!(names("VolumeId.1=vol-00000000000000000000000000000003&VolumeId.2=a"), "ac");
        assert_eq!(names("Filter.1.Name=tag:team&Filter.1.Value.1=sh*p&Filter.1.Value.2=x"), "ac");
        let both = "Filter.1.Name=tag:team&Filter.1.Value.1=shop&Filter.2.Name=size&Filter.2.Value.1=2";
        assert_eq!(names(both), "");
        let (first, next) = run_query("MaxResults=2").unwrap();
        assert_eq!(first, "ab");
        assert_eq!(
            run_query(&format!("MaxResults=2&NextToken={next}")).unwrap(),
            ("c".to_owned(), String::new())
        );
        let missing = run_query("VolumeId.1=a&VolumeId.2=vol-1").unwrap_err();
        assert!(missing.starts_with("InvalidVolume.NotFound: ") && missing.contains("vol-1"), "{missing}");
        let unknown = run_query("Filter.1.Name=colour&Filter.1.Value.1=red").unwrap_err();
        assert!(unknown.starts_with("InvalidParameterValue: ") && unknown.contains("colour"), "{unknown}");
    }

    #[test]
    fn glob_matches_whole_text() {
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
            assert_eq!(glob_matches(pattern, text), expected, "{pattern} {text}");
        }
    }
}
