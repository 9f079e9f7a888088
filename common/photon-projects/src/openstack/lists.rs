//! List queries: sorting, pagination and field selection, plus building blocks for each API's filters. Pure.

use std::{cmp::Ordering, ops::Range};

use axum::http::StatusCode;
use serde_json::{Map, Value, json};

use super::{Answer, Dialect, Query};

const NON_FILTER_PARAMETERS: [&str; 8] =
    ["all_projects", "fields", "limit", "marker", "page_reverse", "sort", "sort_dir", "sort_key"];
/// Maximum items per page. Clients follow links to the other pages.
const PAGE_MAX: usize = 1_000;
/// The parameters that are replaced in links to other pages.
const CURSOR_PARAMETERS: [&str; 2] = ["marker", "page_reverse"];

/// Which pagination links a list response contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Links {
    /// Only links to non-empty pages.
    Filled,
    /// Also links to and from the empty pages at either end, because Neutron clients continue until a page is
    /// not full.
    Beyond,
}

/// The requested range of a list.
struct Page {
    items: Range<usize>,
    limit: usize,
    is_reverse: bool,
}

/// Builds a list response with the query's sorting, pagination and field selection. `url` is the request URL,
/// used for links.
///
/// # Errors
/// If `limit` or `marker` is invalid.
pub fn list<D: Dialect>(
    name: &str,
    mut items: Vec<Value>,
    url: &str,
    query: &Query,
    links: Links,
) -> Result<Answer, D> {
    let order = sort_keys(query);
    items.sort_by(|left, right| compare(left, right, &order));
    let page = select_page::<D>(&items, query, links)?;
    let links: Vec<Value> = match links {
        Links::Filled => non_empty_page_links(&page, &items, url, query),
        Links::Beyond => neutron_page_links(&page, &items, url, query),
    };
    let page = items.drain(page.items).map(|item| select_fields(item, query)).collect::<Vec<_>>();
    let mut document = Map::new();
    document.insert(name.to_owned(), page.into());
    document.insert(format!("{name}_links"), links.into());
    Ok(Answer(StatusCode::OK, document.into()))
}

/// Builds the response for a single resource, wrapped under the key `name`.
pub fn one(name: &str, item: Value, query: &Query) -> Answer {
    Answer(StatusCode::OK, json!({ name: select_fields(item, query) }))
}

fn select_fields(item: Value, query: &Query) -> Value {
    let selected: Vec<&str> = query.split_values("fields").collect();
    match item {
        Value::Object(mut fields) if !selected.is_empty() => {
            fields.retain(|name, _| selected.contains(&name.as_str()));
            fields.into()
        }
        whole => whole,
    }
}

/// Whether a list parameter is a filter, rather than an option such as sorting or pagination.
pub fn is_filter(name: &str) -> bool {
    !NON_FILTER_PARAMETERS.contains(&name)
}

/// Whether an item matches a tag filter. Returns `None` if `name` is not a tag filter.
pub fn has_tags(item: &Value, name: &str, value: &str) -> Option<bool> {
    let has_tag =
        |tag: &str| item["tags"].as_array().is_some_and(|tags| tags.iter().any(|item_tag| item_tag == tag));
    let mut tags = value.split(',');
    match name {
        "tags" => Some(tags.all(has_tag)),
        "tags-any" => Some(tags.any(has_tag)),
        "not-tags" => Some(!tags.all(has_tag)),
        "not-tags-any" => Some(!tags.any(has_tag)),
        _ => None,
    }
}

/// Whether a JSON field equals the value of a query parameter.
pub fn has_value(actual: &Value, expected: &str) -> bool {
    match actual {
        Value::String(text) => text == expected,
        Value::Null => matches!(expected, "" | "None" | "null"),
        other => other.to_string().eq_ignore_ascii_case(expected),
    }
}

