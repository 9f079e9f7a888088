//! Derives a guest's addresses from a network number and a host number.

use std::net::{Ipv4Addr, Ipv6Addr};

/// A MAC address.
pub(in crate::scenarios) type Mac = [u8; 6];

/// A guest's network and host numbers, which determine its addresses and port name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::scenarios) struct NetIdentity {
    pub(in crate::scenarios) network: u8,
    pub(in crate::scenarios) number: u8,
}

impl NetIdentity {
    pub(in crate::scenarios) const fn new(network: u8, number: u8) -> Self {
        Self { network, number }
    }

    pub(in crate::scenarios) fn ipv4(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, self.network, self.number)
    }

    pub(in crate::scenarios) fn ipv6(self) -> Ipv6Addr {
        Ipv6Addr::new(0xfd00, self.network.into(), 0, 0, 0, 0, 0, self.number.into())
    }

    pub(in crate::scenarios) fn mac(self) -> Mac {
        [2, 0, 0, 0, self.network, self.number]
    }

    /// Formats the MAC address with colons.
    pub(in crate::scenarios) fn mac_text(self) -> String {
        self.mac().map(|byte| format!("{byte:02x}")).join(":")
    }

    pub(in crate::scenarios) fn port_name(self) -> String {
        format!("port-{}-{}", self.network, self.number)
    }

    /// Returns the address options for `net port create`.
    pub(super) fn port_options(self) -> String {
        format!("--address {},{} --mac {}", self.ipv4(), self.ipv6(), self.mac_text())
    }
}
