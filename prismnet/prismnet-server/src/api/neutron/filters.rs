//! Query filters for Neutron's list endpoints. Pure.

use photon_projects::openstack::{self, Answer, Links, Query, has_tags, has_value, is_filter};
use serde_json::Value;

use super::fault::Fault;

/// The `fixed_ips` subfield that matches a substring of an address.
const ADDRESS_SUBSTRING: &str = "ip_address_substr";
/// The filter for items updated at or after a time.
const CHANGED_SINCE: &str = "changed_since";
/// The length of a timestamp without fractional seconds or time zone.
const TIME_BYTES: usize = "2026-01-31T23:59:59".len();

/// Filters `items` by the query and renders the list. `url` is the request's URL. `example` has all fields of
/// the resource type, and so determines the valid filters.
pub(super) fn list(
    name: &str,
    items: Vec<Value>,
    example: &Value,
    (url, query): (&str, &Query),
) -> Result<Answer, Fault> {
    let is_known = |name: &str| {
        name == CHANGED_SINCE || has_tags(example, name, "").is_some() || example.get(name).is_some()
    };
    let unknown: Vec<&str> =
        query.pairs().map(|(name, _)| name).filter(|name| is_filter(name) && !is_known(name)).collect();
    if !unknown.is_empty() {
        return Err(Fault::invalid(format!("{unknown:?} is invalid attribute for filtering")));
    }
    let matching = items.into_iter().filter(|item| matches_query(item, query)).collect();
    openstack::list(name, matching, url, query, Links::Beyond)
}

/// Different parameters must all match. For a repeated parameter, any one value suffices.
fn matches_query(item: &Value, query: &Query) -> bool {
    let filters = || query.pairs().filter(|(name, _)| is_filter(name));
    filters().all(|(name, value)| {
        let mut alternatives = filters().filter(|(other_name, other_value)| {
            *other_name == name && subfield(other_value) == subfield(value)
        });
        alternatives.any(|(_, value)| matches_filter(item, name, value))
    })
}

/// Returns the subfield that a filter value names, as in
/// `fixed_ips=subnet_id=1&fixed_ips=ip_address=10.0.0.5`.
fn subfield(value: &str) -> Option<&str> {
    value.split_once('=').map(|(name, _)| name)
}

fn matches_filter(item: &Value, name: &str, value: &str) -> bool {
    if name == CHANGED_SINCE {
        let updated_at = item["updated_at"].as_str().and_then(|time| time.get(..TIME_BYTES));
        return updated_at >= value.get(..TIME_BYTES);
    }
    if let Some(is_match) = has_tags(item, name, value) {
        return is_match;
    }
    match &item[name] {
        Value::Array(list) => list.iter().any(|actual| matches_element(actual, value)),
        actual => has_value(actual, value),
    }
}

fn matches_element(element: &Value, value: &str) -> bool {
    match value.split_once('=') {
        Some((ADDRESS_SUBSTRING, substring)) => {
            element["ip_address"].as_str().is_some_and(|text| text.contains(substring))
        }
        Some((field, value)) => has_value(&element[field], value),
        None => has_value(element, value),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn port(id: u8, name: &str) -> Value {
        json!({
            "id": id.to_string(),
            "name": name,
            "device_id": "",
            "admin_state_up": id != 1,
            "fixed_ips": [{ "subnet_id": "s", "ip_address": format!("10.0.0.{id}") }],
            "security_groups": [format!("g{id}")],
            "tags": [name],
            "created_at": "2026-01-01T00:00:00Z",
            "updated_at": format!("2026-01-0{id}T00:00:00Z"),
        })
    }

    fn matching_ids(query: &str) -> Result<String, Fault> {
        let items = vec![port(1, "a"), port(2, "b"), port(3, "c=d")];
        let Answer(_, body) = list("ports", items, &port(1, ""), ("http://x/ports", &Query::new(query)))?;
        let ports = body["ports"].as_array().unwrap().iter();
        Ok(ports.map(|port| port["id"].as_str().unwrap()).collect())
    }

    #[test]
    fn filters_select_matching_ports() {
        for (query, expected) in [
            ("", "123"),
            ("name=a&name=b", "12"),
            ("name=a&admin_state_up=True", ""),
            ("name=c%3Dd", "3"),
            ("device_id=", "123"),
            ("fixed_ips=ip_address%3D10.0.0.2", "2"),
            ("fixed_ips=ip_address_substr%3D10.0", "123"),
            ("fixed_ips=subnet_id%3Ds&fixed_ips=ip_address%3D10.0.0.3", "3"),
            ("fixed_ips=subnet_id%3Dx&fixed_ips=ip_address%3D10.0.0.3", ""),
            ("security_groups=g1&security_groups=g3", "13"),
            ("tags-any=a,b", "12"),
            ("changed_since=2026-01-02T00:00:00", "23"),
        ] {
            assert_eq!(matching_ids(query).unwrap(), expected, "{query}");
        }
        assert!(
            matching_ids("colour=red").is_err()
                && matching_ids("limit=1&fields=id&sort_key=name&sort_dir=asc").is_ok()
        );
    }
}
