//! Prints records. The column of the time left appears only if a record expires.

use std::io;

use photon_runtime::output::{Output, Row};
use serde::Serialize;

/// A record as it is printed; `version` is a timestamp in Eventual namespaces.
#[derive(Serialize)]
pub(super) struct RecordRow {
    pub(super) key: String,
    pub(super) version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<String>,
    /// The time left.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ttl_ms: Option<u64>,
}

#[derive(Serialize)]
struct ExpiringRow<'a>(&'a RecordRow);

impl Row for RecordRow {
    const COLUMNS: &'static [&'static str] = &["KEY", "VERSION", "VALUE"];

    fn cells(&self) -> Vec<String> {
        vec![self.key.clone(), self.version.to_string(), self.value.clone().unwrap_or_default()]
    }
}

impl Row for ExpiringRow<'_> {
    const COLUMNS: &'static [&'static str] = &["KEY", "VERSION", "TTL", "VALUE"];

    fn cells(&self) -> Vec<String> {
        let mut cells = self.0.cells();
        cells.insert(2, self.0.ttl_ms.map(format_time_left).unwrap_or_default());
        cells
    }
}

pub(super) fn print_one(output: Output, row: &RecordRow) -> io::Result<()> {
    if row.ttl_ms.is_some() { output.row(&ExpiringRow(row)) } else { output.row(row) }
}

pub(super) fn print_all(output: Output, rows: &[RecordRow]) -> io::Result<()> {
    if rows.iter().all(|row| row.ttl_ms.is_none()) {
        return output.rows(rows);
    }
    output.rows(&rows.iter().map(ExpiringRow).collect::<Vec<_>>())
}

fn format_time_left(ms: u64) -> String {
    let seconds = ms.div_ceil(1_000);
    match seconds {
        ..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{}m", seconds / 3_600, seconds % 3_600 / 60),
        _ => format!("{}d{}h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_left_has_at_most_two_units() {
        let texts = [1, 59_001, 3_725_000, 2_592_000_000].map(format_time_left);

        assert_eq!(texts, ["1s", "1m0s", "1h2m", "30d0h"]);
    }
}
