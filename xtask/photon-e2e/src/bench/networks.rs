//! Compares PrismNET with OVN, a bridge with netfilter and routed nftables: how fast changes reach three
//! nodes, and the CPU cost per packet.
//!
//! Each part runs in its own network namespaces, which are destroyed when it ends.

mod changes;
mod control;
mod packets;

use std::net::Ipv4Addr;

use anyhow::Result;

use super::{Options, Row};

/// Measures the selected operations. Requires root and OVN.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let mut rows = changes::measure(options).await?;
    rows.extend(packets::measure(options).await?);
    Ok(rows)
}

/// Returns the source address and TCP port that filler rule number `rule` allows. No host has these
/// addresses.
fn filler_rule_match(rule: u32) -> (Ipv4Addr, u32) {
    const FIRST: Ipv4Addr = Ipv4Addr::new(172, 16, 0, 0);
    (Ipv4Addr::from_bits(FIRST.to_bits() + rule), 1_024 + rule * 7 % 60_000)
}
