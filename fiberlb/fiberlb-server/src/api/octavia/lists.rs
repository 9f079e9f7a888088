//! Query filters for Octavia's list endpoints. Does no I/O.

pub(super) use photon_projects::openstack::one;
use photon_projects::openstack::{self, Answer, Links, Query, has_tags, has_value, is_filter};
use serde_json::Value;

use super::fault::Fault;

/// Builds a list response from the `items` that match `query`. `url` is the request's URL.
pub(super) fn list(name: &str, items: Vec<Value>, url: &str, query: &Query) -> Result<Answer, Fault> {
    let matching = items.into_iter().filter(|item| matches_query(item, query)).collect();
    openstack::list(name, matching, url, query, Links::Filled)
}

fn matches_query(item: &Value, query: &Query) -> bool {
    query.pairs().all(|(name, value)| match name {
        name if !is_filter(name) => true,
        "tenant_id" => has_value(&item["project_id"], value),
        name => has_tags(item, name, value).unwrap_or_else(|| matches_field(item, name, value)),
    })
}

fn matches_field(item: &Value, name: &str, value: &str) -> bool {
    if let Some(field) = item.get(name) {
        return has_value(field, value);
    }
    // A filter such as `pool_id` matches any id in `pools`. Filters on unknown fields are ignored.
    let related = name.strip_suffix("_id").and_then(|kind| item.get(format!("{kind}s")));
    related.is_none_or(|list| {
        list.as_array().is_some_and(|list| list.iter().any(|entry| has_value(&entry["id"], value)))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn items() -> Vec<Value> {
        let item = |(id, name, is_up): (u8, &str, bool)| {
            json!({
                "id": id.to_string(),
                "name": name,
                "created_at": "2026-01-01T00:00:00",
                "admin_state_up": is_up,
                "pools": [{ "id": format!("p{id}") }],
                "tags": [name, "all"],
            })
        };
        [(3, "b", true), (1, "c d", false), (2, "a", true)].map(item).to_vec()
    }

    #[test]
    fn list_applies_query_filters() {
        for (query, expected) in [
            ("", "123"),
            ("name=c%20d", "1"),
            ("name=c+d", "1"),
            ("admin_state_up=True&sort=name", "23"),
            ("pool_id=p2", "2"),
            ("colour=red", "123"),
            ("tags=all,a", "2"),
            ("not-tags-any=a,b", "1"),
            ("tags=", ""),
        ] {
            let response = list("things", items(), "http://x/things", &Query::new(query));
            let Answer(_, response) = response.unwrap();
            let ids = response["things"].as_array().unwrap().iter().map(|item| item["id"].as_str().unwrap());
            assert_eq!(ids.collect::<String>(), expected, "{query}");
        }
    }
}