/// Returns the sort keys as `(field, is_descending)`. The default, and the tie-breaker, is oldest first.
fn sort_keys(query: &Query) -> Vec<(String, bool)> {
    let field = |field: &str| {
        let (name, direction) = field.split_once(':').unwrap_or((field, "asc"));
        (name.to_owned(), direction.eq_ignore_ascii_case("desc"))
    };
    let mut order: Vec<_> = query.split_values("sort").map(field).collect();
    let mut directions = query.split_values("sort_dir");
    let by_key = query.split_values("sort_key").map(|name| {
        let is_descending = directions.next().is_some_and(|direction| direction.eq_ignore_ascii_case("desc"));
        (name.to_owned(), is_descending)
    });
    order.extend(by_key);
    order.extend(["created_at", "id"].map(|name| (name.to_owned(), false)));
    order
}

fn compare(left: &Value, right: &Value, order: &[(String, bool)]) -> Ordering {
    let by_field = |(name, is_descending): &(String, bool)| {
        let ordering = match (&left[name], &right[name]) {
            (Value::Number(left), Value::Number(right)) => left.as_i64().cmp(&right.as_i64()),
            (Value::String(left), Value::String(right)) => left.cmp(right),
            (left, right) => left.to_string().cmp(&right.to_string()),
        };
        if *is_descending { ordering.reverse() } else { ordering }
    };
    order.iter().map(by_field).find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
}

/// Selects the page from the `limit`, `marker` and `page_reverse` parameters.
fn select_page<D: Dialect>(items: &[Value], query: &Query, links: Links) -> Result<Page, D> {
    let limit = match query.get("limit").map(str::parse) {
        None | Some(Ok(0)) => PAGE_MAX,
        Some(Ok(limit)) => PAGE_MAX.min(limit),
        Some(Err(_malformed)) => {
            return Err(D::refused("limit", query.get("limit").unwrap_or_default(), ""));
        }
    };
    let is_reverse = query.is("page_reverse");
    let marker = query.get("marker").filter(|marker| !marker.is_empty());
    let position = |marker: &str| {
        let position = items.iter().position(|item| item["id"] == marker);
        position.ok_or_else(|| D::refused("marker", marker, "It must be an id from the list."))
    };
    let count = items.len();
    let items = match marker.map(position).transpose()? {
        Some(marker) if is_reverse => marker.saturating_sub(limit)..marker,
        Some(marker) => marker + 1..(marker + 1).saturating_add(limit).min(count),
        None if is_reverse && links == Links::Beyond => count.saturating_sub(limit)..count,
        None => 0..limit.min(count),
    };
    Ok(Page { items, limit, is_reverse })
}

/// Builds a link to the page after or before `marker`. Without a marker, it points to the first or last page.
fn link(url: &str, query: &Query, is_previous: bool, marker: Option<&Value>) -> Value {
    let parameters = query.without(&CURSOR_PARAMETERS);
    let marker = marker.and_then(|item| item["id"].as_str()).unwrap_or_default();
    let (name, reverse_parameter) =
        if is_previous { ("previous", "&page_reverse=True") } else { ("next", "") };
    json!({ "rel": name, "href": format!("{url}?{parameters}marker={marker}{reverse_parameter}") })
}

fn non_empty_page_links(page: &Page, items: &[Value], url: &str, query: &Query) -> Vec<Value> {
    let Range { start, end } = page.items;
    if start >= end {
        return Vec::new();
    }
    let next = (end < items.len()).then(|| link(url, query, false, items.get(end - 1)));
    let previous = (start > 0).then(|| link(url, query, true, items.get(start)));
    next.into_iter().chain(previous).collect()
}

