//! The detail view of one resource.

use anyhow::Result;
use photon_runtime::output::{Output, Row};
use serde::Serialize;

/// One of these lines.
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

/// Lines of what there is to say.
pub(crate) fn facts(all: impl IntoIterator<Item = (&'static str, String)>) -> Vec<Detail> {
    let said = all.into_iter().filter(|(_, value)| !value.is_empty());
    said.map(|(what, value)| Detail { what, value }).collect()
}

/// Shows a thing: people get these lines, and programs the row that it is in lists.
///
/// # Errors
/// When stdout cannot be written.
pub(crate) fn print(row: &impl Row, facts: &[Detail], output: Output) -> Result<()> {
    match output {
        Output::Json => Ok(output.row(row)?),
        Output::Table => Ok(output.rows(facts)?),
    }
}

/// Tags as they can be typed.
pub(crate) fn tags<'a>(tags: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    tags.into_iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
}
