//! How the costs of one node grow with its load balancers: CPU time at rest, and for adding a site.

use std::fs;

use anyhow::Result;

use super::results::Figure;
use crate::scenarios::scripts::run_script;

/// Runs the script, which writes each figure as a line of JSON.
pub(super) async fn measure() -> Result<Vec<Figure>> {
    let dir = tempfile::tempdir()?;
    run_script(dir.path().to_owned(), "large_cloud/sites.sh", Vec::new()).await?;
    let figures = fs::read_to_string(dir.path().join("figures"))?;
    Ok(figures.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}
