//! Who somebody is in a network: all addresses are made of two numbers.

use std::net::{Ipv4Addr, Ipv6Addr};

/// An address on Ethernet.
pub(in crate::scenarios) type Mac = [u8; 6];

/// A place in a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::scenarios) struct Station {
    pub(in crate::scenarios) network: u8,
    pub(in crate::scenarios) number: u8,
}

impl Station {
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

    /// The same as people write it.
    pub(in crate::scenarios) fn mac_text(self) -> String {
        self.mac().map(|byte| format!("{byte:02x}")).join(":")
    }

    /// What its port is called.
    pub(in crate::scenarios) fn port(self) -> String {
        format!("port-{}-{}", self.network, self.number)
    }

    /// What is typed for its port.
    pub(super) fn words(self) -> String {
        format!("--address {},{} --mac {}", self.ipv4(), self.ipv6(), self.mac_text())
    }
}
