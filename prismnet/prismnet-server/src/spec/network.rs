//! Validates network requests.

use std::ops::RangeInclusive;

use ipnet::IpNet;
use prismnet_proto::v1::NetworkSpec;

use super::{
    InvalidField, TEXT_BYTES_MAX, ensure_unchanged, in_range, lan, notes::notes, quoted, updated_name,
    updated_text, validate_dns_name,
};
use crate::metadata::records::{Annotations, HostRecord, LanRecord, NetworkRecord, PhysicalRecord, Stamp};

/// The lower bound is the IPv4 minimum (RFC 791).
const MTU: RangeInclusive<u32> = 68..=9_000;
/// The minimum MTU for IPv6 (RFC 8200 §5).
pub(crate) const IPV6_MTU_MIN: u16 = 1_280;
/// A 1,500-byte underlay MTU minus 50 bytes of VXLAN overhead.
const DEFAULT_OVERLAY_MTU: u16 = 1_450;
const DEFAULT_PHYSICAL_MTU: u16 = 1_500;
const VLAN: RangeInclusive<u32> = 1..=4_094;

/// Applies `spec` to an existing or new network. The VNI is assigned later.
pub(crate) fn network(
    spec: &NetworkSpec,
    current: Option<NetworkRecord>,
    is_operator: bool,
) -> Result<NetworkRecord, InvalidField> {
    let current = match current {
        Some(current) => {
            let (name, vlan) = match &current.physical {
                Some(physical) => (physical.name.as_str(), physical.vlan.unwrap_or(0)),
                None => ("", current.lan.as_ref().and_then(|lan| lan.vlan).unwrap_or(0)),
            };
            ensure_unchanged("physical_network", spec.physical_network.as_deref(), name)?;
            ensure_unchanged("vlan_id", spec.vlan_id, u32::from(vlan))?;
            current
        }
        None if spec.lan_interfaces.is_some() => new_lan_network(spec)?,
        None => new_network(parse_physical(spec, is_operator)?),
    };
    let before = current.clone();
    let record = NetworkRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(current.is_enabled),
        mtu: match spec.mtu {
            Some(mtu) => u16::try_from(in_range("mtu", mtu, MTU)?).unwrap_or(u16::MAX),
            None => current.mtu,
        },
        is_shared: operator_only_flag("shared", spec.shared, current.is_shared, is_operator)?,
        is_external: operator_only_flag("external", spec.external, current.is_external, is_operator)?,
        guards_ports: spec.port_security_enabled.unwrap_or(current.guards_ports),
        dns_domain: match &spec.dns_domain {
            Some(requested) => validate_dns_name("dns_domain", requested, true)?,
            None => current.dns_domain,
        },
        is_unrecorded: spec.flow_records.map_or(current.is_unrecorded, |is_recorded| !is_recorded),
        has_nat: match spec.nat {
            Some(true) if current.physical.is_some() => {
                return Err(InvalidField::new(
                    "nat",
                    true,
                    "false in a physical network, which has its own gateway",
                ));
            }
            requested => requested.unwrap_or(current.has_nat),
        },
        allowed_projects: match &spec.allowed_projects {
            Some(projects) if projects.texts == ["*"] => None,
            Some(projects) => Some(projects.texts.iter().cloned().collect()),
            None => current.allowed_projects,
        },
        notes: notes(spec.notes.as_ref(), current.notes)?,
        ..current
    };
    lan::network(spec, (&before, record), is_operator)
}

/// Returns a new network's MTU, lowered to what the nodes' links can carry.
pub(crate) fn fitting_mtu(network: &NetworkRecord, hosts: &[HostRecord]) -> u16 {
    let limits = hosts.iter().filter_map(|host| {
        let links = host.links.as_ref()?;
        let tunnel = links.mtu.map(|mtu| mtu.saturating_sub(if host.address.is_ipv4() { 50 } else { 70 }));
        match &network.physical {
            // Its guests' frames are never tunnelled.
            None if network.lan.is_some() => None,
            // Traffic between its ports on different nodes also uses VXLAN.
            Some(physical) => {
                let physical_mtu = links.physical_mtus.get(&physical.name).copied();
                let tunnel_mtu = tunnel.filter(|_| hosts.len() > 1);
                physical_mtu.into_iter().chain(tunnel_mtu).min()
            }
            None => tunnel,
        }
    });
    limits.filter_map(|mtu| u16::try_from(mtu.max(*MTU.start())).ok()).fold(network.mtu, u16::min)
}

/// Whether an MTU is large enough for a subnet's address family.
pub(crate) fn mtu_supports(mtu: u16, cidr: IpNet) -> bool {
    cidr.addr().is_ipv4() || mtu >= IPV6_MTU_MIN
}

