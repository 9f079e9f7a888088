//! Wall-clock time for timestamps in records.

pub(crate) use photon_records::{
    steady_clock::{earliest_unix_ms, latest_unix_ms},
    unix_ms,
};

pub(crate) const DAY_MS: u64 = lightningstor_records::rules::DAY_MS;

pub(crate) fn unix_s() -> u64 {
    unix_ms() / 1_000
}
