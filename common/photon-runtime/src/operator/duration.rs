//! Parses durations.

use std::time::Duration;

/// Parses a duration with a unit: 30s, 10m, 2h or 7d.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let unit_seconds = |unit: char| match unit {
        's' => Some(1),
        'm' => Some(60),
        'h' => Some(3_600),
        'd' => Some(86_400),
        _ => None,
    };
    let try_parse = || {
        let unit = text.chars().next_back()?;
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        Some(Duration::from_secs(u64::from(count) * unit_seconds(unit)?))
    };
    try_parse().ok_or("expected a number of seconds, minutes, hours or days, such as 30s, 10m, 2h or 7d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_requires_a_unit() {
        let seconds = ["30s", "10m", "2h", "7d"].map(|text| parse_duration(text).unwrap().as_secs());
        assert_eq!(seconds, [30, 600, 7_200, 604_800]);
        for invalid in ["", "10", "m", "-1m", "10 m", "1w", "5é"] {
            assert!(parse_duration(invalid).is_err(), "{invalid}");
        }
    }
}
