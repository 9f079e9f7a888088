//! What PrismNET's networks are, what becomes of a packet in them, and the tables by which the kernel does the same. Pure.
//!
//! [`Fabric`] is what is wanted, without machines and tables. [`Fabric::judge`] decides by it what becomes of a packet.
//! [`Fabric::network_rows`] and [`Fabric::set_rows`] make of it what the kernel's program looks up. Neither knows of the other, so that tests can
//! hold one against the other, and both against the program.
#![forbid(unsafe_code)]

mod addresses;
mod answers;
mod asides;
mod blocks;
mod compile;
#[cfg(any(test, feature = "examples"))]
pub mod examples;
mod flows;
mod here;
mod judge;
mod lists;
mod mac;
pub mod many;
mod network;
mod packet;
mod places;
mod reason;
pub mod reserved;
pub mod rows;
mod rules;
mod sets;
mod spans;
mod verdict;

pub use self::{
    addresses::SERVICES,
    blocks::blocks,
    flows::Flows,
    here::{Device, Here},
    mac::{Mac, NoMac},
    many::{Many, Sheet},
    network::{Direction, Fabric, Family, Float, Group, Hop, Network, Port, Remote, Rule, Vni},
    packet::{Arp, Content, Fragment, Ip, Packet, Payload},
    reason::{REASONS, Reason},
    sets::set_number,
    verdict::{Explanation, Verdict},
};
