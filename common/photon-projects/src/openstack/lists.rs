//! List queries: sorting, pagination and field selection, plus building blocks for each API's filters. Pure.

use std::{cmp::Ordering, ops::Range};

use axum::http::StatusCode;
use serde_json::{Map, Value, json};

use super::{Answer, Dialect, Query};

/// Parameters that are no filters.
const NO_FILTERS: [&str; 8] =
    ["all_projects", "fields", "limit", "marker", "page_reverse", "sort", "sort_dir", "sort_key"];
/// Most that is in a page. Clients follow the links to the others.
const PAGE_MAX: usize = 1_000;
/// Where links to other pages say something else.
const OF_PAGES: [&str; 2] = ["marker", "page_reverse"];

/// To which pages links lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Links {
    /// To those that have something.
    Filled,
    /// Also behind the last one and before the first one, and back: clients of Neutron's go on until a page is not full.
    Beyond,
}

/// The part of a list that is asked for.
struct Page {
    items: Range<usize>,
    limit: usize,
    is_reverse: bool,
}

/// A list of what the client wants of a kind. `url` is where it was asked for.
///
/// # Errors
/// When the query asks for a page that there cannot be.
pub fn list<D: Dialect>(
    name: &str,
    mut items: Vec<Value>,
    url: &str,
    query: &Query,
    links: Links,
) -> Result<Answer, D> {
    let order = order(query);
    items.sort_by(|one, other| compare(one, other, &order));
    let page = page::<D>(&items, query, links)?;
    let links: Vec<Value> = match links {
        Links::Filled => filled(&page, &items, url, query),
        Links::Beyond => beyond(&page, &items, url, query),
    };
    let page = items.drain(page.items).map(|item| some_fields(item, query)).collect::<Vec<_>>();
    let mut document = Map::new();
    document.insert(name.to_owned(), page.into());
    document.insert(format!("{name}_links"), links.into());
    Ok(Answer(StatusCode::OK, document.into()))
}

/// One object, under the name of its kind.
pub fn one(name: &str, item: Value, query: &Query) -> Answer {
    Answer(StatusCode::OK, json!({ name: some_fields(item, query) }))
}

fn some_fields(item: Value, query: &Query) -> Value {
    let wanted: Vec<&str> = query.each("fields").collect();
    match item {
        Value::Object(mut fields) if !wanted.is_empty() => {
            fields.retain(|name, _| wanted.contains(&name.as_str()));
            fields.into()
        }
        whole => whole,
    }
}

/// Whether a parameter of lists says which of them are wanted.
pub fn is_filter(name: &str) -> bool {
    !NO_FILTERS.contains(&name)
}

/// Whether something has the tags that a parameter asks for. `None`: the parameter is about something else.
pub fn has_tags(item: &Value, name: &str, value: &str) -> Option<bool> {
    let has = |tag: &str| item["tags"].as_array().is_some_and(|tags| tags.iter().any(|own| own == tag));
    let mut tags = value.split(',');
    match name {
        "tags" => Some(tags.all(has)),
        "tags-any" => Some(tags.any(has)),
        "not-tags" => Some(!tags.all(has)),
        "not-tags-any" => Some(!tags.any(has)),
        _ => None,
    }
}

/// Whether a field has this value, as a URL says it.
pub fn has_value(found: &Value, wanted: &str) -> bool {
    match found {
        Value::String(text) => text == wanted,
        Value::Null => matches!(wanted, "" | "None" | "null"),
        other => other.to_string().eq_ignore_ascii_case(wanted),
    }
}

/// By which fields a list is sorted, and which of them begin with the greatest. The oldest come first, unless something else is said.
fn order(query: &Query) -> Vec<(String, bool)> {
    let field = |field: &str| {
        let (name, direction) = field.split_once(':').unwrap_or((field, "asc"));
        (name.to_owned(), direction.eq_ignore_ascii_case("desc"))
    };
    let mut order: Vec<_> = query.each("sort").map(field).collect();
    let mut directions = query.each("sort_dir");
    let by_key = query.each("sort_key").map(|name| {
        let is_falling = directions.next().is_some_and(|direction| direction.eq_ignore_ascii_case("desc"));
        (name.to_owned(), is_falling)
    });
    order.extend(by_key);
    order.extend(["created_at", "id"].map(|name| (name.to_owned(), false)));
    order
}

fn compare(one: &Value, other: &Value, order: &[(String, bool)]) -> Ordering {
    let by_field = |(name, is_falling): &(String, bool)| {
        let found = match (&one[name], &other[name]) {
            (Value::Number(one), Value::Number(other)) => one.as_i64().cmp(&other.as_i64()),
            (Value::String(one), Value::String(other)) => one.cmp(other),
            (one, other) => one.to_string().cmp(&other.to_string()),
        };
        if *is_falling { found.reverse() } else { found }
    };
    order.iter().map(by_field).find(|found| found.is_ne()).unwrap_or(Ordering::Equal)
}

