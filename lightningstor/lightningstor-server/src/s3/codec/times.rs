//! Timestamps for S3's XML bodies and headers.

use std::time::{Duration, SystemTime};

use http::HeaderValue;
use httpdate::fmt_http_date;
use s3s::dto::{Timestamp, TimestampFormat};

use crate::metadata::head::HeadSummary;

/// The last second of the year 9999. Later dates cannot be formatted, but lifecycle rules can produce them.
const LAST_UNIX_MS: u64 = 253_402_300_799_000;

/// A timestamp truncated to whole seconds, as S3 reports it in both bodies and headers.
pub(super) fn timestamp(unix_ms: u64) -> Timestamp {
    exact_timestamp(unix_ms / 1_000 * 1_000)
}

/// A timestamp with millisecond precision, for times that the client supplied.
pub(super) fn exact_timestamp(unix_ms: u64) -> Timestamp {
    system_time(unix_ms).into()
}

fn system_time(unix_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms.min(LAST_UNIX_MS))
}

pub(super) fn last_modified(summary: &HeadSummary) -> Timestamp {
    timestamp(summary.modified_unix_ms)
}

pub(super) fn last_modified_header(summary: &HeadSummary) -> Option<HeaderValue> {
    HeaderValue::try_from(fmt_http_date(system_time(summary.modified_unix_ms))).ok()
}

/// Formats a timestamp as an HTTP date.
pub(super) fn http_date(time: &Timestamp) -> Option<HeaderValue> {
    let mut text = Vec::<u8>::new();
    time.format(TimestampFormat::HttpDate, &mut text).ok()?;
    HeaderValue::from_bytes(&text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_clamped_to_year_9999() {
        for (modified_unix_ms, text) in [
            (1_369_353_600_999, "Fri, 24 May 2013 00:00:00 GMT"),
            (u64::MAX, "Fri, 31 Dec 9999 23:59:59 GMT"),
        ] {
            let summary = HeadSummary { modified_unix_ms, ..HeadSummary::default() };
            assert_eq!(last_modified_header(&summary).unwrap(), text);
            assert_eq!(http_date(&last_modified(&summary)).unwrap(), text);
        }
    }
}
