//! Parses and displays addresses, networks and routes.
//!
//! In an update, a list replaces the existing one. An empty string parses to a default value that [`list`]
//! drops, so passing only an empty string clears the list.

use std::net::IpAddr;

pub(crate) use photon_client::syntax::network::{address, cidr, gateway, range, route};
use prismnet_proto::v1::{AllowedAddress, Route, Routes, Texts};
use serde::Serialize;

use super::addresses;

/// Validates a CIDR or a single IP address.
pub(super) fn prefix(text: &str) -> Result<String, &'static str> {
    let is_prefix = text.parse::<IpAddr>().is_ok() || addresses::network(text).is_some();
    let expected = "expected an address or a network, such as 192.0.2.7 or 192.0.2.0/24";
    is_prefix.then(|| text.to_owned()).ok_or(expected)
}

/// Parses an allowed address pair written as `ADDRESS[=MAC]`. An empty string yields the default value.
pub(super) fn allowed_address(text: &str) -> Result<AllowedAddress, &'static str> {
    if text.is_empty() {
        return Ok(AllowedAddress::default());
    }
    let (address, mac_address) = text.split_once('=').unwrap_or((text, ""));
    Ok(AllowedAddress { address: prefix(address)?, mac_address: mac_address.to_owned() })
}

/// Converts the values of a repeatable flag to an API list, dropping default values. Returns `None`, which
/// leaves the list unchanged, if the flag was not given.
pub(super) fn list<T: Default + PartialEq>(values: Vec<T>) -> Option<Vec<T>> {
    let is_set = |value: &T| *value != T::default();
    (!values.is_empty()).then(|| values.into_iter().filter(is_set).collect())
}

/// Like [`list`], wrapped in a `Texts` message.
pub(super) fn texts(values: Vec<String>) -> Option<Texts> {
    list(values).map(|texts| Texts { texts })
}

/// Like [`list`], wrapped in a `Routes` message.
pub(super) fn routes(values: Vec<Route>) -> Option<Routes> {
    list(values).map(|routes| Routes { routes })
}

/// Output row for a route, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct RouteRow {
    destination: String,
    next_hop: String,
}

impl From<Route> for RouteRow {
    fn from(Route { destination, next_hop }: Route) -> Self {
        Self { destination, next_hop }
    }
}

/// Formats routes in command-line syntax.
pub(super) fn format_routes(routes: &[RouteRow]) -> String {
    let entries = routes.iter().map(|RouteRow { destination, next_hop }| format!("{destination}={next_hop}"));
    entries.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_requires_cidr_and_next_hop() {
        let parsed_route = route("10.9.0.0/16=10.0.0.9").unwrap();
        assert_eq!(format_routes(&[parsed_route.into()]), "10.9.0.0/16=10.0.0.9");
        assert!(route("fd00:9::/64=fd00:1::9").is_ok());
        for invalid in
            ["10.9.0.0/16", "10.9.0.1/16=10.0.0.9", "10.9.0.0/16=web", "=10.0.0.9", "10.0.0.9=10.9.0.0/16"]
        {
            assert!(route(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn cidr_prefix_and_gateway_are_validated() {
        assert!(cidr("10.0.0.0/24").is_ok() && cidr("fd00:1::/64").is_ok());
        for invalid in ["", "10.0.0.0", "10.0.0.1/24", "10.0.0.0/33", "shop"] {
            assert!(cidr(invalid).is_err(), "{invalid}");
        }
        assert!(prefix("192.0.2.7").is_ok() && prefix("192.0.2.0/24").is_ok() && prefix("office").is_err());
        assert_eq!((gateway("none"), gateway("10.0.0.1")), (Ok(String::new()), Ok("10.0.0.1".to_owned())));
        assert!(gateway("nobody").unwrap_err().ends_with("or none"));
    }

    #[test]
    fn allowed_address_takes_optional_mac() {
        let pair = allowed_address("10.0.0.100=00:00:5e:00:01:07").unwrap();
        assert_eq!((pair.address.as_str(), pair.mac_address.as_str()), ("10.0.0.100", "00:00:5e:00:01:07"));
        assert_eq!(allowed_address("10.0.0.96/28").unwrap().mac_address, "");
        assert!(allowed_address("web").is_err());
    }

    #[test]
    fn empty_string_clears_list() {
        assert_eq!(list(Vec::<String>::new()), None);
        assert_eq!(list(vec![route("").unwrap()]), Some(Vec::new()));
        let ranges = list(vec![range("10.0.0.10-10.0.0.20").unwrap()]).unwrap();
        assert_eq!((ranges[0].first.as_str(), ranges[0].last.as_str()), ("10.0.0.10", "10.0.0.20"));
    }
}
