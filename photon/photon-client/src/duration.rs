//! Parses durations.

pub use photon_runtime::operator::parse_duration;