/// As in Neutron, there are no links if the client set no limit and all items fit.
fn neutron_page_links(page: &Page, items: &[Value], url: &str, query: &Query) -> Vec<Value> {
    let page_items = items.get(page.items.clone()).unwrap_or_default();
    if query.get("limit").is_none_or(|limit| limit == "0") && page_items.len() == items.len() {
        return Vec::new();
    }
    let is_full = page_items.len() == page.limit;
    let next = (is_full || page.is_reverse).then(|| link(url, query, false, page_items.last()));
    let previous = (is_full || !page.is_reverse).then(|| link(url, query, true, page_items.first()));
    next.into_iter().chain(previous).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct TestError;

    impl Dialect for TestError {
        type Notes = ();

        fn malformed(_message: String) -> Self {
            Self
        }

        fn refused(_field: &str, _found: &str, _accepted: &str) -> Self {
            Self
        }

        fn unread(_kind: &str, _field: &str, _value: &Value) -> Result<(), Self> {
            Err(Self)
        }

        fn notes(_tags: Option<Vec<String>>, _others: Vec<(String, String)>) {}
    }

    fn items() -> Vec<Value> {
        let item = |(id, name, is_up): (u8, &str, bool)| {
            json!({
                "id": id.to_string(),
                "name": name,
                "created_at": "2026-01-01T00:00:00",
                "admin_state_up": is_up,
                "tags": [name, "all"],
            })
        };
        [(3, "b", true), (1, "c d", false), (2, "a", true)].map(item).to_vec()
    }

    /// Returns a page's concatenated ids, and its links keyed by `rel`.
    fn get_page(url: &str, links: Links) -> (String, Map<String, Value>) {
        let (url, query) = url.split_once('?').unwrap();
        let response = list::<TestError>("things", items(), url, &Query::new(query), links);
        let Answer(_, response) = response.unwrap();
        let ids = response["things"].as_array().unwrap().iter().map(|item| item["id"].as_str().unwrap());
        let links = response["things_links"].as_array().unwrap().iter();
        let links = links.map(|link| (link["rel"].as_str().unwrap().to_owned(), link["href"].clone()));
        (ids.collect(), links.collect())
    }

    #[test]
    fn list_applies_sorting_and_field_selection() {
        for (query, expected) in [
            ("", "123"),
            ("sort=name:desc", "132"),
            ("sort_key=name&sort_dir=desc", "132"),
            ("sort_key=admin_state_up&sort_key=name&sort_dir=asc&sort_dir=desc", "132"),
        ] {
            assert_eq!(get_page(&format!("http://x/things?{query}"), Links::Filled).0, expected, "{query}");
        }
        let query = Query::new("fields=id&fields=name");
        let Answer(_, response) = list::<TestError>("things", items(), "", &query, Links::Filled).unwrap();
        assert_eq!(response["things"][0], json!({ "id": "1", "name": "c d" }));
    }

    #[test]
    fn tag_filters_match_all_or_any() {
        for (name, value, expected) in [
            ("tags", "all,a", [false, false, true]),
            ("tags-any", "a,b", [true, false, true]),
            ("not-tags", "all,a", [true, true, false]),
            ("not-tags-any", "a,b", [false, true, false]),
            ("tags", "", [false; 3]),
        ] {
            let actual = items().iter().map(|item| has_tags(item, name, value).unwrap()).collect::<Vec<_>>();
            assert_eq!(actual, expected, "{name}={value}");
        }
        assert_eq!(has_tags(&items()[0], "name", "b"), None);
    }

    #[test]
    fn pages_link_to_next_and_previous() {
        let (first, links) = get_page("http://x/things?limit=2&sort=id", Links::Filled);
        assert_eq!((first.as_str(), links.len()), ("12", 1));
        let (second, links) = get_page(links["next"].as_str().unwrap(), Links::Filled);
        assert_eq!((second.as_str(), links.len()), ("3", 1));
        assert_eq!(get_page(links["previous"].as_str().unwrap(), Links::Filled).0, "12");
        for invalid in ["marker=9", "limit=x", "limit=-1"] {
            let result = list::<TestError>("things", items(), "", &Query::new(invalid), Links::Filled);
            assert!(result.is_err(), "{invalid}");
        }
    }

    #[test]
    fn neutron_links_lead_past_last_page_and_back() {
        let mut url = "http://x/things?limit=1&sort=id".to_owned();
        let mut visited = String::new();
        let mut steps = ["next"; 4].into_iter().chain(["previous"; 4]);
        loop {
            let (ids, links) = get_page(&url, Links::Beyond);
            visited += if ids.is_empty() { "-" } else { &ids };
            let Some(step) = steps.find(|step| links.contains_key(*step)) else { break };
            links[step].as_str().unwrap().clone_into(&mut url);
        }
        assert_eq!(visited, "123-321-");
        assert_eq!(get_page("http://x/things?limit=2&page_reverse=True", Links::Beyond).0, "23");
        assert!(get_page("http://x/things?sort=id", Links::Beyond).1.is_empty(), "no links without a limit");
    }
}
