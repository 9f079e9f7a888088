//! The I/O-free data plane of FlashDNS: compiles zones from record sets and answers query packets.
//!
//! It is separate from the server so that it can be tested, fuzzed and benchmarked without I/O. A [`Zone`] is
//! an immutable compiled snapshot; an update creates a new one that shares the unchanged data. A [`Catalog`]
//! is the set of served zones, and [`answer()`] turns one query into one reply.
//!
//! Invariants:
//! - Answering does not allocate, lock or panic, and every loop has a bound that the sender cannot raise.
//! - Zones are immutable. A reply is built from one [`Catalog`], hence from one version of every zone.
//! - The cost of an update depends on the size of the change, not of the zone.
//! - No clock, I/O or threads. The only randomness is the hash table seed, which replies do not reveal.
//!
//! [`dnssec`] signs a zone ahead of time, so a signed answer only copies more records. [`message`], [`tsig`]
//! and [`update`] serve transfers and dynamic updates; they allocate and are not on the query path. It is not
//! a resolver.
#![forbid(unsafe_code)]

mod answer;
mod catalog;
mod cookie;
mod deprecated;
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
