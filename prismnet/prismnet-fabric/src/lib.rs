//! PrismNET's network model: packet processing, and the tables by which the kernel does the same. Pure.
//!
//! [`Fabric`] is what is wanted, without machines and tables. [`Fabric::judge`] decides by it what becomes of a packet.
//! [`Fabric::network_rows`] and [`Fabric::set_rows`] make of it what the kernel's program looks up. Neither knows of the other, so that tests can
//! hold one against the other, and both against the program.
#![forbid(unsafe_code)]

mod addresses;
mod blocks;
mod compile;
mod control_traffic;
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
mod reason;
mod replies;
pub mod reserved;
mod routing;
pub mod rows;
mod rules;
mod sets;
mod spans;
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
