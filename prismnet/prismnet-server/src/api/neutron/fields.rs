//! Parses request fields by Neutron's rules.

use photon_projects::openstack::{self, Dialect};
use prismnet_proto::v1::{Note, Notes, Tags};
use serde_json::Value;

use super::fault::Fault;

/// The fields of an object in a request.
pub(super) type Fields = openstack::Fields<Fault>;

/// Neutron attributes that PrismNET does not implement. They are accepted only if empty, or equal to their
/// value in [`FIXED_VALUES`].
const UNSUPPORTED: [(&str, &[&str]); 6] = [
    ("network", &["availability_zone_hints", "is_default", "qos_policy_id", "segments", "vlan_transparent"]),
    (
        "subnet",
        &[
            "dns_publish_fixed_ip",
            "prefixlen",
            "segment_id",
            "service_types",
            "subnetpool_id",
            "use_default_subnetpool",
        ],
    ),
    (
        "port",
        &[
            "binding:vif_details",
            "binding:vif_type",
            "binding:vnic_type",
            "device_profile",
            "dns_domain",
            "extra_dhcp_opts",
            "hints",
            "numa_affinity_policy",
            "propagate_uplink_status",
            "qos_policy_id",
        ],
    ),
    ("router", &["availability_zone_hints", "distributed", "flavor_id", "ha", "service_type_id"]),
    ("floatingip", &["dns_domain", "dns_name", "qos_policy_id", "subnet_id"]),
    ("security_group", &["stateful"]),
];
/// Attributes with one possible value, as JSON. Routers are always distributed, and security groups are
/// always stateful.
const FIXED_VALUES: [(&str, &str); 3] =
    [("binding:vnic_type", "\"normal\""), ("distributed", "true"), ("stateful", "true")];

impl Dialect for Fault {
    type Notes = Notes;

    fn malformed(message: String) -> Self {
        Self::invalid(message)
    }

    fn refused(field: &str, value: &str, accepted: &str) -> Self {
        Self::invalid_value(field, value, accepted)
    }

    fn unread(kind: &str, field: &str, value: &Value) -> Result<(), Self> {
        let is_known =
            UNSUPPORTED.iter().any(|(resource, fields)| *resource == kind && fields.contains(&field));
        let is_default = match FIXED_VALUES.iter().find(|(fixed, _)| *fixed == field) {
            Some((_, fixed)) => {
                value.is_null() || serde_json::from_str(fixed).is_ok_and(|fixed: Value| fixed == *value)
            }
            None => is_empty_value(value),
        };
        match is_known && is_default {
            true => Ok(()),
            false => Err(Self::invalid(format!("Unrecognized attribute(s) '{field}'"))),
        }
    }

    fn notes(tags: Option<Vec<String>>, others: Vec<(String, String)>) -> Notes {
        let others = others.into_iter().map(|(name, value)| Note { name, value }).collect();
        Notes { tags: tags.map(|tags| Tags { tags }), others }
    }
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

/// Parses the body of a create request: one object under the singular key, or a list under the plural key.
/// List items may also be wrapped in the singular key. Returns the objects and whether this is a bulk
/// request.
pub(super) fn parse_create_body(
    (singular, plural): (&'static str, &'static str),
    body: &[u8],
) -> Result<(Vec<Fields>, bool), Fault> {
    let mut document = Fields::whole(singular, body)?;
    let Some(list) = document.take(plural) else {
        return Ok((vec![Fields::new(singular, document.take(singular).unwrap_or_default())?], false));
    };
    let Value::Array(list) = list else {
        return Err(Fault::invalid_value(plural, &list.to_string(), "It must be a list."));
    };
    let object = |mut object: Value| {
        let inner = object.get_mut(singular).filter(|inner| inner.is_object()).map(Value::take);
        Fields::new(singular, inner.unwrap_or(object))
    };
    Ok((list.into_iter().map(object).collect::<Result<_, _>>()?, true))
}

/// Takes a new object's project from its fields. An empty result means the token's project.
pub(super) fn take_project(fields: &mut Fields) -> Result<String, Fault> {
    let tenant = fields.non_empty_text("tenant_id")?;
    Ok(fields.non_empty_text("project_id")?.or(tenant).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_single_and_bulk_bodies() {
        let read = |body: Value| {
            let (mut objects, is_bulk) =
                parse_create_body(("port", "ports"), body.to_string().as_bytes()).unwrap();
            let names = objects.iter_mut().map(|port| port.text("name").unwrap().unwrap_or_default());
            (names.collect::<Vec<_>>().join(" "), is_bulk)
        };
        assert_eq!(read(json!({ "port": { "name": "a" } })), ("a".to_owned(), false));
        let bulk = json!({ "ports": [{ "name": "a" }, { "port": { "name": "b" } }] });
        assert_eq!(read(bulk), ("a b".to_owned(), true));
        for invalid in [json!([]), json!({}), json!({ "ports": {} }), json!({ "ports": [1] })] {
            assert!(
                parse_create_body(("port", "ports"), invalid.to_string().as_bytes()).is_err(),
                "{invalid}"
            );
        }
    }

    #[test]
    fn unsupported_attributes_accept_only_defaults() {
        for (kind, field, value, is_accepted) in [
            ("port", "qos_policy_id", Value::Null, true),
            ("port", "qos_policy_id", json!("gold"), false),
            ("port", "binding:vnic_type", json!("normal"), true),
            ("port", "binding:vnic_type", json!("direct"), false),
            ("router", "distributed", json!(true), true),
            ("security_group", "stateful", json!(false), false),
            ("router", "ha", json!(true), false),
            ("router", "colour", Value::Null, false),
        ] {
            assert_eq!(Fault::unread(kind, field, &value).is_ok(), is_accepted, "{kind} {field} {value}");
        }
    }
}
