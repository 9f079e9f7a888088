//! Validates requests from every API and converts them to records. Pure.
//!
//! Each function takes the existing record, or `None` when creating one. Fields that the request omits keep
//! their value or get the default. [`crate::editor`] fills in server-assigned fields (IDs, ownership,
//! timestamps) and resolves references to other resources.

mod address_group;
mod binding;
mod forward;
mod group;
mod lan;
mod limits;
mod network;
mod notes;
mod port;
mod router;
mod rule;
mod subnet;

use std::{fmt, net::IpAddr};

use ipnet::IpNet;
pub(crate) use photon_records::validation::{InvalidField, quoted, validate_len};
use photon_records::validation::{TEXT_BYTES_MAX, in_range, updated_name, updated_text};
use prismnet_proto::v1::Routes;
use uuid::Uuid;

pub(crate) use self::{
    address_group::address_group,
    binding::binding,
    forward::forwards,
    group::group,
    lan::{check_lan_port, lan_interfaces},
    limits::{LimitKind, limits},
    network::{IPV6_MTU_MIN, fitting_mtu, mtu_supports, network},
    port::{ADDRESSES_MAX, AddressRequest, GROUPS_MAX, address_requests, groups, new_port, port},
    router::{ensure_same_address, floating_ip, router},
    rule::{RemoteRef, parse_remote, rule},
    subnet::subnet,
};
use crate::metadata::records::RouteRecord;

/// The length limits of DNS names (RFC 1035 §2.3.4).
const DOMAIN_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// Identifies a resource in an error message: by its quoted name, or by its ID if it has no name.
pub(crate) fn name_or_id(name: &str, id: Uuid) -> String {
    if name.is_empty() { id.to_string() } else { quoted(name) }
}

/// Parses a unicast IP address.
pub(crate) fn parse_address(field: &str, text: &str) -> Result<IpAddr, InvalidField> {
    let is_unicast = |address: &IpAddr| match address {
        IpAddr::V4(address) => {
            !address.is_unspecified() && !address.is_multicast() && !address.is_broadcast()
        }
        IpAddr::V6(address) => !address.is_unspecified() && !address.is_multicast(),
    };
    let address = text.parse().ok().map(|address: IpAddr| address.to_canonical()).filter(is_unicast);
    address.ok_or_else(|| InvalidField::new(field, quoted(text), "a unicast IP address, such as 10.0.0.5"))
}

/// Like [`parse_address`], but returns `None` for an empty string.
pub(crate) fn parse_optional_address(field: &str, text: &str) -> Result<Option<IpAddr>, InvalidField> {
    parse_optional(field, text, parse_address)
}

/// Applies `parse`, or returns `None` for an empty string.
fn parse_optional<T>(
    field: &str,
    text: &str,
    parse: impl Fn(&str, &str) -> Result<T, InvalidField>,
) -> Result<Option<T>, InvalidField> {
    if text.is_empty() { Ok(None) } else { parse(field, text).map(Some) }
}

/// Parses a CIDR prefix or a single address. Host bits are cleared.
pub(crate) fn parse_prefix(field: &str, text: &str) -> Result<IpNet, InvalidField> {
    let parsed = match text.parse::<IpAddr>() {
        Ok(address) => Some(IpNet::from(address)),
        Err(_no_address) => text.parse::<IpNet>().ok().map(|prefix| prefix.trunc()),
    };
    // Reject IPv4-mapped IPv6 addresses: packets carry the plain IPv4 form.
    let parsed = parsed.filter(|prefix| prefix.network() == prefix.network().to_canonical());
    let accepted = "an address or a network, such as 10.0.0.5 or 10.0.0.0/24";
    parsed.ok_or_else(|| InvalidField::new(field, quoted(text), accepted))
}

/// Validates and lowercases a DNS label, or a whole domain name if `allow_dots` is set.
fn validate_dns_name(field: &str, requested: &str, allow_dots: bool) -> Result<String, InvalidField> {
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let trimmed = if allow_dots { requested.strip_suffix('.').unwrap_or(requested) } else { requested };
    let is_valid = match allow_dots {
        true => trimmed.len() <= DOMAIN_BYTES_MAX && trimmed.split('.').all(is_label),
        false => is_label(trimmed),
    };
    if is_valid || requested.is_empty() {
        return Ok(requested.to_ascii_lowercase());
    }
    let example = if allow_dots { "shop.example.org" } else { "web-1" };
    let accepted = format!("letters, digits and hyphens, such as {example}");
    Err(InvalidField::new(field, quoted(requested), accepted))
}

/// Rejects a change to an immutable field. Repeating the current value is allowed.
fn ensure_unchanged<T: PartialEq + fmt::Debug>(
    field: &str,
    requested: Option<T>,
    current: T,
) -> Result<(), InvalidField> {
    match requested {
        Some(requested) if requested != current => {
            let accepted = format!("{current:?}, with which it was created");
            Err(InvalidField::new(field, format!("{requested:?}"), accepted))
        }
        _ => Ok(()),
    }
}

/// Parses static routes and rejects duplicate destinations. Only a router's `routes` may repeat a
/// destination, with a different next hop.
fn parse_routes(field: &str, requested: &Routes, max_len: usize) -> Result<Vec<RouteRecord>, InvalidField> {
    let mut routes: Vec<RouteRecord> = Vec::new();
    for (index, route) in validate_len(field, &requested.routes, max_len)?.iter().enumerate() {
        let in_list = |invalid: InvalidField| invalid.in_list(field, index);
        let destination = parse_prefix("destination", &route.destination).map_err(in_list)?;
        let next_hop = parse_address("next_hop", &route.next_hop).map_err(in_list)?;
        if next_hop.is_ipv4() != destination.addr().is_ipv4() {
            let accepted = "an address of the same family as the destination";
            return Err(in_list(InvalidField::new("next_hop", next_hop, accepted)));
        }
        let is_duplicate = routes.iter().any(|other| {
            other.destination == destination && (other.next_hop == next_hop || field != "routes")
        });
        if is_duplicate {
            return Err(in_list(InvalidField::new("destination", destination, "each destination once")));
        }
        routes.push(RouteRecord { destination, next_hop });
    }
    Ok(routes)
}

#[cfg(test)]
mod tests;
