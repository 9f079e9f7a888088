//! The only module that reads the wall clock. All decision logic takes the time as an argument.

/// Unix time in milliseconds, signed as in the API.
pub(crate) fn unix_ms() -> i64 {
    i64::try_from(photon_records::unix_ms()).unwrap_or(i64::MAX)
}

/// Seconds since 1970.
pub(crate) fn unix_s() -> u64 {
    photon_records::unix_ms() / 1000
}

/// Truncates a Unix time to 32 bits, as used in RRSIG records and cookies.
pub(crate) fn wrapped(unix_s: u64) -> u32 {
    u32::try_from(unix_s % (1 << 32)).unwrap_or(0)
}
