//! Addresses, networks and routes. An empty string gives the default value, which clears a setting.

use std::net::IpAddr;

use prismnet_proto::v1::{AddressRange, Route};

use super::addresses::{self, Range};

/// Validates a CIDR, such as 10.0.0.0/24.
pub fn cidr(text: &str) -> Result<String, String> {
    if addresses::network(text).is_some() {
        return Ok(text.to_owned());
    }
    Err(match addresses::containing_network(text) {
        Some(network) => format!("the CIDR has host bits set; the network is {network}"),
        None => "expected a network, such as 10.0.0.0/24 or fd00:1::/64".to_owned(),
    })
}

/// Parses a gateway address. `none` yields an empty string.
pub fn gateway(text: &str) -> Result<String, &'static str> {
    match text {
        "none" | "" => Ok(String::new()),
        _ => address(text).map_err(|_expected| "expected an address, such as 10.0.0.1, or none"),
    }
}

/// Validates an IP address. An empty string is accepted too.
pub fn address(text: &str) -> Result<String, &'static str> {
    let is_address = text.is_empty() || text.parse::<IpAddr>().is_ok();
    is_address.then(|| text.to_owned()).ok_or("expected an address, such as 10.0.0.5 or fd00:1::5")
}

/// Parses an allocation range. An empty string yields the default value.
pub fn range(text: &str) -> Result<AddressRange, &'static str> {
    if text.is_empty() {
        return Ok(AddressRange::default());
    }
    let Range(first, last) = addresses::range(text)?;
    Ok(AddressRange { first: first.to_string(), last: last.to_string() })
}

/// Parses a route written as `CIDR=NEXT_HOP`. An empty string yields the default value.
pub fn route(text: &str) -> Result<Route, &'static str> {
    if text.is_empty() {
        return Ok(Route::default());
    }
    let parts = text.split_once('=').filter(|(destination, next_hop)| {
        addresses::network(destination).is_some() && next_hop.parse::<IpAddr>().is_ok()
    });
    let route = parts.map(|(destination, next_hop)| Route {
        destination: destination.to_owned(),
        next_hop: next_hop.to_owned(),
    });
    route.ok_or("expected a CIDR and a next hop, such as 10.9.0.0/16=10.0.0.9")
}

/// Returns the default subnet name, e.g. `shop-10.0.1.0`.
pub fn default_subnet_name(network: &str, cidr: &str) -> String {
    let first = cidr.split_once('/').map_or(cidr, |(first, _)| first);
    format!("{network}-{first}")
}
