//! Validates requests from every API and converts them to records. Pure.
//!
//! Each function takes the record that there is, or none for a new one; what is not asked for stays as it is, or gets its default. What is
//! not people's to say (ids, whose something is, when it was changed), and what is named and so has to be looked up, is filled in by
//! [`crate::editor`].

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
    limits::{Limited, limits},
    network::{MTU_OF_IPV6, carries, fitting_mtu, network},
    port::{ADDRESSES_MAX, AddressRequest, GROUPS_MAX, groups, new_port, port, wishes},
    router::{ensure_same_address, floating_ip, router},
    rule::{Named, remote, rule},
    subnet::subnet,
};
use crate::metadata::records::RouteRecord;

const TEXT_BYTES_MAX: usize = 255;
/// What a name in DNS may have (RFC 1035 §2.3.4).
const DOMAIN_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A value that is never accepted.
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

    /// The same value, where it has another name.
    pub(crate) fn called(self, field: &str) -> Self {
        Self { field: field.to_owned(), ..self }
    }

    /// The value was in one of several things of the same request.
    pub(crate) fn within(self, list: &str, index: usize) -> Self {
        Self { field: format!("{list}[{index}].{}", self.field), ..self }
    }
}

/// A text as an error shows it: a long one by its length.
pub(crate) fn quoted(text: &str) -> String {
    if text.len() > TEXT_BYTES_MAX { format!("a text of {} bytes", text.len()) } else { format!("{text:?}") }
}

/// Something as an error names it: by its id, if it has no name.
pub(crate) fn called(name: &str, id: Uuid) -> String {
    if name.is_empty() { id.to_string() } else { quoted(name) }
}

/// An address of one machine.
pub(crate) fn address(field: &str, text: &str) -> Result<IpAddr, Invalid> {
    let is_one = |address: &IpAddr| match address {
        IpAddr::V4(address) => {
            !address.is_unspecified() && !address.is_multicast() && !address.is_broadcast()
        }
        IpAddr::V6(address) => !address.is_unspecified() && !address.is_multicast(),
    };
    let address = text.parse().ok().map(|address: IpAddr| address.to_canonical()).filter(is_one);
    address.ok_or_else(|| Invalid::new(field, quoted(text), "the IP address of a node, such as 10.0.0.5"))
}

/// The same, if one is given.
pub(crate) fn given_address(field: &str, text: &str) -> Result<Option<IpAddr>, Invalid> {
    optional(field, text, address)
}

/// `None` for an empty text.
fn optional<T>(
    field: &str,
    text: &str,
    read: impl Fn(&str, &str) -> Result<T, Invalid>,
) -> Result<Option<T>, Invalid> {
    if text.is_empty() { Ok(None) } else { read(field, text).map(Some) }
}

/// A network, or a single address. What is behind the first bits does not count.
pub(crate) fn prefix(field: &str, text: &str) -> Result<IpNet, Invalid> {
    let read = match text.parse::<IpAddr>() {
        Ok(address) => Some(IpNet::from(address)),
        Err(_no_address) => text.parse::<IpNet>().ok().map(|prefix| prefix.trunc()),
    };
    // Packets have these addresses without their clothes.
    let read = read.filter(|prefix| prefix.network() == prefix.network().to_canonical());
    let accepted = "an address or a network, such as 10.0.0.5 or 10.0.0.0/24";
    read.ok_or_else(|| Invalid::new(field, quoted(text), accepted))
}

/// What requests may name something by. One that reads as an id would never be found.
fn name(wanted: Option<&str>, before: String) -> Result<String, Invalid> {
    match wanted {
        Some(wanted) if Uuid::try_parse(wanted).is_ok() => {
            Err(Invalid::new("name", quoted(wanted), "a name that does not look like an id"))
        }
        _ => text("name", wanted, before),
    }
}

fn text(field: &str, wanted: Option<&str>, before: String) -> Result<String, Invalid> {
    let Some(wanted) = wanted else { return Ok(before) };
    if wanted.len() > TEXT_BYTES_MAX || wanted.contains(char::is_control) {
        let accepted = format!("at most {TEXT_BYTES_MAX} bytes, without control characters");
        return Err(Invalid::new(field, quoted(wanted), accepted));
    }
    Ok(wanted.to_owned())
}

/// One part of a name in DNS, or several between dots if it may have them. Capitals mean the same as small letters.
fn dns(field: &str, wanted: &str, may_have_dots: bool) -> Result<String, Invalid> {
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let whole = if may_have_dots { wanted.strip_suffix('.').unwrap_or(wanted) } else { wanted };
    let is_known = match may_have_dots {
        true => whole.len() <= DOMAIN_BYTES_MAX && whole.split('.').all(is_label),
        false => is_label(whole),
    };
    if is_known || wanted.is_empty() {
        return Ok(wanted.to_ascii_lowercase());
    }
    let example = if may_have_dots { "shop.example.org" } else { "web-1" };
    let accepted = format!("letters, digits and hyphens, such as {example}");
    Err(Invalid::new(field, quoted(wanted), accepted))
}

fn in_range<T: PartialOrd + Copy + fmt::Display>(
    field: &str,
    found: T,
    accepted: RangeInclusive<T>,
) -> Result<T, Invalid> {
    match accepted.contains(&found) {
        true => Ok(found),
        false => Err(Invalid::new(field, found, format!("{} to {}", accepted.start(), accepted.end()))),
    }
}

/// A list that is not longer than this.
pub(crate) fn at_most<'a, T>(field: &str, found: &'a [T], most: usize) -> Result<&'a [T], Invalid> {
    if found.len() <= most {
        return Ok(found);
    }
    Err(Invalid::new(field, format!("a list of {}", found.len()), format!("at most {most}")))
}

/// What cannot be changed may be told again as it is.
fn fixed<T: PartialEq + fmt::Debug>(field: &str, wanted: Option<T>, now: T) -> Result<(), Invalid> {
    match wanted {
        Some(wanted) if wanted != now => {
            let accepted = format!("{now:?}, with which it was created");
            Err(Invalid::new(field, format!("{wanted:?}"), accepted))
        }
        _ => Ok(()),
    }
}

/// Where packets to other networks go; each network once.
fn routes(field: &str, wanted: &Routes, most: usize) -> Result<Vec<RouteRecord>, Invalid> {
    let mut routes: Vec<RouteRecord> = Vec::new();
    for (index, route) in at_most(field, &wanted.routes, most)?.iter().enumerate() {
        let within = |invalid: Invalid| invalid.within(field, index);
        let destination = prefix("destination", &route.destination).map_err(within)?;
        let next_hop = address("next_hop", &route.next_hop).map_err(within)?;
        if next_hop.is_ipv4() != destination.addr().is_ipv4() {
            let accepted = "an address of the same family as the destination";
            return Err(within(Invalid::new("next_hop", next_hop, accepted)));
        }
        if routes.iter().any(|other| {
            other.destination == destination && (other.next_hop == next_hop || field != "routes")
        }) {
            return Err(within(Invalid::new("destination", destination, "each destination once")));
        }
        routes.push(RouteRecord { destination, next_hop });
    }
    Ok(routes)
}

#[cfg(test)]
mod tests;
