//! BGP-4 as a speaker that only announces: a machine tells routers which addresses are served there, and routers send it their clients.
//!
//! It is apart from the server so that all of it can be tested without a network and without waiting: no I/O, no clock, no async. A
//! [`Session`] is what is said over one connection. Whoever has the connection hands over what arrives, sends what there is to be sent, and
//! lets the session know in time how late it is. Both sides begin alike, so that two of them can speak with each other:
//!
//! ```
//! use std::{collections::BTreeSet, net::Ipv4Addr, time::Duration};
//!
//! use fiberlb_bgp::{Session, Speaker};
//!
//! fn pass(from: &mut Session, to: &mut Session, now: Duration) {
//!     let said = from.output().to_vec();
//!     from.sent(said.len());
//!     to.receive(&said, now);
//! }
//!
//! let speaker = |asn, host| {
//!     let address = Ipv4Addr::new(10, 0, 0, host);
//!     Speaker { asn, id: address, hold_time_s: 9, next_hop_v4: Some(address), next_hop_v6: None }
//! };
//! let mut now = Duration::ZERO;
//! let mut machine = Session::new(speaker(64_512, 11), 64_513, now);
//! let mut router = Session::new(speaker(64_513, 1), 64_512, now);
//! machine.announce(&BTreeSet::from([Ipv4Addr::new(192, 0, 2, 1).into()]));
//! for _ in 0..3 {
//!     pass(&mut machine, &mut router, now);
//!     pass(&mut router, &mut machine, now);
//! }
//! assert!(machine.is_established() && router.is_established());
//!
//! // The router says nothing any more.
//! now = machine.due();
//! while machine.end().is_none() {
//!     machine.tick(now);
//!     now = machine.due().max(now);
//! }
//! assert_eq!(machine.end().map(ToString::to_string), Some("no message from the peer for 9 s".to_owned()));
//! ```
//!
//! # Invariants
//! - Nothing that arrives makes it panic, and it remembers less than one message of it.
//! - What the router knows becomes what was last asked for, whatever was asked for in between, and however slowly the router reads.
//!
//! # What it refuses
//! It takes no routes and passes none on: what a router tells of others is a sign of life and nothing else. It does not listen either. A
//! speaker that always connects itself never has two connections with a router, one of which would have to go (RFC 4271 §6.8).
#![forbid(unsafe_code)]

mod error;
mod family;
mod message;
mod notification;
mod open;
mod session;
mod update;

pub use crate::{
    error::{MissingCapability, SessionEnd},
    family::Family,
    notification::Notification,
    session::{Handover, Session, Speaker},
};

// Released names.
#[doc(hidden)]
pub use self::{MissingCapability as Gap, SessionEnd as End};
