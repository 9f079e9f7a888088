//! Integration tests of the public API. Zones are given as text, and replies are decoded with an independent
//! DNS library.
#![expect(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    reason = "a failing test panics; the numbers are small"
)]

mod answers;
mod catalogs;
mod chains;
mod delegations;
mod foreign_files;
mod helpers;
mod malformed;
mod packet_invariants;
mod packets;
mod projects;
mod properties;
mod rate_limits;
mod rdata_round_trips;
mod signing;
mod texts;
mod tsig;
mod updates;
mod zone_rules;
