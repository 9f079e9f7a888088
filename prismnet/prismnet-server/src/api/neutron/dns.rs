//! DNS names of port addresses.

use prismnet_proto::v1::{FixedIp, Network, Port};
use serde_json::{Value, json};

use crate::services::{domain, host_name};

/// Renders a port's `dns_assignment`. Without a DNS name, each host name is derived from its address.
pub(super) fn dns_assignment(port: &Port, network: Option<&Network>) -> Value {
    let domain = domain(network.map_or("", |network| network.dns_domain.as_str()));
    let name = |fixed: &FixedIp| {
        let host = host_name(&port.dns_name, &fixed.address);
        json!({ "ip_address": fixed.address, "hostname": host, "fqdn": format!("{host}.{domain}.") })
    };
    port.fixed_ips.iter().map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_a_name() {
        let fixed = |address: &str| FixedIp { address: address.to_owned(), ..FixedIp::default() };
        let mut port = Port { fixed_ips: vec![fixed("10.0.0.5"), fixed("fd00::5")], ..Port::default() };
        let names = |port: &Port, network: Option<&Network>| {
            let names = dns_assignment(port, network);
            let names =
                names.as_array().unwrap().iter().map(|name| name["fqdn"].as_str().unwrap().to_owned());
            names.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(names(&port, None), "host-10-0-0-5.internal. host-fd00--5.internal.");
        port.dns_name = "web".to_owned();
        let network = Network { dns_domain: "shop.example.".to_owned(), ..Network::default() };
        assert_eq!(names(&port, Some(&network)), "web.shop.example. web.shop.example.");
    }
}
