//! Load balancing algorithms and member health.
//!
//! It is apart from the server so that all of it can be tested without a network and without waiting: no I/O, no async, no clock, and no
//! randomness but what follows from seeds. Workers ask a [`Pool`] for a member and tell it how the request went. One [`Checker`] for each
//! pool says whom to check, and decides who is up.
//!
//! # Invariants
//! - To choose takes no lock, allocates nothing, and costs little more for ten thousand members than for ten.
//! - Who is drained or disabled is never chosen, and who is down only where nearly all are.
//! - A [`Member`] outlives its pool: when the records change, what stays keeps its health, its load and its place in the turns.
//! - Clients that are bound to a member by their address stay with it whoever else fails, and all machines bind them alike.
//!
//! # What it leaves to its caller
//! - to make the checks, within their time-outs, and to limit how many there are at once;
//! - to decide whether a request may be sent again.
//!
//! ```
//! use std::{net::SocketAddr, sync::Arc, time::Duration};
//!
//! use fiberlb_balance::{Checker, Member, Monitor, Pool, Rules, Seat};
//!
//! // The records: two members, the second one with twice the weight.
//! let [first, second] = [(1, "10.0.0.5:8080"), (2, "10.0.0.6:8080")].map(|(id, to)| Arc::new(Member::new(id, to)));
//! let rules = Rules { monitor: Some(Monitor::default()), ..Rules::default() };
//! let pool = Arc::new(Pool::new(rules, [Seat::new(first), Seat { weight: 2, ..Seat::new(second) }]));
//!
//! // The thread that makes the checks.
//! let mut checker = Checker::new(Duration::ZERO, Arc::clone(&pool), 7);
//! for member in checker.step(Duration::from_millis(1)) {
//!     let seen = if member.id == 1 { Err("connection refused".to_owned()) } else { Ok(()) };
//!     checker.checked(member.id, seen);
//! }
//! checker.step(Duration::from_millis(2));
//! let reports: Vec<String> = checker.reports().map(|report| report.to_string()).collect();
//! assert_eq!(reports, ["down: connection refused", "up"]);
//!
//! // A worker, for each request.
//! let mut turn = pool.turn(0);
//! let client: SocketAddr = ([192, 0, 2, 7], 50_000).into();
//! let send = |to: &str| if to == "10.0.0.6:8080" { Ok(()) } else { Err("connection reset".to_owned()) };
//! let mut tried = Vec::new();
//! while let Some(member) = pool.choose(&mut turn, client, &tried) {
//!     let _work = member.begin(); // Counts until the request has ended.
//!     match send(member.target) {
//!         Ok(()) => {
//!             pool.answered(member);
//!             break;
//!         }
//!         // In a server this goes through a channel to the thread that makes the checks.
//!         Err(reason) if pool.failed(member) => checker.failing(Duration::from_millis(3), member.id, reason),
//!         Err(_) => {}
//!     }
//!     tried.push(member.id);
//! }
//! assert!(tried.is_empty(), "the first member is down, so nobody tried it");
//! ```
#![forbid(unsafe_code)]

mod checker;
mod health;
mod maglev;
mod member;
mod pool;
mod random;
mod roster;
mod rules;
mod selection;
mod session;
mod slots;
pub mod stats;
mod wheel;

pub use crate::{
    checker::{Checker, Report},
    member::{Member, State, Work},
    pool::{Pool, Seat},
    rules::{Algorithm, Ejection, Monitor, Rules},
    selection::SelectionState,
};

// Released names.
#[doc(hidden)]
pub use self::SelectionState as Turn;
