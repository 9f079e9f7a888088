//! The wall clock, read in one place; everything that decides takes the time as an argument.

/// Milliseconds since 1970, as the API has them.
pub(crate) fn unix_ms() -> i64 {
    i64::try_from(photon_records::unix_ms()).unwrap_or(i64::MAX)
}

/// Seconds since 1970.
pub(crate) fn unix_s() -> u64 {
    photon_records::unix_ms() / 1000
}

/// A time as RRSIG records and cookies carry it: modulo 2^32.
pub(crate) fn wrapped(unix_s: u64) -> u32 {
    u32::try_from(unix_s % (1 << 32)).unwrap_or(0)
}