fn new_network(physical: Option<PhysicalRecord>) -> NetworkRecord {
    NetworkRecord {
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        vni: 0,
        mtu: if physical.is_some() { DEFAULT_PHYSICAL_MTU } else { DEFAULT_OVERLAY_MTU },
        is_shared: false,
        is_external: false,
        physical,
        guards_ports: true,
        dns_domain: String::new(),
        is_unrecorded: false,
        has_nat: false,
        has_hosts: false,
        allowed_projects: None,
        lan: None,
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}

/// Returns a LAN network without its interfaces. The nodes have ports in it from the start, so that all of
/// them guard themselves against its guests.
fn new_lan_network(spec: &NetworkSpec) -> Result<NetworkRecord, InvalidField> {
    if !spec.physical_network().is_empty() {
        return Err(InvalidField::new(
            "physical_network",
            quoted(spec.physical_network()),
            "nothing in a LAN network",
        ));
    }
    let lan = Some(LanRecord { vlan: parse_vlan(spec)?, ..LanRecord::default() });
    Ok(NetworkRecord { lan, has_hosts: true, mtu: DEFAULT_PHYSICAL_MTU, ..new_network(None) })
}

fn parse_vlan(spec: &NetworkSpec) -> Result<Option<u16>, InvalidField> {
    match spec.vlan_id {
        None | Some(0) => Ok(None),
        Some(vlan) => Ok(Some(u16::try_from(in_range("vlan_id", vlan, VLAN)?).unwrap_or(u16::MAX))),
    }
}

/// Validates a new network's physical network and VLAN. Returns `None` for an overlay network.
fn parse_physical(spec: &NetworkSpec, is_operator: bool) -> Result<Option<PhysicalRecord>, InvalidField> {
    let name = spec.physical_network.as_deref().unwrap_or_default();
    let vlan = parse_vlan(spec)?;
    if name.is_empty() {
        return match vlan {
            Some(vlan) => Err(InvalidField::new("vlan_id", vlan, "nothing without physical_network")),
            None => Ok(None),
        };
    }
    if !is_operator {
        let accepted = "nothing, for an overlay network; only operators may create other kinds";
        return Err(InvalidField::new("physical_network", quoted(name), accepted));
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if name.len() > TEXT_BYTES_MAX || !name.bytes().all(is_allowed) {
        let accepted = "a name from the nodes' configuration: letters, digits, '.', '_' and '-'";
        return Err(InvalidField::new("physical_network", quoted(name), accepted));
    }
    Ok(Some(PhysicalRecord { name: name.to_owned(), vlan }))
}

/// Validates a flag that only operators may change.
fn operator_only_flag(
    field: &str,
    requested: Option<bool>,
    current: bool,
    is_operator: bool,
) -> Result<bool, InvalidField> {
    match requested {
        Some(requested) if requested != current && !is_operator => {
            Err(InvalidField::new(field, requested, format!("{current}; only operators may set {requested}")))
        }
        _ => Ok(requested.unwrap_or(current)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_message(spec: &NetworkSpec, current: Option<NetworkRecord>, is_operator: bool) -> String {
        network(spec, current, is_operator).unwrap_err().to_string()
    }

    #[test]
    fn mtu_defaults_by_network_type_and_can_be_set() {
        let overlay = network(&NetworkSpec::default(), None, false).unwrap();
        assert_eq!((overlay.mtu, overlay.guards_ports, overlay.is_enabled), (1_450, true, true));
        let office = NetworkSpec { physical_network: Some("office".to_owned()), ..NetworkSpec::default() };
        assert_eq!(network(&office, None, true).unwrap().mtu, 1_500);
        let spec = NetworkSpec { mtu: Some(9_000), ..NetworkSpec::default() };
        assert_eq!(network(&spec, Some(overlay), false).unwrap().mtu, 9_000);
        let without_flow_logs = NetworkSpec { flow_records: Some(false), ..NetworkSpec::default() };
        assert!(network(&without_flow_logs, None, false).unwrap().is_unrecorded);
        let spec = NetworkSpec { mtu: Some(67), ..NetworkSpec::default() };
        assert_eq!(error_message(&spec, None, false), "mtu: 67 is not accepted; accepted: 68 to 9000");
    }

    #[test]
    fn shared_external_and_physical_require_operator() {
        for (spec, field) in [
            (NetworkSpec { shared: Some(true), ..NetworkSpec::default() }, "shared"),
            (NetworkSpec { external: Some(true), ..NetworkSpec::default() }, "external"),
            (
                NetworkSpec { physical_network: Some("office".to_owned()), ..NetworkSpec::default() },
                "physical_network",
            ),
        ] {
            assert!(error_message(&spec, None, false).starts_with(&format!("{field}: ")), "{field}");
            let created = network(&spec, None, true).unwrap();
            // Project members may repeat the current value.
            assert_eq!(network(&spec, Some(created.clone()), false).unwrap(), created);
        }
    }

    #[test]
    fn vlan_is_validated_and_immutable() {
        let office = NetworkSpec {
            physical_network: Some("office".to_owned()),
            vlan_id: Some(7),
            ..NetworkSpec::default()
        };
        let created = network(&office, None, true).unwrap();
        let moved = NetworkSpec { vlan_id: Some(8), ..NetworkSpec::default() };
        assert!(
            error_message(&moved, Some(created), true).contains("accepted: 7, with which it was created")
        );
        assert!(
            error_message(&moved, None, true).starts_with("vlan_id: 8"),
            "a VLAN requires a physical network"
        );
        let spec = NetworkSpec { vlan_id: Some(4_095), ..office };
        assert!(error_message(&spec, None, true).starts_with("vlan_id: 4095"));
    }
}
