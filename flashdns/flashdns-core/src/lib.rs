//! The data plane of FlashDNS without its sockets: zones go in as record sets, answers come out as packets.
//!
//! It exists apart from the server so that all of it can be tested, fuzzed and measured without I/O. A [`Zone`]
//! is compiled once into an immutable snapshot and changed by making another that shares what did not change; a
//! [`Catalog`] is the set of zones that is served; [`answer()`] turns one query into one reply.
//!
//! Invariants:
//! - Answering allocates nothing, takes no lock, cannot panic, and is bounded: every loop has a limit that does
//!   not depend on the sender.
//! - A zone never changes. An answer comes from one [`Catalog`], hence from one version of every zone.
//! - A change costs what it changes, not what the zone holds.
//! - No clock, no I/O, no threads. The only randomness is the seed of the hash tables, which no answer shows.
//!
//! [`dnssec`] signs a zone ahead of time, so a signed answer only copies more records. [`message`], [`tsig`] and
//! [`update`] serve transfers and dynamic updates; they allocate and are not on the query path. It is not a resolver.
#![forbid(unsafe_code)]

mod answer;
mod catalog;
mod cookie;
pub mod dnssec;
mod hash;
mod labels;
pub mod message;
mod name;
pub mod present;
mod rate_limit;
mod rdata;
mod rrset;
pub mod rtype;
mod shards;
pub mod tsig;
pub mod update;
pub mod validate;
mod zone;

pub use answer::{Client, Lookahead, Outcome, Transport, answer, answer_client};
pub use catalog::{Catalog, Identity};
pub use cookie::CookieSecret;
pub use name::{Name, NameError};
pub use rate_limit::RateLimiter;
pub use rrset::{Change, RrSet};
pub use zone::{Zone, ZoneError};
