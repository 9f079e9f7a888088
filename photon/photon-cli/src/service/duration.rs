//! Parses durations.

use std::time::Duration;

/// So long, with its unit: 30s, 10m, 2h or 7d.
///
/// # Errors
/// When it is something else.
pub(crate) fn span(text: &str) -> Result<Duration, &'static str> {
    let seconds = |unit: char| match unit {
        's' => Some(1),
        'm' => Some(60),
        'h' => Some(3_600),
        'd' => Some(86_400),
        _ => None,
    };
    let read = || {
        let unit = text.chars().next_back()?;
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        Some(Duration::from_secs(u64::from(count) * seconds(unit)?))
    };
    read().ok_or("expected a number of seconds, minutes, hours or days, such as 30s, 10m, 2h or 7d")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_typed_with_its_unit() {
        let seconds = ["30s", "10m", "2h", "7d"].map(|text| span(text).unwrap().as_secs());
        assert_eq!(seconds, [30, 600, 7_200, 604_800]);
        for wrong in ["", "10", "m", "-1m", "10 m", "1w", "5é"] {
            assert!(span(wrong).is_err(), "{wrong}");
        }
    }
}
