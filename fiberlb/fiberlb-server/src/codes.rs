//! HTTP statuses that pass a health check: Octavia's `expected_codes`.

use std::{ops::RangeInclusive, str::FromStr};

const VALID_STATUSES: RangeInclusive<u16> = 100..=599;

/// Expected statuses: `200`, `200,202` or `200-204`, and any mixture of these.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Codes(Vec<RangeInclusive<u16>>);

/// The error for a string that is not a list of HTTP statuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid HTTP status codes")]
pub(crate) struct MalformedCodes;

impl Default for Codes {
    /// Expects only 200.
    #[expect(clippy::single_range_in_vec_init, reason = "the list holds ranges")]
    fn default() -> Self {
        Self(vec![200..=200])
    }
}

impl Codes {
    /// Whether this status is expected.
    pub(crate) fn contains(&self, status: u16) -> bool {
        self.0.iter().any(|range| range.contains(&status))
    }
}

impl FromStr for Codes {
    type Err = MalformedCodes;

    fn from_str(text: &str) -> Result<Self, MalformedCodes> {
        text.split(',').map(parse_range).collect::<Option<_>>().map(Self).ok_or(MalformedCodes)
    }
}

fn parse_range(text: &str) -> Option<RangeInclusive<u16>> {
    let status =
        |text: &str| text.trim().parse::<u16>().ok().filter(|status| VALID_STATUSES.contains(status));
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = status(first)?..=status(last)?;
    (!range.is_empty()).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_single_statuses_lists_and_ranges() {
        for (text, expected) in [
            ("200", [true, false, false]),
            ("200,202", [true, true, false]),
            ("200-204", [true, true, false]),
            ("202, 300-399", [false, true, true]),
        ] {
            let codes: Codes = text.parse().unwrap();
            assert_eq!([200, 202, 301].map(|status| codes.contains(status)), expected, "{text}");
        }
        for invalid in ["", "200,", "ok", "204-200", "99", "600", "200-", "2e2"] {
            assert_eq!(invalid.parse::<Codes>(), Err(MalformedCodes), "{invalid}");
        }
    }
}
