//! The guest's network configuration, which gets addresses from PrismNET. It works with all of cloud-init's
//! renderers (eni, netplan, networkd).
//!
//! Interfaces are found by their MAC addresses and keep the names that the guest gives them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
};

use serde::Serialize;

use crate::metadata::records::NicRecord;

/// The route metric of the first port. Later ports get higher metrics, so that the default route uses the
/// first.
const FIRST_ROUTE_METRIC: u32 = 100;

/// `network-config`, version 2.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Network {
    version: u8,
    ethernets: BTreeMap<String, Port>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Port {
    #[serde(rename = "match")]
    selector: Match,
    dhcp4: bool,
    dhcp6: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    dhcp4_overrides: Option<Overrides>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    accept_ra: Option<bool>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Match {
    macaddress: String,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Overrides {
    route_metric: u32,
}

impl Network {
    pub(super) fn from_nics(nics: &[NicRecord]) -> Self {
        let metrics = (FIRST_ROUTE_METRIC..).step_by(100).map(|metric| (nics.len() > 1).then_some(metric));
        let ports = nics.iter().zip(metrics).enumerate();
        let ethernets =
            ports.map(|(index, (nic, metric))| (format!("port{index}"), Port::from_nic(nic, metric)));
        Self { version: 2, ethernets: ethernets.collect() }
    }
}

impl Port {
    fn from_nic(nic: &NicRecord, metric: Option<u32>) -> Self {
        let dhcp4 = nic.addresses.iter().any(IpAddr::is_ipv4);
        let ipv6 = nic.addresses.iter().filter_map(|address| match address {
            IpAddr::V6(address) => Some(*address),
            IpAddr::V4(_) => None,
        });
        let (slaac, dhcp6_addresses): (Vec<_>, Vec<_>) =
            ipv6.partition(|address| is_slaac(*address, &nic.mac));
        let port = Self {
            selector: Match { macaddress: nic.mac.clone() },
            dhcp4,
            dhcp6: !dhcp6_addresses.is_empty(),
            dhcp4_overrides: metric.filter(|_| dhcp4).map(|route_metric| Overrides { route_metric }),
            ..Self::default()
        };
        if port.dhcp4 || port.dhcp6 {
            // Linux configures SLAAC addresses from router advertisements whenever the interface is up.
            return port;
        }
        // ifupdown leaves an interface down if it has neither DHCP nor a static address.
        let addresses: Vec<_> = slaac.iter().map(|address| format!("{address}/64")).collect();
        Self { accept_ra: (!addresses.is_empty()).then_some(true), addresses, ..port }
    }
}

/// Returns whether `address` is a SLAAC address with the EUI-64 identifier of `mac` (RFC 4291, appendix A).
pub(crate) fn is_slaac(address: Ipv6Addr, mac: &str) -> bool {
    let mac: Vec<_> = mac.split(':').filter_map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
    let [a, b, c, d, e, f] = mac[..] else { return false };
    address.octets().ends_with(&[a ^ 2, b, c, 0xff, 0xfe, d, e, f])
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn nic(last_octet: u8, addresses: &[&str]) -> NicRecord {
        NicRecord {
            port: Uuid::nil(),
            network: Uuid::nil(),
            mac: format!("02:00:00:00:01:{last_octet:02x}"),
            addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
            mtu: 1_450,
            ends_with_instance: true,
        }
    }

    /// cloud-init 22.4.2 on Debian 12 accepted these configurations with eni, netplan and networkd.
    #[test]
    fn dhcp_is_enabled_only_for_non_slaac_addresses() {
        let slaac = "fd00:1::ff:fe00:10a";
        let selector = r#""match":{"macaddress":"02:00:00:00:01:0a"}"#;
        let cases: [(&[&str], &str); 6] = [
            (&["10.0.0.5"], r#""dhcp4":true,"dhcp6":false"#),
            (&["10.0.0.5", "fd00:1::5"], r#""dhcp4":true,"dhcp6":true"#),
            (&["10.0.0.5", slaac], r#""dhcp4":true,"dhcp6":false"#),
            (&["fd00:1::5"], r#""dhcp4":false,"dhcp6":true"#),
            (
                &[slaac],
                r#""dhcp4":false,"dhcp6":false,"addresses":["fd00:1::ff:fe00:10a/64"],"accept-ra":true"#,
            ),
            (&[], r#""dhcp4":false,"dhcp6":false"#),
        ];
        for (addresses, expected) in cases {
            let network = serde_json::to_string(&Network::from_nics(&[nic(10, addresses)])).unwrap();
            let expected = format!(r#"{{"version":2,"ethernets":{{"port0":{{{selector},{expected}}}}}}}"#);
            assert_eq!(network, expected);
        }
    }

    #[test]
    fn default_route_uses_first_port() {
        let network = Network::from_nics(&[nic(10, &["10.0.0.5"]), nic(11, &["10.0.1.5"])]);
        let metric = |port: &str| network.ethernets[port].dhcp4_overrides.as_ref().unwrap().route_metric;
        assert!(metric("port0") < metric("port1"));
    }
}
