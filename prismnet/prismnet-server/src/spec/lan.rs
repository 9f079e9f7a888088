//! Validates what is special about LAN networks and their ports.

use prismnet_fabric::Mac;
use prismnet_proto::v1::{NetworkSpec, PortSpec, Texts};

use super::{InvalidField, quoted, validate_len};
use crate::{
    config::is_valid_interface_name,
    metadata::records::{LanRecord, NetworkRecord, PortRecord},
};

const ENTRIES_MAX: usize = 1_000;
const OPERATORS_ONLY: &str = "only operators may set this in a LAN network";

/// Parses entries of the forms `INTERFACE` and `NODE=INTERFACE`.
pub(crate) fn lan_interfaces(entries: &Texts, vlan: Option<u16>) -> Result<LanRecord, InvalidField> {
    let mut lan = LanRecord { vlan, ..LanRecord::default() };
    for entry in validate_len("lan_interfaces", &entries.texts, ENTRIES_MAX)? {
        let invalid = |accepted| InvalidField::new("lan_interfaces", quoted(entry), accepted);
        let (node, interface) =
            entry.split_once('=').map_or((None, &**entry), |(node, name)| (Some(node), name));
        if !is_valid_interface_name(interface) {
            return Err(invalid("INTERFACE or NODE=INTERFACE, with a name of 1 to 15 bytes"));
        }
        let earlier = match node {
            Some(node) => lan.nodes.insert(node.to_owned(), interface.to_owned()),
            None => lan.interface.replace(interface.to_owned()),
        };
        if earlier.is_some() {
            return Err(invalid("one interface for each node"));
        }
    }
    if entries.texts.is_empty() {
        return Err(InvalidField::new("lan_interfaces", "nothing", "at least one interface"));
    }
    Ok(lan)
}

/// Applies the LAN settings of `spec` to a network that has all its other settings.
pub(super) fn network(
    spec: &NetworkSpec,
    (before, record): (&NetworkRecord, NetworkRecord),
    is_operator: bool,
) -> Result<NetworkRecord, InvalidField> {
    let Some(current) = &record.lan else {
        return match spec.lan_interfaces {
            Some(_) => Err(InvalidField::new(
                "lan_interfaces",
                "a list",
                "nothing; create a new network for the LAN",
            )),
            None => Ok(record),
        };
    };
    let lan = match &spec.lan_interfaces {
        Some(_) if !is_operator => return Err(InvalidField::new("lan_interfaces", "a list", OPERATORS_ONLY)),
        Some(entries) => lan_interfaces(entries, current.vlan)?,
        None => current.clone(),
    };
    for (field, is_set) in [("nat", record.has_nat), ("external", record.is_external)] {
        if is_set {
            return Err(InvalidField::new(field, true, "false in a LAN network, which has its own router"));
        }
    }
    if before.guards_ports && !record.guards_ports && !is_operator {
        return Err(InvalidField::new("port_security_enabled", false, format!("true; {OPERATORS_ONLY}")));
    }
    // Naming projects is enough to admit them.
    let is_shared = spec.shared.unwrap_or_else(|| record.is_shared || spec.allowed_projects.is_some());
    Ok(NetworkRecord { lan: Some(lan), is_shared, ..record })
}

