//! Finds the real client of a request that came through trusted reverse proxies.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use http::HeaderMap;
use ipnet::IpNet;
use photon_runtime::{Origin, TlsVersion};

use crate::config::parse_network;

#[derive(Debug)]
pub(super) struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    pub(super) fn new(networks: &[String]) -> Self {
        Self(networks.iter().filter_map(|text| parse_network(text)).collect())
    }

    fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address))
    }

    /// Each proxy appends to the headers, so they are read from the right, and only as far as trusted proxies
    /// wrote them.
    pub(super) fn client(&self, mut origin: Origin, headers: &HeaderMap) -> Origin {
        if !self.contains(origin.address) {
            return origin;
        }
        if let Some(scheme) = from_right(headers, "x-forwarded-proto").next() {
            // The header does not give the version, so policies see the oldest supported one.
            origin.tls = scheme.eq_ignore_ascii_case("https").then_some(TlsVersion::V1_2);
        }
        for hop in from_right(headers, "x-forwarded-for") {
            let address =
                hop.parse::<IpAddr>().or_else(|_| hop.parse::<SocketAddr>().map(|socket| socket.ip()));
            // An unknown client must not get the rights of the proxy's address.
            origin.address =
                address.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| address.to_canonical());
            if !self.contains(origin.address) {
                break;
            }
        }
        origin
    }
}

fn from_right<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a str> {
    let items =
        headers.get_all(name).iter().rev().flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    items.map(|item| std::str::from_utf8(item).unwrap_or_default().trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hops_from_trusted_proxies_are_used() {
        let proxies = TrustedProxies::new(&["10.0.0.0/24".to_owned(), "::1".to_owned()]);
        for (peer, hops, scheme, client, is_secure) in [
            ("192.0.2.1", "10.0.0.1", "https", "192.0.2.1", false),
            ("10.0.0.1", "127.0.0.1, 192.0.2.1, 10.0.0.2", "HTTPS", "192.0.2.1", true),
            ("10.0.0.1", "é, ::ffff:192.0.2.1", "https, http", "192.0.2.1", false),
            ("::1", "[2001:db8::1]:80", "http", "2001:db8::1", false),
            ("::1", "10.0.0.1, unknown", "", "0.0.0.0", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("x-forwarded-for", hops.as_bytes().try_into().unwrap());
            headers.insert("x-forwarded-proto", scheme.parse().unwrap());
            let origin = proxies.client(Origin { address: peer.parse().unwrap(), tls: None }, &headers);
            assert_eq!(
                (origin.address.to_string().as_str(), origin.tls.is_some()),
                (client, is_secure),
                "{hops}"
            );
        }
    }
}
