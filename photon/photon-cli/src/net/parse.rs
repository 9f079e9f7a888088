//! Parses and displays addresses, networks and routes.
//!
//! In an update, a list replaces the one that there is. An empty text stands for nothing, so that alone it takes all away ([`list`]).

use std::net::IpAddr;

use prismnet_proto::v1::{AddressRange, AllowedAddress, Route, Routes, Texts};
use serde::Serialize;

use super::addresses::{self, Range};

/// A network, such as 10.0.0.0/24.
///
/// # Errors
/// When it is none.
pub(super) fn cidr(text: &str) -> Result<String, String> {
    if addresses::network(text).is_some() {
        return Ok(text.to_owned());
    }
    Err(match addresses::network_around(text) {
        Some(network) => format!("expected a network by its first address, which is {network}"),
        None => "expected a network, such as 10.0.0.0/24 or fd00:1::/64".to_owned(),
    })
}

/// A network, or a single address.
///
/// # Errors
/// When it is neither.
pub(super) fn prefix(text: &str) -> Result<String, &'static str> {
    let is_prefix = text.parse::<IpAddr>().is_ok() || addresses::network(text).is_some();
    let expected = "expected an address or a network, such as 192.0.2.7 or 192.0.2.0/24";
    is_prefix.then(|| text.to_owned()).ok_or(expected)
}

/// A gateway's address. It is empty for `none`.
///
/// # Errors
/// When it is no address.
pub(super) fn gateway(text: &str) -> Result<String, &'static str> {
    match text {
        "none" | "" => Ok(String::new()),
        _ => address(text).map_err(|_expected| "expected an address, such as 10.0.0.1, or none"),
    }
}

/// An address, or nothing.
///
/// # Errors
/// When it is something else.
pub(super) fn address(text: &str) -> Result<String, &'static str> {
    let is_address = text.is_empty() || text.parse::<IpAddr>().is_ok();
    is_address.then(|| text.to_owned()).ok_or("expected an address, such as 10.0.0.5 or fd00:1::5")
}

/// Addresses that ports may get, or nothing.
///
/// # Errors
/// When they are none.
pub(super) fn range(text: &str) -> Result<AddressRange, &'static str> {
    if text.is_empty() {
        return Ok(AddressRange::default());
    }
    let Range(first, last) = addresses::range(text)?;
    Ok(AddressRange { first: first.to_string(), last: last.to_string() })
}

/// Where packets to a network go, or nothing.
///
/// # Errors
/// When it is no route.
pub(super) fn route(text: &str) -> Result<Route, &'static str> {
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
    route.ok_or("expected a network and the address that forwards to it, such as 10.9.0.0/16=10.0.0.9")
}

/// What a port may send from besides, or nothing.
///
/// # Errors
/// When it is no address.
pub(super) fn allowed(text: &str) -> Result<AllowedAddress, &'static str> {
    if text.is_empty() {
        return Ok(AllowedAddress::default());
    }
    let (address, mac_address) = text.split_once('=').unwrap_or((text, ""));
    Ok(AllowedAddress { address: prefix(address)?, mac_address: mac_address.to_owned() })
}

/// What the API has for a list that was typed; `None`: it stays as it is.
pub(super) fn list<T: Default + PartialEq>(given: Vec<T>) -> Option<Vec<T>> {
    let is_something = |one: &T| *one != T::default();
    (!given.is_empty()).then(|| given.into_iter().filter(is_something).collect())
}

/// The same for texts.
pub(super) fn texts(given: Vec<String>) -> Option<Texts> {
    list(given).map(|texts| Texts { texts })
}

/// The same for routes.
pub(super) fn routes(given: Vec<Route>) -> Option<Routes> {
    list(given).map(|routes| Routes { routes })
}

/// A route, as the API has it.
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

/// Routes as they can be typed.
pub(super) fn shown(routes: &[RouteRow]) -> String {
    let shown = routes.iter().map(|RouteRow { destination, next_hop }| format!("{destination}={next_hop}"));
    shown.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_is_a_network_and_an_address() {
        let typed = route("10.9.0.0/16=10.0.0.9").unwrap();
        assert_eq!(shown(&[typed.into()]), "10.9.0.0/16=10.0.0.9");
        assert!(route("fd00:9::/64=fd00:1::9").is_ok());
        for wrong in
            ["10.9.0.0/16", "10.9.0.1/16=10.0.0.9", "10.9.0.0/16=web", "=10.0.0.9", "10.0.0.9=10.9.0.0/16"]
        {
            assert!(route(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn networks_begin_with_their_first_address() {
        assert!(cidr("10.0.0.0/24").is_ok() && cidr("fd00:1::/64").is_ok());
        for wrong in ["", "10.0.0.0", "10.0.0.1/24", "10.0.0.0/33", "shop"] {
            assert!(cidr(wrong).is_err(), "{wrong}");
        }
        assert!(prefix("192.0.2.7").is_ok() && prefix("192.0.2.0/24").is_ok() && prefix("office").is_err());
        assert_eq!((gateway("none"), gateway("10.0.0.1")), (Ok(String::new()), Ok("10.0.0.1".to_owned())));
        assert!(gateway("nobody").unwrap_err().ends_with("or none"));
    }

    #[test]
    fn port_may_share_an_address_under_another_mac_address() {
        let typed = allowed("10.0.0.100=00:00:5e:00:01:07").unwrap();
        assert_eq!((typed.address.as_str(), typed.mac_address.as_str()), ("10.0.0.100", "00:00:5e:00:01:07"));
        assert_eq!(allowed("10.0.0.96/28").unwrap().mac_address, "");
        assert!(allowed("web").is_err());
    }

    #[test]
    fn empty_text_takes_a_list_away() {
        assert_eq!(list(Vec::<String>::new()), None);
        assert_eq!(list(vec![route("").unwrap()]), Some(Vec::new()));
        let ranges = list(vec![range("10.0.0.10-10.0.0.20").unwrap()]).unwrap();
        assert_eq!((ranges[0].first.as_str(), ranges[0].last.as_str()), ("10.0.0.10", "10.0.0.20"));
    }
}
