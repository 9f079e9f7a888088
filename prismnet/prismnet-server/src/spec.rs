//! Validates requests from every API and converts them to records. Pure.
//!
//! Each function takes the existing record, or `None` when creating one. Fields that the request omits keep
//! their value or get the default. [`crate::editor`] fills in server-assigned fields (IDs, ownership,
//! timestamps) and resolves references to other resources.

mod address_group;
mod binding;
mod group;
mod limits;
mod network;
mod notes;
mod port;
mod router;
mod rule;
mod subnet;

use std::{fmt, net::IpAddr, ops::RangeInclusive};

use ipnet::IpNet;
use prismnet_proto::v1::Routes;
use uuid::Uuid;

pub(crate) use self::{
    address_group::address_group,
    binding::binding,
    group::group,
    limits::{LimitKind, limits},
    network::{IPV6_MTU_MIN, fitting_mtu, mtu_supports, network},
    port::{ADDRESSES_MAX, AddressRequest, GROUPS_MAX, address_requests, groups, new_port, port},
    router::{ensure_same_address, floating_ip, router},
    rule::{RemoteRef, parse_remote, rule},
    subnet::subnet,
};
use crate::metadata::records::RouteRecord;

const TEXT_BYTES_MAX: usize = 255;
/// The length limits of DNS names (RFC 1035 §2.3.4).
const DOMAIN_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// An invalid request field. Retrying with the same value cannot succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {found} is not accepted; accepted: {accepted}")]
pub(crate) struct Invalid {
    field: String,
    found: String,
    accepted: String,
}

impl Invalid {
    pub(crate) fn new(field: &str, found: impl fmt::Display, accepted: impl Into<String>) -> Self {
        Self { field: field.to_owned(), found: found.to_string(), accepted: accepted.into() }
    }

    /// Replaces the field name.
    pub(crate) fn with_field(self, field: &str) -> Self {
        Self { field: field.to_owned(), ..self }
    }

    /// Prefixes the field name with its position in a list of the request.
    pub(crate) fn at_index(self, list: &str, index: usize) -> Self {
        Self { field: format!("{list}[{index}].{}", self.field), ..self }
    }
}

/// Quotes a string for an error message. A long string is replaced by its length.
pub(crate) fn quoted(text: &str) -> String {
    if text.len() > TEXT_BYTES_MAX {
        format!("a string of {} bytes", text.len())
    } else {
        format!("{text:?}")
    }
}

/// Identifies a resource in an error message: by its quoted name, or by its ID if it has no name.
pub(crate) fn name_or_id(name: &str, id: Uuid) -> String {
    if name.is_empty() { id.to_string() } else { quoted(name) }
}

/// Parses a unicast IP address.
pub(crate) fn parse_address(field: &str, text: &str) -> Result<IpAddr, Invalid> {
    let is_unicast = |address: &IpAddr| match address {
        IpAddr::V4(address) => {
            !address.is_unspecified() && !address.is_multicast() && !address.is_broadcast()
        }
        IpAddr::V6(address) => !address.is_unspecified() && !address.is_multicast(),
    };
    let address = text.parse().ok().map(|address: IpAddr| address.to_canonical()).filter(is_unicast);
    address.ok_or_else(|| Invalid::new(field, quoted(text), "the IP address of a node, such as 10.0.0.5"))
}

/// Like [`parse_address`], but returns `None` for an empty string.
pub(crate) fn parse_optional_address(field: &str, text: &str) -> Result<Option<IpAddr>, Invalid> {
    parse_optional(field, text, parse_address)
}

/// Applies `parse`, or returns `None` for an empty string.
fn parse_optional<T>(
    field: &str,
    text: &str,
    parse: impl Fn(&str, &str) -> Result<T, Invalid>,
) -> Result<Option<T>, Invalid> {
    if text.is_empty() { Ok(None) } else { parse(field, text).map(Some) }
}

