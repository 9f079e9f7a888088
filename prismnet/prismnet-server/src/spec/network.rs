//! Networks, as people ask for them.

use std::ops::RangeInclusive;

use ipnet::IpNet;
use prismnet_proto::v1::NetworkSpec;

use super::{Invalid, TEXT_BYTES_MAX, dns, fixed, in_range, name, notes::notes, quoted, text};
use crate::metadata::records::{HostRecord, NetworkRecord, Notes, PhysicalRecord, Stamp};

/// IPv4 needs the least of them (RFC 791).
const MTU: RangeInclusive<u32> = 68..=9_000;
/// What IPv6 needs (RFC 8200 §5).
pub(crate) const MTU_OF_IPV6: u16 = 1_280;
/// What machines carry to each other in packets of 1,500 bytes, of which VXLAN needs 50.
const MTU_OF_OVERLAY: u16 = 1_450;
const MTU_OF_PHYSICAL: u16 = 1_500;
const VLAN: RangeInclusive<u32> = 1..=4_094;

/// A network. Its number is not people's to say.
pub(crate) fn network(
    spec: &NetworkSpec,
    before: Option<NetworkRecord>,
    is_operator: bool,
) -> Result<NetworkRecord, Invalid> {
    let before = match before {
        Some(before) => {
            let (name, vlan) = match &before.physical {
                Some(physical) => (physical.name.as_str(), physical.vlan.unwrap_or(0)),
                None => ("", 0),
            };
            fixed("physical_network", spec.physical_network.as_deref(), name)?;
            fixed("vlan_id", spec.vlan_id, u32::from(vlan))?;
            before
        }
        None => new_network(physical(spec, is_operator)?),
    };
    Ok(NetworkRecord {
        name: name(spec.name.as_deref(), before.name)?,
        description: text("description", spec.description.as_deref(), before.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(before.is_enabled),
        mtu: match spec.mtu {
            Some(mtu) => u16::try_from(in_range("mtu", mtu, MTU)?).unwrap_or(u16::MAX),
            None => before.mtu,
        },
        is_shared: for_operators("shared", spec.shared, before.is_shared, is_operator)?,
        is_external: for_operators("external", spec.external, before.is_external, is_operator)?,
        guards_ports: spec.port_security_enabled.unwrap_or(before.guards_ports),
        dns_domain: match &spec.dns_domain {
            Some(wanted) => dns("dns_domain", wanted, true)?,
            None => before.dns_domain,
        },
        is_unrecorded: spec.flow_records.map_or(before.is_unrecorded, |is_recorded| !is_recorded),
        has_nat: match spec.nat {
            Some(true) if before.physical.is_some() => {
                return Err(Invalid::new(
                    "nat",
                    true,
                    "false in a physical network, which has its own gateway",
                ));
            }
            wanted => wanted.unwrap_or(before.has_nat),
        },
        allowed_projects: match &spec.allowed_projects {
            Some(projects) if projects.texts == ["*"] => None,
            Some(projects) => Some(projects.texts.iter().cloned().collect()),
            None => before.allowed_projects,
        },
        notes: notes(spec.notes.as_ref(), before.notes)?,
        ..before
    })
}

/// The MTU of a new network, unless the links of the nodes take less.
pub(crate) fn fitting_mtu(network: &NetworkRecord, hosts: &[HostRecord]) -> u16 {
    let limits = hosts.iter().filter_map(|host| {
        let links = host.links.as_ref()?;
        let tunnel = links.mtu.map(|mtu| mtu.saturating_sub(if host.address.is_ipv4() { 50 } else { 70 }));
        match &network.physical {
            // Its ports on two nodes talk by VXLAN as well.
            Some(physical) => links
                .physical_mtus
                .get(&physical.name)
                .copied()
                .into_iter()
                .chain(tunnel.filter(|_| hosts.len() > 1))
                .min(),
            None => tunnel,
        }
    });
    limits.filter_map(|mtu| u16::try_from(mtu.max(*MTU.start())).ok()).fold(network.mtu, u16::min)
}

/// Whether packets of a network may be large enough for a subnet.
pub(crate) fn carries(mtu: u16, cidr: IpNet) -> bool {
    cidr.addr().is_ipv4() || mtu >= MTU_OF_IPV6
}

fn new_network(physical: Option<PhysicalRecord>) -> NetworkRecord {
    NetworkRecord {
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        vni: 0,
        mtu: if physical.is_some() { MTU_OF_PHYSICAL } else { MTU_OF_OVERLAY },
        is_shared: false,
        is_external: false,
        physical,
        guards_ports: true,
        dns_domain: String::new(),
        is_unrecorded: false,
        has_nat: false,
        has_hosts: false,
        allowed_projects: None,
        stamp: Stamp::default(),
        notes: Notes::default(),
    }
}

/// What a new network is a part of, if it is there without the cloud.
fn physical(spec: &NetworkSpec, is_operator: bool) -> Result<Option<PhysicalRecord>, Invalid> {
    let name = spec.physical_network.as_deref().unwrap_or_default();
    let vlan = match spec.vlan_id {
        None | Some(0) => None,
        Some(vlan) => Some(u16::try_from(in_range("vlan_id", vlan, VLAN)?).unwrap_or(u16::MAX)),
    };
    if name.is_empty() {
        return match vlan {
            Some(vlan) => Err(Invalid::new("vlan_id", vlan, "nothing without physical_network")),
            None => Ok(None),
        };
    }
    if !is_operator {
        let accepted = "nothing, for an overlay network; only operators may create other kinds";
        return Err(Invalid::new("physical_network", quoted(name), accepted));
    }
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if name.len() > TEXT_BYTES_MAX || !name.bytes().all(is_word) {
        let accepted = "a name from the nodes' configuration: letters, digits, '.', '_' and '-'";
        return Err(Invalid::new("physical_network", quoted(name), accepted));
    }
    Ok(Some(PhysicalRecord { name: name.to_owned(), vlan }))
}

/// What members of projects may not change.
fn for_operators(
    field: &str,
    wanted: Option<bool>,
    before: bool,
    is_operator: bool,
) -> Result<bool, Invalid> {
    match wanted {
        Some(wanted) if wanted != before && !is_operator => {
            Err(Invalid::new(field, wanted, format!("{before}; only operators may set {wanted}")))
        }
        _ => Ok(wanted.unwrap_or(before)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(spec: &NetworkSpec, before: Option<NetworkRecord>, is_operator: bool) -> String {
        network(spec, before, is_operator).unwrap_err().to_string()
    }

    #[test]
    fn mtu_is_what_fits_unless_it_is_said() {
        let overlay = network(&NetworkSpec::default(), None, false).unwrap();
        assert_eq!((overlay.mtu, overlay.guards_ports, overlay.is_enabled), (1_450, true, true));
        let office = NetworkSpec { physical_network: Some("office".to_owned()), ..NetworkSpec::default() };
        assert_eq!(network(&office, None, true).unwrap().mtu, 1_500);
        let spec = NetworkSpec { mtu: Some(9_000), ..NetworkSpec::default() };
        assert_eq!(network(&spec, Some(overlay), false).unwrap().mtu, 9_000);
        let silent = NetworkSpec { flow_records: Some(false), ..NetworkSpec::default() };
        assert!(network(&silent, None, false).unwrap().is_unrecorded);
        let spec = NetworkSpec { mtu: Some(67), ..NetworkSpec::default() };
        assert_eq!(refusal(&spec, None, false), "mtu: 67 is not accepted; accepted: 68 to 9000");
    }

    #[test]
    fn only_operators_reach_outside_the_cloud() {
        for (spec, field) in [
            (NetworkSpec { shared: Some(true), ..NetworkSpec::default() }, "shared"),
            (NetworkSpec { external: Some(true), ..NetworkSpec::default() }, "external"),
            (
                NetworkSpec { physical_network: Some("office".to_owned()), ..NetworkSpec::default() },
                "physical_network",
            ),
        ] {
            assert!(refusal(&spec, None, false).starts_with(&format!("{field}: ")), "{field}");
            let made = network(&spec, None, true).unwrap();
            // Whoever tells again what is so changes nothing.
            assert_eq!(network(&spec, Some(made.clone()), false).unwrap(), made);
        }
    }

    #[test]
    fn place_of_a_physical_network_stays() {
        let office = NetworkSpec {
            physical_network: Some("office".to_owned()),
            vlan_id: Some(7),
            ..NetworkSpec::default()
        };
        let made = network(&office, None, true).unwrap();
        let moved = NetworkSpec { vlan_id: Some(8), ..NetworkSpec::default() };
        assert!(refusal(&moved, Some(made), true).contains("accepted: 7, with which it was created"));
        assert!(refusal(&moved, None, true).starts_with("vlan_id: 8"), "it is the VLAN of nothing");
        let spec = NetworkSpec { vlan_id: Some(4_095), ..office };
        assert!(refusal(&spec, None, true).starts_with("vlan_id: 4095"));
    }
}
