//! Ports, as people ask for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use prismnet_fabric::Mac;
use prismnet_proto::v1::{AllowedAddresses, FixedIpSpecs, PortSpec};
use uuid::Uuid;

use super::{Invalid, address, at_most, dns, name, notes::notes, optional, prefix, quoted, text};
use crate::metadata::{
    owners,
    records::{Notes, PairRecord, PortRecord, Stamp},
};

pub(crate) const ADDRESSES_MAX: usize = 16;
/// Most security groups that a port is in.
pub(crate) const GROUPS_MAX: usize = 50;
const PAIRS_MAX: usize = 100;

/// An address that is wanted for a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AddressRequest<'a> {
    /// By name or id; `None`: the one that has the address, or any.
    pub(crate) subnet: Option<&'a str>,
    /// `None`: one that is free.
    pub(crate) address: Option<IpAddr>,
}

/// A port of which nobody has said anything yet.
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
        bandwidth_mbps: None,
        dns_name: String::new(),
        stamp: Stamp::default(),
        notes: Notes::default(),
    }
}

/// A port. Its own addresses and its security groups have to be looked up.
pub(crate) fn port(spec: &PortSpec, before: PortRecord) -> Result<PortRecord, Invalid> {
    let is_guarded = spec.port_security_enabled.unwrap_or(before.is_guarded);
    let owner = text("device_owner", spec.device_owner.as_deref(), before.device_owner.clone())?;
    if owner != before.device_owner && owners::ALL.contains(&owner.as_str()) {
        let accepted = "anything else: routers and floating IPs make such ports for themselves";
        return Err(Invalid::new("device_owner", quoted(&owner), accepted));
    }
    Ok(PortRecord {
        name: name(spec.name.as_deref(), before.name)?,
        description: text("description", spec.description.as_deref(), before.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(before.is_enabled),
        mac: mac(spec.mac_address.as_deref(), before.mac, before.binding.is_some())?,
        is_guarded,
        pairs: match &spec.allowed_addresses {
            Some(wanted) => pairs(wanted, is_guarded)?,
            None if is_guarded => before.pairs,
            None => Vec::new(),
        },
        device_id: text("device_id", spec.device_id.as_deref(), before.device_id)?,
        device_owner: owner,
        bandwidth_mbps: spec.bandwidth_mbps.or(before.bandwidth_mbps).filter(|limit| *limit > 0),
        dns_name: match &spec.dns_name {
            Some(wanted) => dns("dns_name", wanted, false)?,
            None => before.dns_name,
        },
        notes: notes(spec.notes.as_ref(), before.notes)?,
        ..before
    })
}

fn mac(wanted: Option<&str>, before: Mac, is_plugged: bool) -> Result<Mac, Invalid> {
    let Some(text) = wanted else { return Ok(before) };
    let wanted =
        text.parse::<Mac>().map_err(|none| Invalid::new("mac_address", quoted(text), none.to_string()))?;
    if wanted != before && is_plugged {
        return Err(Invalid::new(
            "mac_address",
            wanted,
            format!("{before}, for as long as the port is plugged in"),
        ));
    }
    if wanted.is_group() || wanted == Mac([0; 6]) || wanted == Mac::NETWORK {
        let accepted = "the MAC address of one interface, other than the network's own";
        return Err(Invalid::new("mac_address", wanted, accepted));
    }
    Ok(wanted)
}

fn pairs(wanted: &AllowedAddresses, is_guarded: bool) -> Result<Vec<PairRecord>, Invalid> {
    if !is_guarded && !wanted.addresses.is_empty() {
        return Err(without_guard("allowed_addresses", wanted.addresses.len()));
    }
    let mut pairs = Vec::new();
    for (index, pair) in at_most("allowed_addresses", &wanted.addresses, PAIRS_MAX)?.iter().enumerate() {
        let within = |invalid: Invalid| invalid.within("allowed_addresses", index);
        let other = |field: &str, text: &str| {
            let found = text.parse::<Mac>();
            found.map_err(|none| Invalid::new(field, quoted(text), none.to_string()))
        };
        let pair = PairRecord {
            prefix: prefix("address", &pair.address).map_err(within)?,
            mac: optional("mac_address", &pair.mac_address, other).map_err(within)?,
        };
        if pairs.contains(&pair) {
            return Err(within(Invalid::new("address", pair.prefix, "each address once")));
        }
        pairs.push(pair);
    }
    Ok(pairs)
}

/// The security groups that are named; `None`: the port stays in those in which it is, or comes into the usual one.
pub(crate) fn groups(spec: &PortSpec, is_guarded: bool) -> Result<Option<&[String]>, Invalid> {
    let Some(wanted) = &spec.security_groups else { return Ok(None) };
    match wanted.texts.len() {
        count @ 1.. if !is_guarded => Err(without_guard("security_groups", count)),
        _ => at_most("security_groups", &wanted.texts, GROUPS_MAX).map(Some),
    }
}

fn without_guard(field: &str, count: usize) -> Invalid {
    let accepted = "none, as the port has no port security; port_security_enabled switches it on";
    Invalid::new(field, format!("a list of {count}"), accepted)
}

/// The addresses that are wanted.
pub(crate) fn wishes(spec: &FixedIpSpecs) -> Result<Vec<AddressRequest<'_>>, Invalid> {
    let mut wishes: Vec<AddressRequest<'_>> = Vec::new();
    for (index, wanted) in at_most("fixed_ips", &spec.fixed_ips, ADDRESSES_MAX)?.iter().enumerate() {
        let within = |invalid: Invalid| invalid.within("fixed_ips", index);
        let address = optional("address", &wanted.address, address).map_err(within)?;
        if address.is_some() && wishes.iter().any(|other| other.address == address) {
            return Err(within(Invalid::new("address", quoted(&wanted.address), "each address once")));
        }
        let subnet = Some(wanted.subnet.as_str()).filter(|named| !named.is_empty());
        wishes.push(AddressRequest { subnet, address });
    }
    Ok(wishes)
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::{AllowedAddress, FixedIpSpec, Texts};

    use super::*;
    use crate::metadata::records::{BindingRecord, PlugRecord};

    fn before() -> PortRecord {
        new_port(Uuid::nil(), "0a:50:4e:00:00:07".parse().unwrap(), true)
    }

    fn refusal(spec: &PortSpec, before: PortRecord) -> String {
        port(spec, before).unwrap_err().to_string()
    }

    fn pair(address: &str, mac: &str) -> AllowedAddresses {
        let pair = AllowedAddress { address: address.to_owned(), mac_address: mac.to_owned() };
        AllowedAddresses { addresses: vec![pair] }
    }

    #[test]
    fn mac_address_is_that_of_one_interface() {
        let with = |mac: &str| PortSpec { mac_address: Some(mac.to_owned()), ..PortSpec::default() };
        assert_eq!(port(&with("52-54-00-12-34-56"), before()).unwrap().mac.to_string(), "52:54:00:12:34:56");
        for wrong in
            ["", "10.0.0.1", "ff:ff:ff:ff:ff:ff", "01:00:5e:00:00:01", "0a:50:4e:00:00:01", "000000000000"]
        {
            assert!(refusal(&with(wrong), before()).starts_with("mac_address: "), "{wrong}");
        }
        let plug = PlugRecord::Tap { device: None, user: 0 };
        let binding = BindingRecord { machine: "host-1".to_owned(), plug };
        let plugged = PortRecord { binding: Some(binding), ..before() };
        assert_eq!(port(&with("0a504e000007"), plugged.clone()).unwrap(), plugged);
        assert!(
            refusal(&with("52:54:00:12:34:56"), plugged).ends_with("for as long as the port is plugged in")
        );
    }

    #[test]
    fn port_without_port_security_has_nothing_of_it() {
        let spec = PortSpec { allowed_addresses: Some(pair("10.0.0.9", "")), ..PortSpec::default() };
        let paired = port(&spec, before()).unwrap();
        assert_eq!(paired.pairs, [PairRecord { prefix: "10.0.0.9/32".parse().unwrap(), mac: None }]);
        let off = PortSpec { port_security_enabled: Some(false), ..PortSpec::default() };
        assert!(port(&off, paired).unwrap().pairs.is_empty());
        let both = PortSpec { port_security_enabled: Some(false), ..spec };
        assert!(refusal(&both, before()).starts_with("allowed_addresses: a list of 1"));
        let named = Texts { texts: vec!["web".to_owned()] };
        let named = PortSpec { security_groups: Some(named), ..PortSpec::default() };
        assert!(groups(&named, false).is_err());
        assert_eq!(groups(&named, true).unwrap(), Some(&["web".to_owned()][..]));
        assert_eq!(groups(&off, false).unwrap(), None);
    }

    #[test]
    fn nobody_makes_a_port_of_a_router_by_hand() {
        let owned = |owner: &str| PortSpec { device_owner: Some(owner.to_owned()), ..PortSpec::default() };
        assert!(refusal(&owned(owners::INTERFACE), before()).starts_with("device_owner: "));
        assert_eq!(port(&owned("compute:nova"), before()).unwrap().device_owner, "compute:nova");
    }

    #[test]
    fn wrong_values_are_told_with_their_place() {
        let with = |pair| PortSpec { allowed_addresses: Some(pair), ..PortSpec::default() };
        assert!(
            refusal(&with(pair("web", "")), before()).starts_with("allowed_addresses[0].address: \"web\"")
        );
        assert!(refusal(&with(pair("::1", "x")), before()).starts_with("allowed_addresses[0].mac_address: "));
        let dns = PortSpec { dns_name: Some("web.shop".to_owned()), ..PortSpec::default() };
        assert!(refusal(&dns, before()).starts_with("dns_name: "));
        let wish = |address: &str| FixedIpSpec { address: address.to_owned(), ..FixedIpSpec::default() };
        let twice = FixedIpSpecs { fixed_ips: vec![wish("10.0.0.5"), wish(""), wish("10.0.0.5")] };
        assert!(wishes(&twice).unwrap_err().to_string().starts_with("fixed_ips[2].address: "));
    }
}
