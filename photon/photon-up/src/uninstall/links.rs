//! Lists the host's interfaces with their addresses.

use anyhow::{Context as _, Result};
use serde::Deserialize;

use crate::install::command_output;

/// FiberLB renews a virtual IP for at most this long.
const VIRTUAL_IP_LIFETIME_S: u32 = 10;

/// An entry of `ip -json address`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Link {
    pub(super) ifindex: u32,
    pub(super) ifname: String,
    pub(super) group: String,
    pub(super) altnames: Vec<String>,
    flags: Vec<String>,
    /// The parent interface, or the other end of a veth pair.
    link: Option<String>,
    master: Option<String>,
    addr_info: Vec<Address>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Address {
    prefixlen: u8,
    scope: String,
    valid_life_time: u32,
    preferred_life_time: u32,
}

pub(super) fn list() -> Result<Vec<Link>> {
    let listing =
        command_output("ip", &["-json", "address"]).context("cannot list the network interfaces")?;
    Ok(serde_json::from_str(&listing)?)
}

impl Link {
    pub(super) fn is_up(&self) -> bool {
        self.flags.iter().any(|flag| flag == "UP")
    }

    /// Whether the host needs the interface: for an address, for a bridge or bond, or for one stacked on it.
    pub(super) fn is_in_use(&self, links: &[Self]) -> bool {
        let is_child = |other: &Self| {
            other.link.as_ref() == Some(&self.ifname) && self.link.as_ref() != Some(&other.ifname)
        };
        self.master.is_some()
            || self.addr_info.iter().any(|address| address.scope == "global" && !address.is_virtual_ip())
            || links.iter().any(|other| other.is_up() && is_child(other))
    }

    pub(super) fn has_virtual_ip(&self) -> bool {
        self.addr_info.iter().any(Address::is_virtual_ip)
    }
}

impl Address {
    fn is_virtual_ip(&self) -> bool {
        [32, 128].contains(&self.prefixlen)
            && self.preferred_life_time == 0
            && self.valid_life_time <= VIRTUAL_IP_LIFETIME_S
    }
}
