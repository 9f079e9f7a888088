//! Validates port requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use prismnet_fabric::Mac;
use prismnet_proto::v1::{AllowedAddresses, FixedIpSpecs, PortSpec};
use uuid::Uuid;

use super::{
    InvalidField, forwards, notes::notes, parse_address, parse_optional, parse_prefix, quoted, updated_name,
    updated_text, validate_dns_name, validate_len,
};
use crate::metadata::{
    owners,
    records::{Annotations, PairRecord, PortRecord, Stamp},
};

pub(crate) const ADDRESSES_MAX: usize = 16;
/// The maximum number of security groups per port.
pub(crate) const GROUPS_MAX: usize = 50;
const PAIRS_MAX: usize = 100;

/// A requested fixed address for a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AddressRequest<'a> {
    /// The subnet's name or ID. `None` selects the subnet that contains `address`, or any subnet.
    pub(crate) subnet: Option<&'a str>,
    /// `None` allocates a free address.
    pub(crate) address: Option<IpAddr>,
}

/// Returns a port with default settings.
pub(crate) fn new_port(network: Uuid, mac: Mac, is_guarded: bool) -> PortRecord {
    PortRecord {
        network,
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        mac,
        addresses: Vec::new(),
        is_guarded,
        groups: BTreeSet::new(),
        pairs: Vec::new(),
        device_id: String::new(),
        device_owner: String::new(),
        binding: None,
        claims: BTreeMap::new(),
        alias: None,
        claim_macs: BTreeMap::new(),
        link_local: BTreeSet::new(),
        is_dhcp_server: false,
        is_stopped: false,
        forwards: Vec::new(),
        bandwidth_mbps: None,
        hold: None,
        dns_name: String::new(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}

/// Applies `spec` to a port. The caller resolves its fixed addresses and security groups.
pub(crate) fn port(spec: &PortSpec, current: PortRecord) -> Result<PortRecord, InvalidField> {
    let is_guarded = spec.port_security_enabled.unwrap_or(current.is_guarded);
    let owner = updated_text("device_owner", spec.device_owner.as_deref(), current.device_owner.clone())?;
    if owner != current.device_owner && owners::ALL.contains(&owner.as_str()) {
        let accepted = "another value; this one is reserved for the ports of routers and floating IPs";
        return Err(InvalidField::new("device_owner", quoted(&owner), accepted));
    }
    Ok(PortRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(current.is_enabled),
        mac: validate_mac(spec.mac_address.as_deref(), current.mac, current.binding.is_some())?,
        is_guarded,
        pairs: match &spec.allowed_addresses {
            Some(requested) => parse_allowed_pairs(requested, is_guarded)?,
            None if is_guarded => current.pairs,
            None => Vec::new(),
        },
        device_id: updated_text("device_id", spec.device_id.as_deref(), current.device_id)?,
        device_owner: owner,
        bandwidth_mbps: spec.bandwidth_mbps.or(current.bandwidth_mbps).filter(|limit| *limit > 0),
        dns_name: match &spec.dns_name {
            Some(requested) => validate_dns_name("dns_name", requested, false)?,
            None => current.dns_name,
        },
        is_dhcp_server: spec.dhcp_server.unwrap_or(current.is_dhcp_server),
        forwards: spec.forwards.as_ref().map_or(Ok(current.forwards), forwards)?,
        notes: notes(spec.notes.as_ref(), current.notes)?,
        ..current
    })
}

fn validate_mac(requested: Option<&str>, current: Mac, is_attached: bool) -> Result<Mac, InvalidField> {
    let Some(text) = requested else { return Ok(current) };
    let requested = text
        .parse::<Mac>()
        .map_err(|error| InvalidField::new("mac_address", quoted(text), error.to_string()))?;
    if requested != current && is_attached {
        return Err(InvalidField::new(
            "mac_address",
            requested,
            format!("{current}, while the port is attached"),
        ));
    }
    if requested.is_group() || requested == Mac([0; 6]) || requested == Mac::NETWORK {
        let accepted = "a unicast MAC address other than the network's own";
        return Err(InvalidField::new("mac_address", requested, accepted));
    }
    Ok(requested)
}

fn parse_allowed_pairs(
    requested: &AllowedAddresses,
    is_guarded: bool,
) -> Result<Vec<PairRecord>, InvalidField> {
    if !is_guarded && !requested.addresses.is_empty() {
        return Err(port_security_required("allowed_addresses", requested.addresses.len()));
    }
    let mut pairs = Vec::new();
    for (index, pair) in
        validate_len("allowed_addresses", &requested.addresses, PAIRS_MAX)?.iter().enumerate()
    {
        let in_list = |invalid: InvalidField| invalid.in_list("allowed_addresses", index);
        let parse_mac = |field: &str, text: &str| {
            let parsed = text.parse::<Mac>();
            parsed.map_err(|error| InvalidField::new(field, quoted(text), error.to_string()))
        };
        let pair = PairRecord {
            prefix: parse_prefix("address", &pair.address).map_err(in_list)?,
            mac: parse_optional("mac_address", &pair.mac_address, parse_mac).map_err(in_list)?,
        };
        if pairs.contains(&pair) {
            return Err(in_list(InvalidField::new("address", pair.prefix, "each address once")));
        }
        pairs.push(pair);
    }
    Ok(pairs)
}

/// Returns the requested security groups. `None` means that an existing port keeps its groups and a new port
/// joins the default group.
pub(crate) fn groups(spec: &PortSpec, is_guarded: bool) -> Result<Option<&[String]>, InvalidField> {
    let Some(requested) = &spec.security_groups else { return Ok(None) };
    match requested.texts.len() {
        count @ 1.. if !is_guarded => Err(port_security_required("security_groups", count)),
        _ => validate_len("security_groups", &requested.texts, GROUPS_MAX).map(Some),
    }
}

fn port_security_required(field: &str, count: usize) -> InvalidField {
    let accepted = "none, as the port has no port security; port_security_enabled switches it on";
    InvalidField::new(field, format!("a list of {count}"), accepted)
}

/// Parses the requested fixed addresses.
pub(crate) fn address_requests(spec: &FixedIpSpecs) -> Result<Vec<AddressRequest<'_>>, InvalidField> {
    let mut requests: Vec<AddressRequest<'_>> = Vec::new();
    for (index, requested) in validate_len("fixed_ips", &spec.fixed_ips, ADDRESSES_MAX)?.iter().enumerate() {
        let in_list = |invalid: InvalidField| invalid.in_list("fixed_ips", index);
        let address = parse_optional("address", &requested.address, parse_address).map_err(in_list)?;
        if address.is_some() && requests.iter().any(|other| other.address == address) {
            return Err(in_list(InvalidField::new(
                "address",
                quoted(&requested.address),
                "each address once",
            )));
        }
        let subnet = Some(requested.subnet.as_str()).filter(|subnet| !subnet.is_empty());
        requests.push(AddressRequest { subnet, address });
    }
    Ok(requests)
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::{AllowedAddress, FixedIpSpec, Texts};

    use super::*;
    use crate::metadata::records::{BindingRecord, PlugRecord};

    fn default_port() -> PortRecord {
        new_port(Uuid::nil(), "0a:50:4e:00:00:07".parse().unwrap(), true)
    }

    fn error_message(spec: &PortSpec, current: PortRecord) -> String {
        port(spec, current).unwrap_err().to_string()
    }

    fn pair(address: &str, mac: &str) -> AllowedAddresses {
        let pair = AllowedAddress { address: address.to_owned(), mac_address: mac.to_owned() };
        AllowedAddresses { addresses: vec![pair] }
    }

    #[test]
    fn mac_must_be_unicast_and_is_fixed_while_attached() {
        let with = |mac: &str| PortSpec { mac_address: Some(mac.to_owned()), ..PortSpec::default() };
        assert_eq!(
            port(&with("52-54-00-12-34-56"), default_port()).unwrap().mac.to_string(),
            "52:54:00:12:34:56"
        );
        for invalid in
            ["", "10.0.0.1", "ff:ff:ff:ff:ff:ff", "01:00:5e:00:00:01", "0a:50:4e:00:00:01", "000000000000"]
        {
            assert!(error_message(&with(invalid), default_port()).starts_with("mac_address: "), "{invalid}");
        }
        let plug = PlugRecord::Tap { device: None, user: 0 };
        let binding = BindingRecord { machine: "host-1".to_owned(), plug };
        let attached = PortRecord { binding: Some(binding), ..default_port() };
        assert_eq!(port(&with("0a504e000007"), attached.clone()).unwrap(), attached);
        assert!(error_message(&with("52:54:00:12:34:56"), attached).ends_with("while the port is attached"));
    }

    #[test]
    fn pairs_and_groups_require_port_security() {
        let spec = PortSpec { allowed_addresses: Some(pair("10.0.0.9", "")), ..PortSpec::default() };
        let paired = port(&spec, default_port()).unwrap();
        assert_eq!(paired.pairs, [PairRecord { prefix: "10.0.0.9/32".parse().unwrap(), mac: None }]);
        let off = PortSpec { port_security_enabled: Some(false), ..PortSpec::default() };
        assert!(port(&off, paired).unwrap().pairs.is_empty());
        let both = PortSpec { port_security_enabled: Some(false), ..spec };
        assert!(error_message(&both, default_port()).starts_with("allowed_addresses: a list of 1"));
        let with_groups = Texts { texts: vec!["web".to_owned()] };
        let with_groups = PortSpec { security_groups: Some(with_groups), ..PortSpec::default() };
        assert!(groups(&with_groups, false).is_err());
        assert_eq!(groups(&with_groups, true).unwrap(), Some(&["web".to_owned()][..]));
        assert_eq!(groups(&off, false).unwrap(), None);
    }

    #[test]
    fn system_device_owner_is_rejected() {
        let with_owner =
            |owner: &str| PortSpec { device_owner: Some(owner.to_owned()), ..PortSpec::default() };
        assert!(error_message(&with_owner(owners::INTERFACE), default_port()).starts_with("device_owner: "));
        assert_eq!(port(&with_owner("compute:nova"), default_port()).unwrap().device_owner, "compute:nova");
    }

    #[test]
    fn errors_name_the_field_and_index() {
        let with = |pair| PortSpec { allowed_addresses: Some(pair), ..PortSpec::default() };
        assert!(
            error_message(&with(pair("web", "")), default_port())
                .starts_with("allowed_addresses[0].address: \"web\"")
        );
        assert!(
            error_message(&with(pair("::1", "x")), default_port())
                .starts_with("allowed_addresses[0].mac_address: ")
        );
        let dns = PortSpec { dns_name: Some("web.shop".to_owned()), ..PortSpec::default() };
        assert!(error_message(&dns, default_port()).starts_with("dns_name: "));
        let fixed_ip = |address: &str| FixedIpSpec { address: address.to_owned(), ..FixedIpSpec::default() };
        let duplicates =
            FixedIpSpecs { fixed_ips: vec![fixed_ip("10.0.0.5"), fixed_ip(""), fixed_ip("10.0.0.5")] };
        assert!(address_requests(&duplicates).unwrap_err().to_string().starts_with("fixed_ips[2].address: "));
    }
}
