//! The detail view of one resource.

use anyhow::Result;
use photon_runtime::output::{Output, Row};
use serde::Serialize;

/// One labelled line of the detail view.
#[derive(Debug, Serialize)]
pub(crate) struct Detail {
    what: &'static str,
    value: String,
}

impl Row for Detail {
    const COLUMNS: &'static [&'static str] = &["WHAT", "VALUE"];

    fn cells(&self) -> Vec<String> {
        vec![self.what.to_owned(), self.value.clone()]
    }
}

/// Builds detail lines from label and value pairs, skipping empty values.
pub(crate) fn detail_lines(pairs: impl IntoIterator<Item = (&'static str, String)>) -> Vec<Detail> {
    let non_empty = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    non_empty.map(|(label, value)| Detail { what: label, value }).collect()
}

/// Prints a resource: `lines` for table output, and the same `row` as in lists for JSON.
pub(crate) fn print(row: &impl Row, lines: &[Detail], output: Output) -> Result<()> {
    match output {
        Output::Json => Ok(output.row(row)?),
        Output::Table => Ok(output.rows(lines)?),
    }
}

/// Formats tags as comma-separated `NAME=VALUE` pairs.
pub(crate) fn tags<'a>(tags: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    tags.into_iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
}
