//! Encryption of guest traffic between nodes with WireGuard.
//!
//! The eBPF program is unaware of it: `routing` sends VXLAN into the `tunnel` by its UDP port and drops
//! it on all other interfaces. WireGuard ties each node's address to its key, so the program's check of
//! the sender's address becomes authentication. `api` changes the setting in `records`. Each node's
//! `agent` follows it, applies it through `node` and publishes its public key.
//!
//! # Invariants
//! - A private key never leaves its node.
//! - Encryption is switched on only after every node has had a handshake with every other.
//! - While it is on, a failure drops packets. Only a newer setting brings plain VXLAN back; a
//!   missing, restored or unreadable record does not.

mod agent;
mod api;
pub(crate) mod command;
mod files;
mod node;
mod records;
mod routing;
mod tunnel;

use std::net::IpAddr;

use metadata_store::StoreError;

use self::records::{Mode, SETTING, Setting};
pub(crate) use self::{
    agent::{Barrier, start},
    api::service,
    records::node_key,
};
use crate::metadata::{ServiceStore, records::HostRecord};

/// WireGuard pads packets to a multiple of this.
const PADDING_BYTES: u32 = 16;

/// Starts the name of the tunnel's interface.
pub(crate) const INTERFACE_PREFIX: &str = "prismwg";

/// Returns what the tunnel to a node can carry in a packet of `mtu` bytes.
pub(crate) fn inner_mtu(node: IpAddr, mtu: u32) -> u32 {
    // The IP, UDP and WireGuard headers, and the authentication tag.
    let overhead = if node.is_ipv4() { 60 } else { 80 };
    mtu.saturating_sub(overhead) / PADDING_BYTES * PADDING_BYTES
}

/// Lowers the hosts' MTUs while encryption is on, so that new networks need no fragmentation.
pub(crate) async fn subtract_overhead(
    store: &ServiceStore,
    hosts: &mut [HostRecord],
) -> Result<(), StoreError> {
    let setting = photon_records::read::<Setting>(store, SETTING).await?;
    if setting.is_none_or(|(_, setting)| setting.mode != Mode::On) {
        return Ok(());
    }
    for host in hosts {
        if let Some(mtu) = host.links.as_mut().and_then(|links| links.mtu.as_mut()) {
            *mtu = inner_mtu(host.address, *mtu);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
