//! Parses request fields by Neutron's rules.

use photon_projects::openstack::{self, Dialect};
use prismnet_proto::v1::{Note, Notes, Tags};
use serde_json::Value;

use super::fault::Fault;

/// The fields of an object in a request.
pub(super) type Fields = openstack::Fields<Fault>;

/// Fields that Neutron knows, and for which there is nothing here. They may say what is so anyway.
const UNUSED: [(&str, &[&str]); 6] = [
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
/// Those that may say one thing alone: packets are routed where they come from, and flows are known.
const ALWAYS: [(&str, &str); 3] =
    [("binding:vnic_type", "\"normal\""), ("distributed", "true"), ("stateful", "true")];

impl Dialect for Fault {
    type Notes = Notes;

    fn malformed(words: String) -> Self {
        Self::invalid(words)
    }

    fn refused(field: &str, found: &str, accepted: &str) -> Self {
        Self::value(field, found, accepted)
    }

    fn unread(kind: &str, field: &str, value: &Value) -> Result<(), Self> {
        let is_known = UNUSED.iter().any(|(of, fields)| *of == kind && fields.contains(&field));
        let is_so = match ALWAYS.iter().find(|(always, _)| *always == field) {
            Some((_, always)) => {
                value.is_null() || serde_json::from_str(always).is_ok_and(|always: Value| always == *value)
            }
            None => asks_for_nothing(value),
        };
        match is_known && is_so {
            true => Ok(()),
            false => Err(Self::invalid(format!("Unrecognized attribute(s) '{field}'"))),
        }
    }

    fn notes(tags: Option<Vec<String>>, others: Vec<(String, String)>) -> Notes {
        let others = others.into_iter().map(|(name, value)| Note { name, value }).collect();
        Notes { tags: tags.map(|tags| Tags { tags }), others }
    }
}

fn asks_for_nothing(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

/// The objects that a client wants to create: one under the name of its kind, or several under that of all, each of which may have the name of
/// its kind around it as well. Also returns whether they are several.
pub(super) fn wanted(
    (one, all): (&'static str, &'static str),
    body: &[u8],
) -> Result<(Vec<Fields>, bool), Fault> {
    let mut whole = Fields::whole(one, body)?;
    let Some(list) = whole.take(all) else {
        return Ok((vec![Fields::new(one, whole.take(one).unwrap_or_default())?], false));
    };
    let Value::Array(list) = list else {
        return Err(Fault::value(all, &list.to_string(), "It must be a list."));
    };
    let object = |mut object: Value| {
        let inner = object.get_mut(one).filter(|inner| inner.is_object()).map(Value::take);
        Fields::new(one, inner.unwrap_or(object))
    };
    Ok((list.into_iter().map(object).collect::<Result<_, _>>()?, true))
}

/// The project that a new object is for; empty: that of the login.
pub(super) fn project(fields: &mut Fields) -> Result<String, Fault> {
    let tenant = fields.said("tenant_id")?;
    Ok(fields.said("project_id")?.or(tenant).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn objects_come_one_by_one_or_in_lists() {
        let read = |body: Value| {
            let (mut objects, is_several) = wanted(("port", "ports"), body.to_string().as_bytes()).unwrap();
            let names = objects.iter_mut().map(|port| port.text("name").unwrap().unwrap_or_default());
            (names.collect::<Vec<_>>().join(" "), is_several)
        };
        assert_eq!(read(json!({ "port": { "name": "a" } })), ("a".to_owned(), false));
        let several = json!({ "ports": [{ "name": "a" }, { "port": { "name": "b" } }] });
        assert_eq!(read(several), ("a b".to_owned(), true));
        for wrong in [json!([]), json!({}), json!({ "ports": {} }), json!({ "ports": [1] })] {
            assert!(wanted(("port", "ports"), wrong.to_string().as_bytes()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn what_is_not_there_may_not_be_asked_for() {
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
