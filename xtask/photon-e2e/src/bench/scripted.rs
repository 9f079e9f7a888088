//! The benchmarks that are shell scripts.

use std::fs;

use anyhow::Result;

use super::results::Figure;
use crate::scenarios::scripts::run_script;

/// Runs a script, which writes each figure as a line of JSON.
pub(super) async fn measure(
    script: &'static str,
    variables: Vec<(&'static str, String)>,
) -> Result<Vec<Figure>> {
    let dir = tempfile::tempdir()?;
    run_script(dir.path().to_owned(), script, variables).await?;
    let figures = fs::read_to_string(dir.path().join("figures"))?;
    Ok(figures.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}
