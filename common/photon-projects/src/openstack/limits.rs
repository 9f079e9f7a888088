//! Quota values in OpenStack's notation, where -1 means unlimited.

/// As many as nobody ever has.
const ANY: u64 = i64::MAX.unsigned_abs();

/// A limit as a quota shows it.
pub fn shown_limit(limit: u64) -> i64 {
    i64::try_from(limit).ok().filter(|limit| *limit < i64::MAX).unwrap_or(-1)
}

/// The limit that a quota asks for.
pub fn told_limit(told: i64) -> u64 {
    u64::try_from(told).unwrap_or(ANY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_is_minus_one() {
        assert_eq!([0, 5, -1].map(|told| shown_limit(told_limit(told))), [0, 5, -1]);
        assert_eq!(shown_limit(u64::MAX), -1);
    }
}