/// Parses a CIDR prefix or a single address. Host bits are cleared.
pub(crate) fn parse_prefix(field: &str, text: &str) -> Result<IpNet, Invalid> {
    let parsed = match text.parse::<IpAddr>() {
        Ok(address) => Some(IpNet::from(address)),
        Err(_no_address) => text.parse::<IpNet>().ok().map(|prefix| prefix.trunc()),
    };
    // Reject IPv4-mapped IPv6 addresses: packets carry the plain IPv4 form.
    let parsed = parsed.filter(|prefix| prefix.network() == prefix.network().to_canonical());
    let accepted = "an address or a network, such as 10.0.0.5 or 10.0.0.0/24";
    parsed.ok_or_else(|| Invalid::new(field, quoted(text), accepted))
}

/// Validates a resource name. A name that parses as a UUID is rejected, because lookups would treat it as an
/// ID.
fn validate_name(requested: Option<&str>, current: String) -> Result<String, Invalid> {
    match requested {
        Some(requested) if Uuid::try_parse(requested).is_ok() => {
            Err(Invalid::new("name", quoted(requested), "a name that does not look like an id"))
        }
        _ => validate_text("name", requested, current),
    }
}

fn validate_text(field: &str, requested: Option<&str>, current: String) -> Result<String, Invalid> {
    let Some(requested) = requested else { return Ok(current) };
    if requested.len() > TEXT_BYTES_MAX || requested.contains(char::is_control) {
        let accepted = format!("at most {TEXT_BYTES_MAX} bytes, without control characters");
        return Err(Invalid::new(field, quoted(requested), accepted));
    }
    Ok(requested.to_owned())
}

/// Validates and lowercases a DNS label, or a whole domain name if `allow_dots` is set.
fn validate_dns_name(field: &str, requested: &str, allow_dots: bool) -> Result<String, Invalid> {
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
    Err(Invalid::new(field, quoted(requested), accepted))
}

fn in_range<T: PartialOrd + Copy + fmt::Display>(
    field: &str,
    value: T,
    accepted: RangeInclusive<T>,
) -> Result<T, Invalid> {
    match accepted.contains(&value) {
        true => Ok(value),
        false => Err(Invalid::new(field, value, format!("{} to {}", accepted.start(), accepted.end()))),
    }
}

/// Returns the list if it has at most `max_len` items.
pub(crate) fn ensure_max_len<'a, T>(field: &str, items: &'a [T], max_len: usize) -> Result<&'a [T], Invalid> {
    if items.len() <= max_len {
        return Ok(items);
    }
    Err(Invalid::new(field, format!("a list of {}", items.len()), format!("at most {max_len}")))
}

/// Rejects a change to an immutable field. Repeating the current value is allowed.
fn ensure_unchanged<T: PartialEq + fmt::Debug>(
    field: &str,
    requested: Option<T>,
    current: T,
) -> Result<(), Invalid> {
    match requested {
        Some(requested) if requested != current => {
            let accepted = format!("{current:?}, with which it was created");
            Err(Invalid::new(field, format!("{requested:?}"), accepted))
        }
        _ => Ok(()),
    }
}

/// Parses static routes and rejects duplicate destinations. Only a router's `routes` may repeat a
/// destination, with a different next hop.
fn parse_routes(field: &str, requested: &Routes, max_len: usize) -> Result<Vec<RouteRecord>, Invalid> {
    let mut routes: Vec<RouteRecord> = Vec::new();
    for (index, route) in ensure_max_len(field, &requested.routes, max_len)?.iter().enumerate() {
        let at_index = |invalid: Invalid| invalid.at_index(field, index);
        let destination = parse_prefix("destination", &route.destination).map_err(at_index)?;
        let next_hop = parse_address("next_hop", &route.next_hop).map_err(at_index)?;
        if next_hop.is_ipv4() != destination.addr().is_ipv4() {
            let accepted = "an address of the same family as the destination";
            return Err(at_index(Invalid::new("next_hop", next_hop, accepted)));
        }
        let is_duplicate = routes.iter().any(|other| {
            other.destination == destination && (other.next_hop == next_hop || field != "routes")
        });
        if is_duplicate {
            return Err(at_index(Invalid::new("destination", destination, "each destination once")));
        }
        routes.push(RouteRecord { destination, next_hop });
    }
    Ok(routes)
}

#[cfg(test)]
mod tests;
