//! Converts PrismNET's API resources and stored records to a common form, so that they can be compared.

use std::{collections::BTreeSet, net::IpAddr};

use prismnet_proto::v1::{Network, Port, SecurityGroup};
use serde_json::Value;

use super::super::resources::{RecordFacts, Resource, field};

/// Each collection's key prefix and quota name.
const KINDS: [(&str, &str); 8] = [
    ("networks", "network"),
    ("subnets", "subnet"),
    ("ports", "port"),
    ("groups", "security_group"),
    ("rules", "security_group_rule"),
    ("address-groups", "address_group"),
    ("routers", "router"),
    ("floating-ips", "floatingip"),
];

/// The security group of ports created without one.
pub(super) const DEFAULT_GROUP: &str = "default";

/// Interprets the record at `path`.
pub(super) fn read(path: &str, record: &Value) -> RecordFacts {
    let collection = path.split('/').next().unwrap_or_default();
    let kind = KINDS.into_iter().find(|(prefix, _)| *prefix == collection);
    // One record holds many rules.
    let count = record["rules"].as_object().map_or(1, |rules| rules.len() as u64);
    let counts = kind.map(|(_, kind)| (kind, count)).into_iter().collect();
    let text = Some(field(record, "description").to_owned());
    match collection {
        "networks" => {
            let claims = record["vni"].as_u64().map(network_claims).unwrap_or_default();
            RecordFacts { text, claims, counts, ..RecordFacts::default() }
        }
        "ports" => {
            let addresses = record["addresses"].as_array().into_iter().flatten();
            let addresses = addresses.map(|fixed_ip| (field(fixed_ip, "subnet"), field(fixed_ip, "address")));
            let claims = port_claims(field(record, "network"), field(record, "mac"), addresses);
            RecordFacts { text, claims, counts, ..RecordFacts::default() }
        }
        // PrismNET creates the default group itself, so it is not part of the workload.
        "groups" if field(record, "name") == DEFAULT_GROUP => {
            RecordFacts { counts, ..RecordFacts::default() }
        }
        "groups" => RecordFacts { text, counts, ..RecordFacts::default() },
        "addresses" | "macs" | "vnis" => RecordFacts {
            grants: vec![(path.to_owned(), field(record, "id").to_owned())],
            ..RecordFacts::default()
        },
        _ => RecordFacts { counts, ..RecordFacts::default() },
    }
}

fn network_claims(vni: u64) -> BTreeSet<String> {
    [format!("vnis/{vni:08x}")].into()
}

fn port_claims<'a>(
    network: &str,
    mac: &str,
    addresses: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeSet<String> {
    let address = |(subnet, address): (&str, &str)| format!("addresses/{subnet}/{}", address_hex(address));
    addresses.map(address).chain([format!("macs/{network}/{mac}")]).collect()
}

/// Formats an address as it appears in store keys.
fn address_hex(address: &str) -> String {
    match address.parse::<IpAddr>() {
        Ok(IpAddr::V4(address)) => format!("{:08x}", address.to_bits()),
        Ok(IpAddr::V6(address)) => format!("{:032x}", address.to_bits()),
        Err(_invalid) => address.to_owned(),
    }
}

impl From<Network> for Resource {
    fn from(network: Network) -> Self {
        Self {
            path: format!("networks/{}/{}", network.project_id, network.id),
            version: network.version,
            text: network.description,
            claims: network_claims(network.vni.into()),
        }
    }
}

impl From<Port> for Resource {
    fn from(port: Port) -> Self {
        let addresses =
            port.fixed_ips.iter().map(|fixed_ip| (fixed_ip.subnet_id.as_str(), fixed_ip.address.as_str()));
        Self {
            path: format!("ports/{}/{}", port.project_id, port.id),
            version: port.version,
            claims: port_claims(&port.network_id, &port.mac_address, addresses),
            text: port.description,
        }
    }
}

impl From<SecurityGroup> for Resource {
    fn from(group: SecurityGroup) -> Self {
        Self {
            path: format!("groups/{}/{}", group.project_id, group.id),
            version: group.version,
            text: group.description,
            claims: BTreeSet::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::FixedIp;
    use serde_json::json;

    use super::*;

    const MAC: &str = "0a:50:4e:00:00:07";

    #[test]
    fn port_record_matches_api() {
        let addresses = json!([{ "subnet": "s", "address": "10.0.0.5" }]);
        let record =
            json!({ "network": "n", "description": "small/50-1 50-1", "mac": MAC, "addresses": addresses });
        let facts = read("ports/default/p", &record);
        let resource = Resource::from(Port {
            id: "p".to_owned(),
            project_id: "default".to_owned(),
            network_id: "n".to_owned(),
            mac_address: MAC.to_owned(),
            fixed_ips: vec![FixedIp { subnet_id: "s".to_owned(), address: "10.0.0.5".to_owned() }],
            description: "small/50-1 50-1".to_owned(),
            version: 7,
            ..Port::default()
        });
        assert_eq!((facts.text.as_ref(), &facts.claims), (Some(&resource.text), &resource.claims));
        let claims = ["addresses/s/0a000005".to_owned(), format!("macs/n/{MAC}")];
        assert_eq!(resource.claims, BTreeSet::from(claims));
        assert_eq!((resource.path.as_str(), resource.value()), ("ports/default/p", "50-1"));
        assert_eq!(facts.counts, [("port", 1)]);
    }

    #[test]
    fn address_record_identifies_owner() {
        let grants = vec![("addresses/s/0a000005".to_owned(), "p".to_owned())];
        let facts = read("addresses/s/0a000005", &json!({ "project": "default", "id": "p" }));
        assert_eq!(facts, RecordFacts { grants, ..RecordFacts::default() });
    }
}
