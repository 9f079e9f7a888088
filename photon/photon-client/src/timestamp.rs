//! Formats timestamps.

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// Formats a timestamp as RFC 3339, e.g. `2026-12-28T04:30:00Z`.
pub fn format_time(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1_000).cast_signed());
    time.ok().and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}
