//! PrismNET's network model: reference packet processing, and the tables with which the kernel implements it.
//! Pure.
//!
//! [`Fabric`] is the desired state, independent of nodes and tables. [`Fabric::judge`] evaluates a packet
//! against it. [`Fabric::network_rows`] and [`Fabric::set_rows`] compile it into the rows that the eBPF
//! program looks up. Evaluation and compilation are independent, so tests can compare them with each other
//! and with the program.
#![forbid(unsafe_code)]

mod addresses;
mod blocks;
mod compile;
mod control_traffic;
mod deprecated;
#[cfg(any(test, feature = "examples"))]
pub mod examples;
mod flows;
mod forwarding;
mod lists;
mod local;
mod mac;
mod network;
mod packet;
pub mod persistent_map;
mod port_ranges;
mod reason;
mod replies;
pub mod reserved;
mod routing;
pub mod rows;
mod rules;
mod sets;
mod verdict;

pub use self::{
    addresses::SERVICES,
    blocks::blocks,
    flows::Flows,
    local::{Device, LocalState},
    mac::{Mac, NoMac},
    network::{Direction, Fabric, Family, Float, Group, Hop, Network, Port, Remote, Rule, Vni},
    packet::{Arp, Content, Fragment, Ip, Packet, Payload},
    persistent_map::{Chunk, PersistentMap},
    reason::{REASONS, Reason},
    sets::set_number,
    verdict::{Explanation, Verdict},
};

// Released names.
#[doc(hidden)]
pub use self::{Chunk as Sheet, LocalState as Here, PersistentMap as Many, persistent_map as many};
