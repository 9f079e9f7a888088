//! Decides whether a session or an expiring token is valid, with clocks that may be wrong.
//!
//! In doubt it is refused. A refusal changes no record, so a corrected clock undoes it.

use photon_records::steady_clock;

/// A credential from further in the future was created under a wrong clock, and would outlast its lifetime.
const CREATION_LEAD_MS_MAX: u64 = 3_600_000;

pub(crate) fn is_valid_now(created_unix_ms: u64, expires_unix_ms: u64) -> bool {
    is_valid_at(created_unix_ms, expires_unix_ms, steady_clock::latest_unix_ms())
}

fn is_valid_at(created_unix_ms: u64, expires_unix_ms: u64, now_unix_ms: u64) -> bool {
    (created_unix_ms.saturating_sub(CREATION_LEAD_MS_MAX)..expires_unix_ms).contains(&now_unix_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_from_an_hour_before_creation_until_expiry() {
        let created = 10 * CREATION_LEAD_MS_MAX;
        let expires = created + 5;
        let earliest = created - CREATION_LEAD_MS_MAX;
        let times = [earliest - 1, earliest, expires - 1, expires];
        assert_eq!(times.map(|now| is_valid_at(created, expires, now)), [false, true, true, false]);
    }
}
