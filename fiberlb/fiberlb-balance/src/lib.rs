//! Load balancing algorithms and member health.
//!
//! The crate is separate from the server so that it can be tested without a network or real time. It has no
//! I/O, async code or clock, and all randomness is seeded. Workers select members from a [`Pool`] and report
//! each request's outcome to it. One [`Checker`] per pool schedules the health checks and decides which
//! members are up.
//!
//! # Invariants
//! - Selection takes no lock, does not allocate, and costs little more for ten thousand members than for ten.
//! - A drained or disabled member is never selected. A member that is down is only selected if nearly all
//!   members are down.
//! - A [`Member`] outlives its pool: across configuration changes, it keeps its health, its load and its
//!   position in the rotation.
//! - With source address hashing, a client keeps its member when other members fail, and all nodes map it to
//!   the same member.
//!
//! # The caller's responsibilities
//! - Run the health checks, enforce their timeouts and limit their concurrency.
//! - Decide whether a request may be retried.
//!
//! ```
//! use std::{net::SocketAddr, sync::Arc, time::Duration};
//!
//! use fiberlb_balance::{Checker, Member, MemberSlot, Monitor, Pool, Rules};
//!
//! // Two members, the second with twice the weight.
//! let first = MemberSlot::new(Arc::new(Member::new(1, "10.0.0.5:8080")));
//! let second = MemberSlot::new(Arc::new(Member::new(2, "10.0.0.6:8080")));
//! let rules = Rules { monitor: Some(Monitor::default()), ..Rules::default() };
//! let pool = Arc::new(Pool::new(rules, [first, MemberSlot { weight: 2, ..second }]));
//!
//! // The health check thread.
//! let mut checker = Checker::new(Duration::ZERO, Arc::clone(&pool), 7);
//! for member in checker.step(Duration::from_millis(1)) {
//!     let result = if member.id == 1 { Err("connection refused".to_owned()) } else { Ok(()) };
//!     checker.checked(member.id, result);
//! }
//! checker.step(Duration::from_millis(2));
//! let reports: Vec<String> = checker.reports().map(|report| report.to_string()).collect();
//! assert_eq!(reports, ["down: connection refused", "up"]);
//!
//! // A worker, for each request.
//! let mut state = pool.selection_state(0);
//! let client: SocketAddr = ([192, 0, 2, 7], 50_000).into();
//! let send = |to: &str| if to == "10.0.0.6:8080" { Ok(()) } else { Err("connection reset".to_owned()) };
//! let mut tried = Vec::new();
//! while let Some(member) = pool.choose(&mut state, client, &tried) {
//!     let _load = member.begin(); // Counts as load until dropped.
//!     match send(member.target) {
//!         Ok(()) => {
//!             pool.answered(member);
//!             break;
//!         }
//!         // A server sends this to the health check thread over a channel.
//!         Err(reason) if pool.failed(member) => checker.failing(Duration::from_millis(3), member.id, reason),
//!         Err(_) => {}
//!     }
//!     tried.push(member.id);
//! }
//! assert!(tried.is_empty(), "the first member is down, so it is never selected");
//! ```
#![forbid(unsafe_code)]

mod checker;
mod deprecated;
mod eligible;
mod export;
mod health;
mod maglev;
mod member;
mod pool;
mod random;
mod rules;
mod selection;
mod session;
pub mod stats;
mod wheel;

pub use crate::{
    checker::{Checker, Report},
    member::{LoadGuard, Member, State},
    pool::{MemberSlot, Pool},
    rules::{Algorithm, Ejection, Monitor, Rules},
    selection::SelectionState,
};

#[expect(deprecated, reason = "re-exports the released names")]
pub use crate::deprecated::{Seat, Turn, Work};