/// The page that is asked for.
fn page<D: Dialect>(items: &[Value], query: &Query, links: Links) -> Result<Page, D> {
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

/// A link to the page behind an item, or before it. Without an item, it leads to the first page, or to the last one.
fn link(url: &str, query: &Query, is_before: bool, marker: Option<&Value>) -> Value {
    let kept = query.without(&OF_PAGES);
    let marker = marker.and_then(|item| item["id"].as_str()).unwrap_or_default();
    let (name, before) = if is_before { ("previous", "&page_reverse=True") } else { ("next", "") };
    json!({ "rel": name, "href": format!("{url}?{kept}marker={marker}{before}") })
}

fn filled(page: &Page, items: &[Value], url: &str, query: &Query) -> Vec<Value> {
    let Range { start, end } = page.items;
    if start >= end {
        return Vec::new();
    }
    let next = (end < items.len()).then(|| link(url, query, false, items.get(end - 1)));
    let previous = (start > 0).then(|| link(url, query, true, items.get(start)));
    next.into_iter().chain(previous).collect()
}

/// As Neutron does: there are no links where no page was asked for, and all have fitted in.
fn beyond(page: &Page, items: &[Value], url: &str, query: &Query) -> Vec<Value> {
    let shown = items.get(page.items.clone()).unwrap_or_default();
    if query.get("limit").is_none_or(|limit| limit == "0") && shown.len() == items.len() {
        return Vec::new();
    }
    let is_full = shown.len() == page.limit;
    let next = (is_full || page.is_reverse).then(|| link(url, query, false, shown.last()));
    let previous = (is_full || !page.is_reverse).then(|| link(url, query, true, shown.first()));
    next.into_iter().chain(previous).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is refused, in no API's words.
    #[derive(Debug)]
    struct Refused;

    impl Dialect for Refused {
        type Notes = ();

        fn malformed(_words: String) -> Self {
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

    /// The ids in a page, and the links to others by what they are called.
    fn asked(url: &str, links: Links) -> (String, Map<String, Value>) {
        let (url, query) = url.split_once('?').unwrap();
        let listed = list::<Refused>("things", items(), url, &Query::new(query), links);
        let Answer(_, listed) = listed.unwrap();
        let ids = listed["things"].as_array().unwrap().iter().map(|item| item["id"].as_str().unwrap());
        let links = listed["things_links"].as_array().unwrap().iter();
        let links = links.map(|link| (link["rel"].as_str().unwrap().to_owned(), link["href"].clone()));
        (ids.collect(), links.collect())
    }

    #[test]
    fn list_is_sorted_as_it_is_asked_for() {
        for (query, expected) in [
            ("", "123"),
            ("sort=name:desc", "132"),
            ("sort_key=name&sort_dir=desc", "132"),
            ("sort_key=admin_state_up&sort_key=name&sort_dir=asc&sort_dir=desc", "132"),
        ] {
            assert_eq!(asked(&format!("http://x/things?{query}"), Links::Filled).0, expected, "{query}");
        }
        let query = Query::new("fields=id&fields=name");
        let Answer(_, listed) = list::<Refused>("things", items(), "", &query, Links::Filled).unwrap();
        assert_eq!(listed["things"][0], json!({ "id": "1", "name": "c d" }));
    }

    #[test]
    fn tags_are_asked_for_together_and_one_by_one() {
        for (name, value, expected) in [
            ("tags", "all,a", [false, false, true]),
            ("tags-any", "a,b", [true, false, true]),
            ("not-tags", "all,a", [true, true, false]),
            ("not-tags-any", "a,b", [false, true, false]),
            ("tags", "", [false; 3]),
        ] {
            let found = items().iter().map(|item| has_tags(item, name, value).unwrap()).collect::<Vec<_>>();
            assert_eq!(found, expected, "{name}={value}");
        }
        assert_eq!(has_tags(&items()[0], "name", "b"), None);
    }

    #[test]
    fn pages_lead_to_each_other() {
        let (first, links) = asked("http://x/things?limit=2&sort=id", Links::Filled);
        assert_eq!((first.as_str(), links.len()), ("12", 1));
        let (second, links) = asked(links["next"].as_str().unwrap(), Links::Filled);
        assert_eq!((second.as_str(), links.len()), ("3", 1));
        assert_eq!(asked(links["previous"].as_str().unwrap(), Links::Filled).0, "12");
        for wrong in ["marker=9", "limit=x", "limit=-1"] {
            let refused = list::<Refused>("things", items(), "", &Query::new(wrong), Links::Filled);
            assert!(refused.is_err(), "{wrong}");
        }
    }

    #[test]
    fn clients_walk_behind_the_last_page_and_back() {
        let mut url = "http://x/things?limit=1&sort=id".to_owned();
        let mut walked = String::new();
        let mut steps = ["next"; 4].into_iter().chain(["previous"; 4]);
        loop {
            let (ids, links) = asked(&url, Links::Beyond);
            walked += if ids.is_empty() { "-" } else { &ids };
            let Some(step) = steps.find(|step| links.contains_key(*step)) else { break };
            links[step].as_str().unwrap().clone_into(&mut url);
        }
        assert_eq!(walked, "123-321-");
        assert_eq!(asked("http://x/things?limit=2&page_reverse=True", Links::Beyond).0, "23");
        assert!(asked("http://x/things?sort=id", Links::Beyond).1.is_empty(), "nobody has asked for pages");
    }
}
