//! Parses durations into the whole units that the APIs take.
//!
//! A released spelling such as `--ttl-s 60` is an alias of `--ttl`, so these parsers also accept a bare number.
//! The CLI refuses it under the documented spelling.

use std::ops::RangeInclusive;

use crate::duration::parse_duration;

/// The error for text that is no duration.
pub const EXPECTED: &str = "expected a duration such as 30s, 10m, 2h or 7d";

struct Unit {
    ms: u128,
    suffix: &'static str,
}

const MILLISECOND: Unit = Unit { ms: 1, suffix: "ms" };
const SECOND: Unit = Unit { ms: 1_000, suffix: "s" };
const DAY: Unit = Unit { ms: 86_400_000, suffix: "d" };

impl Unit {
    fn parse<T: TryFrom<u128>>(&self, text: &str) -> Result<T, String> {
        let ms = match (text.parse::<u64>(), text.strip_suffix("ms")) {
            (Ok(count), _) => u128::from(count) * self.ms,
            (_, Some(count)) => count.parse().map_err(|_malformed| EXPECTED)?,
            (_, None) => parse_duration(text).map_err(|_malformed| EXPECTED)?.as_millis(),
        };
        if !ms.is_multiple_of(self.ms) {
            return Err(format!("expected a multiple of 1{}", self.suffix));
        }
        T::try_from(ms / self.ms).map_err(|_overflow| "the duration is too long".to_owned())
    }

    fn parse_within<T: TryFrom<u128>>(&self, text: &str, range: &RangeInclusive<u64>) -> Result<T, String> {
        if !range.contains(&self.parse::<u64>(text)?) {
            let suffix = self.suffix;
            return Err(format!("expected {}{suffix} to {}{suffix}", range.start(), range.end()));
        }
        self.parse(text)
    }
}

/// Parses whole milliseconds.
pub fn milliseconds(text: &str) -> Result<u64, String> {
    MILLISECOND.parse(text)
}

/// Parses whole seconds.
pub fn seconds<T: TryFrom<u128>>(text: &str) -> Result<T, String> {
    SECOND.parse(text)
}

/// Like [`seconds`], with -1 for `off`.
pub fn seconds_or_off(text: &str) -> Result<i64, String> {
    if text == "off" { Ok(-1) } else { text.parse().or_else(|_has_unit| seconds(text)) }
}

/// Returns a parser of seconds in `range`.
pub fn seconds_within(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| SECOND.parse_within(text, &range)
}

/// Parses whole days.
pub fn days(text: &str) -> Result<u64, String> {
    DAY.parse(text)
}

/// Returns a parser of days in `range`.
pub fn days_within(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| DAY.parse_within(text, &range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_never_rounded() {
        assert_eq!(["250ms", "2s", "250"].map(milliseconds), [Ok(250), Ok(2_000), Ok(250)]);
        assert_eq!(days("48h"), Ok(2));
        assert_eq!(days("36h").unwrap_err(), "expected a multiple of 1d");
        assert!(seconds::<u32>("500ms").is_err());
        assert!(seconds::<u16>("1d").is_err());
    }
}
