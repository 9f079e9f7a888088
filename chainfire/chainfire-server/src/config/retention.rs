//! History retention, in the terms of etcd's `--auto-compaction-mode` and `--auto-compaction-retention`.

use std::time::Duration;

use photon_runtime::ConfigError;
use serde::{Deserialize, Deserializer, Serialize};

use super::StorageConfig;

/// Minimum retention period.
const TIME_MIN: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// How the leader selects history to compact.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CompactionMode {
    /// Retain history for a period of time.
    #[default]
    Periodic,
    /// Retain a number of revisions.
    Revision,
}

/// How much history is retained.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Retention {
    /// Everything, until a client compacts.
    #[default]
    All,
    /// Revisions no older than this.
    Time(Duration),
    /// This number of the latest revisions.
    Revisions(u64),
}

impl Retention {
    /// Returns `None` if `text` is invalid for `mode`.
    fn parse(mode: CompactionMode, text: &str) -> Option<Self> {
        let number = text.parse::<u64>().ok();
        match (mode, number) {
            (_, Some(0)) => Some(Self::All),
            (CompactionMode::Revision, number) => number.map(Self::Revisions),
            // As in etcd, a bare number means hours.
            (CompactionMode::Periodic, Some(hours)) => {
                let time = u32::try_from(hours).ok().and_then(|hours| HOUR.checked_mul(hours));
                time.map(Self::Time)
            }
            (CompactionMode::Periodic, None) => match parse_go_duration(text)? {
                Duration::ZERO => Some(Self::All),
                time => (time >= TIME_MIN).then_some(Self::Time(time)),
            },
        }
    }
}

impl StorageConfig {
    pub(crate) fn retention(&self) -> Retention {
        Retention::parse(self.auto_compaction_mode, &self.auto_compaction_retention).unwrap_or_default()
    }

    pub(super) fn check_retention(&self) -> Result<(), ConfigError> {
        let text = &self.auto_compaction_retention;
        let accepted = match self.auto_compaction_mode {
            _ if Retention::parse(self.auto_compaction_mode, text).is_some() => return Ok(()),
            CompactionMode::Periodic => {
                "0 for all history, or a duration of at least 1s, such as 10m or 1h30m; a bare number means hours"
            }
            CompactionMode::Revision => "0 for all history, or a number of revisions, such as 10000",
        };
        Err(ConfigError::invalid("storage.auto_compaction_retention", format!("{text:?}"), accepted))
    }
}

/// Deserializes a number or a string as a string.
pub(super) fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum NumberOrText {
        Number(i64),
        Text(String),
    }
    Ok(match NumberOrText::deserialize(deserializer)? {
        NumberOrText::Number(number) => number.to_string(),
        NumberOrText::Text(text) => text,
    })
}

/// Parses a duration in Go's format, such as `1h30m`.
fn parse_go_duration(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut sum = Duration::ZERO;
    loop {
        let unit_start = rest.find(|letter: char| !letter.is_ascii_digit() && letter != '.')?;
        let (number, tail) = rest.split_at(unit_start);
        let end = tail.find(|letter: char| letter.is_ascii_digit() || letter == '.');
        let (unit, next) = tail.split_at(end.unwrap_or(tail.len()));
        let seconds = match unit {
            "ns" => 1e-9,
            "us" | "µs" | "μs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3_600.0,
            _ => return None,
        };
        let part = Duration::try_from_secs_f64(number.parse::<f64>().ok()? * seconds).ok()?;
        sum = sum.checked_add(part)?;
        if next.is_empty() {
            return Some(sum);
        }
        rest = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retention(mode: CompactionMode, text: &str) -> Option<Retention> {
        Retention::parse(mode, text)
    }

    #[test]
    fn retention_parses_like_etcd() {
        let time = |text| retention(CompactionMode::Periodic, text);
        for (text, seconds) in
            [("1", 3_600), ("24", 86_400), ("10s", 10), ("1h30m", 5_400), ("1.5h", 5_400), ("90000ms", 90)]
        {
            assert_eq!(time(text), Some(Retention::Time(Duration::from_secs(seconds))), "{text}");
        }
        let revisions = |text| retention(CompactionMode::Revision, text);
        assert_eq!(revisions("1000"), Some(Retention::Revisions(1_000)));
        for text in ["0", "0s"] {
            assert_eq!(time(text), Some(Retention::All), "{text}");
        }
        assert_eq!(revisions("0"), Some(Retention::All));
        for text in ["", "-1", "-1h", "1 h", "h", "1d", "5h3", "10ms", "1..5h"] {
            assert_eq!((time(text), revisions(text)), (None, None), "{text}");
        }
    }

    #[test]
    fn retention_accepts_number_and_explains_invalid_value() {
        let config = |json| serde_json::from_str::<StorageConfig>(json).unwrap();
        let two_hours = config(r#"{"auto_compaction_retention": 2}"#);
        assert_eq!(two_hours.retention(), Retention::Time(2 * HOUR));
        two_hours.check_retention().unwrap();
        let invalid = config(r#"{"auto_compaction_mode": "revision", "auto_compaction_retention": "1h"}"#);
        let error = invalid.check_retention().unwrap_err().to_string();
        assert!(error.contains("storage.auto_compaction_retention") && error.contains("10000"), "{error}");
    }
}