/// Rejects the settings of a port that its network does not have, or with which a guest could pass as another
/// device on the LAN.
pub(crate) fn check_lan_port(
    spec: &PortSpec,
    (before, after): (&PortRecord, &PortRecord),
    network: &NetworkRecord,
    is_operator: bool,
) -> Result<(), InvalidField> {
    if network.lan.is_none() {
        return match after.is_dhcp_server {
            true => Err(InvalidField::new("dhcp_server", true, "false outside a LAN network")),
            false => Ok(()),
        };
    }
    if spec.fixed_ips.as_ref().is_some_and(|requested| !requested.fixed_ips.is_empty()) {
        let accepted = "none, as the LAN's router assigns them; an operator allows a static address with \
            photon net port update PORT --allow-address ADDRESS";
        return Err(InvalidField::new("fixed_ips", "a list", accepted));
    }
    if is_operator {
        return Ok(());
    }
    if after.mac != before.mac && !after.mac.0.starts_with(&Mac::OWN) {
        let accepted = "one that starts with 0a:50:4e; for another, an operator creates the port with \
            photon net port create --mac";
        return Err(InvalidField::new("mac_address", after.mac, accepted));
    }
    if let Some(pair) = after.pairs.iter().find(|pair| !before.pairs.contains(pair)) {
        return Err(InvalidField::new(
            "allowed_addresses",
            pair.prefix,
            format!("no others; {OPERATORS_ONLY}"),
        ));
    }
    if before.is_guarded && !after.is_guarded {
        return Err(InvalidField::new("port_security_enabled", false, format!("true; {OPERATORS_ONLY}")));
    }
    if after.is_dhcp_server && !before.is_dhcp_server {
        return Err(InvalidField::new("dhcp_server", true, format!("false; {OPERATORS_ONLY}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::{AllowedAddress, AllowedAddresses};
    use uuid::Uuid;

    use super::*;
    use crate::spec::{self, new_port};

    fn texts(entries: &[&str]) -> Option<Texts> {
        Some(Texts { texts: entries.iter().map(|entry| (*entry).to_owned()).collect() })
    }

    fn lan_spec(entries: &[&str]) -> NetworkSpec {
        NetworkSpec { lan_interfaces: texts(entries), ..NetworkSpec::default() }
    }

    #[test]
    fn node_entry_overrides_the_common_interface() {
        let spec = NetworkSpec { vlan_id: Some(7), ..lan_spec(&["eth0", "n2=bond0"]) };
        let record = spec::network(&spec, None, true).unwrap();
        assert!(record.has_hosts && !record.is_shared && record.mtu == 1_500);
        let lan = record.lan.clone().unwrap();
        assert_eq!(["n1", "n2"].map(|node| lan.interface_of(node)), [Some("eth0"), Some("bond0")]);
        let moved = spec::network(&lan_spec(&["n1=eth1"]), Some(record), true).unwrap().lan.unwrap();
        assert_eq!(["n1", "n2"].map(|node| moved.interface_of(node)), [Some("eth1"), None]);
        assert_eq!(moved.vlan, Some(7));
    }

    #[test]
    fn invalid_lan_networks_are_rejected() {
        let lan = lan_spec(&["eth0"]);
        for (spec, is_operator, field) in [
            (lan.clone(), false, "lan_interfaces"),
            (lan_spec(&[]), true, "lan_interfaces"),
            (lan_spec(&["eth0", "eth1"]), true, "lan_interfaces"),
            (lan_spec(&["n1=a/b"]), true, "lan_interfaces"),
            (NetworkSpec { nat: Some(true), ..lan.clone() }, true, "nat"),
            (NetworkSpec { external: Some(true), ..lan.clone() }, true, "external"),
            (
                NetworkSpec { physical_network: Some("office".to_owned()), ..lan.clone() },
                true,
                "physical_network",
            ),
        ] {
            let message = spec::network(&spec, None, is_operator).unwrap_err().to_string();
            assert!(message.starts_with(field), "{message}");
        }
        let overlay = spec::network(&NetworkSpec::default(), None, true).unwrap();
        spec::network(&lan, Some(overlay), true).unwrap_err();
    }

    #[test]
    fn only_operators_loosen_a_lan_port() {
        let network = spec::network(&lan_spec(&["eth0"]), None, true).unwrap();
        let before = new_port(Uuid::nil(), "0a:50:4e:00:00:07".parse().unwrap(), true);
        let check = |spec: &PortSpec, is_operator| {
            let after = spec::port(spec, before.clone()).unwrap();
            check_lan_port(spec, (&before, &after), &network, is_operator)
        };
        let pair = AllowedAddress { address: "192.0.2.1".to_owned(), ..AllowedAddress::default() };
        let with_mac = |mac: &str| PortSpec { mac_address: Some(mac.to_owned()), ..PortSpec::default() };
        for spec in [
            with_mac("02:00:00:00:00:01"),
            PortSpec {
                allowed_addresses: Some(AllowedAddresses { addresses: vec![pair] }),
                ..PortSpec::default()
            },
            PortSpec { port_security_enabled: Some(false), ..PortSpec::default() },
            PortSpec { dhcp_server: Some(true), ..PortSpec::default() },
        ] {
            check(&spec, false).unwrap_err();
            check(&spec, true).unwrap();
        }
        check(&with_mac("0a:50:4e:00:00:08"), false).unwrap();
    }
}
