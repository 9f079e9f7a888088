//! An announce-only BGP-4 speaker. A node advertises the addresses that it serves, so that routers forward
//! their traffic to it.
//!
//! The crate is separate from the server so that it can be tested without a network or real time: it has no
//! I/O, clock or async code. A [`Session`] is the protocol state of one connection. The caller feeds it the
//! received bytes, sends its output, and calls it when its timers are due. The handshake is symmetric, so two
//! sessions can peer with each other:
//!
//! ```
//! use std::{collections::BTreeSet, net::Ipv4Addr, time::Duration};
//!
//! use fiberlb_bgp::{Session, Speaker};
//!
//! fn pass(from: &mut Session, to: &mut Session, now: Duration) {
//!     let bytes = from.output().to_vec();
//!     from.sent(bytes.len());
//!     to.receive(&bytes, now);
//! }
//!
//! let speaker = |asn, host| {
//!     let address = Ipv4Addr::new(10, 0, 0, host);
//!     Speaker { asn, id: address, hold_time_s: 9, next_hop_v4: Some(address), next_hop_v6: None }
//! };
//! let mut now = Duration::ZERO;
//! let mut node = Session::new(speaker(64_512, 11), 64_513, now);
//! let mut router = Session::new(speaker(64_513, 1), 64_512, now);
//! node.announce(&BTreeSet::from([Ipv4Addr::new(192, 0, 2, 1).into()]));
//! for _ in 0..3 {
//!     pass(&mut node, &mut router, now);
//!     pass(&mut router, &mut node, now);
//! }
//! assert!(node.is_established() && router.is_established());
//!
//! // The router stops responding.
//! now = node.due();
//! while node.end().is_none() {
//!     node.tick(now);
//!     now = node.due().max(now);
//! }
//! assert_eq!(node.end().map(ToString::to_string), Some("no message from the peer for 9 s".to_owned()));
//! ```
//!
//! # Invariants
//! - No input causes a panic, and less than one message of input is buffered.
//! - The router's routes converge to the most recently announced set, regardless of intermediate changes and
//!   of how slowly it reads.
//!
//! # Non-goals
//! The speaker neither learns nor propagates routes: a received UPDATE only resets the hold timer. It does
//! not accept connections either. Because it always initiates, it needs no connection collision detection
//! (RFC 4271 §6.8).
#![forbid(unsafe_code)]

mod deprecated;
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

pub use crate::deprecated::{End, Gap};
