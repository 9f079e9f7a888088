//! Quota values in OpenStack's notation, where -1 means unlimited.

/// A limit that is never reached in practice.
const UNLIMITED: u64 = i64::MAX.unsigned_abs();

/// Converts a limit to an OpenStack quota value.
pub fn limit_to_quota(limit: u64) -> i64 {
    i64::try_from(limit).ok().filter(|limit| *limit < i64::MAX).unwrap_or(-1)
}

/// Converts an OpenStack quota value to a limit. Negative values mean unlimited.
pub fn quota_to_limit(quota: i64) -> u64 {
    u64::try_from(quota).unwrap_or(UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlimited_maps_to_minus_one() {
        assert_eq!([0, 5, -1].map(|quota| limit_to_quota(quota_to_limit(quota))), [0, 5, -1]);
        assert_eq!(limit_to_quota(u64::MAX), -1);
    }
}
