//! Ports, networks and security groups, as the API tells them and as their records do. Both forms are read here, so that one can be held against the other.
//! Pure.

use std::{collections::BTreeSet, net::IpAddr};

use prismnet_proto::v1::{Network, Port, SecurityGroup};
use serde_json::Value;

use super::super::resources::{Said, Thing, field};

/// Where the things of projects are, and what their quotas call them.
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

/// The security group of ports for which none is named.
pub(super) const USUAL_GROUP: &str = "default";

/// What the record at a path says.
pub(super) fn read(path: &str, record: &Value) -> Said {
    let folder = path.split('/').next().unwrap_or_default();
    let kind = KINDS.into_iter().find(|(known, _)| *known == folder);
    // Many rules are in one record.
    let count = record["rules"].as_object().map_or(1, |rules| rules.len() as u64);
    let counts = kind.map(|(_, kind)| (kind, count)).into_iter().collect();
    let text = Some(field(record, "description").to_owned());
    match folder {
        "networks" => {
            let has = record["vni"].as_u64().map(of_network).unwrap_or_default();
            Said { text, has, counts, ..Said::default() }
        }
        "ports" => {
            let addresses = record["addresses"].as_array().into_iter().flatten();
            let addresses = addresses.map(|own| (field(own, "subnet"), field(own, "address")));
            let has = of_port((field(record, "network"), field(record, "mac")), addresses);
            Said { text, has, counts, ..Said::default() }
        }
        // PrismNET makes this one itself, for ports.
        "groups" if field(record, "name") == USUAL_GROUP => Said { counts, ..Said::default() },
        "groups" => Said { text, counts, ..Said::default() },
        "addresses" | "macs" | "vnis" => {
            Said { gives: vec![(path.to_owned(), field(record, "id").to_owned())], ..Said::default() }
        }
        _ => Said { counts, ..Said::default() },
    }
}

fn of_network(vni: u64) -> BTreeSet<String> {
    [format!("vnis/{vni:08x}")].into()
}

fn of_port<'a>(
    (network, mac): (&str, &str),
    addresses: impl Iterator<Item = (&'a str, &'a str)>,
) -> BTreeSet<String> {
    let address = |(subnet, address): (&str, &str)| format!("addresses/{subnet}/{}", digits(address));
    addresses.map(address).chain([format!("macs/{network}/{mac}")]).collect()
}

/// An address as keys have it.
fn digits(address: &str) -> String {
    match address.parse::<IpAddr>() {
        Ok(IpAddr::V4(address)) => format!("{:08x}", address.to_bits()),
        Ok(IpAddr::V6(address)) => format!("{:032x}", address.to_bits()),
        Err(_none) => address.to_owned(),
    }
}

impl From<Network> for Thing {
    fn from(network: Network) -> Self {
        Self {
            path: format!("networks/{}/{}", network.project_id, network.id),
            version: network.version,
            text: network.description,
            has: of_network(network.vni.into()),
        }
    }
}

impl From<Port> for Thing {
    fn from(port: Port) -> Self {
        let addresses = port.fixed_ips.iter().map(|own| (own.subnet_id.as_str(), own.address.as_str()));
        Self {
            path: format!("ports/{}/{}", port.project_id, port.id),
            version: port.version,
            has: of_port((&port.network_id, &port.mac_address), addresses),
            text: port.description,
        }
    }
}

impl From<SecurityGroup> for Thing {
    fn from(group: SecurityGroup) -> Self {
        Self {
            path: format!("groups/{}/{}", group.project_id, group.id),
            version: group.version,
            text: group.description,
            has: BTreeSet::new(),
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
    fn port_is_the_same_in_its_record_and_in_the_api() {
        let addresses = json!([{ "subnet": "s", "address": "10.0.0.5" }]);
        let record =
            json!({ "network": "n", "description": "small/50-1 50-1", "mac": MAC, "addresses": addresses });
        let said = read("ports/default/p", &record);
        let told = Thing::from(Port {
            id: "p".to_owned(),
            project_id: "default".to_owned(),
            network_id: "n".to_owned(),
            mac_address: MAC.to_owned(),
            fixed_ips: vec![FixedIp { subnet_id: "s".to_owned(), address: "10.0.0.5".to_owned() }],
            description: "small/50-1 50-1".to_owned(),
            version: 7,
            ..Port::default()
        });
        assert_eq!((said.text.as_ref(), &said.has), (Some(&told.text), &told.has));
        let has = ["addresses/s/0a000005".to_owned(), format!("macs/n/{MAC}")];
        assert_eq!(told.has, BTreeSet::from(has));
        assert_eq!((told.path.as_str(), told.said()), ("ports/default/p", "50-1"));
        assert_eq!(said.counts, [("port", 1)]);
    }

    #[test]
    fn address_says_whose_it_is() {
        let gives = vec![("addresses/s/0a000005".to_owned(), "p".to_owned())];
        let said = read("addresses/s/0a000005", &json!({ "project": "default", "id": "p" }));
        assert_eq!(said, Said { gives, ..Said::default() });
    }
}
