//! Integration tests of the public API. Zones are given as text, and replies are decoded with an independent
//! DNS library.
#![expect(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    reason = "a failing test panics; the numbers are small"
)]

mod answers;
mod ask;
mod catalogs;
mod chains;
mod delegations;
mod foreign_files;
mod forms;
mod malformed;
mod packets;
mod projects;
mod properties;
mod rate_limits;
mod signing;
mod survive;
mod texts;
mod tsig;
mod updates;
mod zone_rules;
