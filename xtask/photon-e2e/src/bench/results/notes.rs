//! What a benchmark learns beside its rows: the peers' versions, and figures that have no peer.
//!
//! A process runs one benchmark, so the notes are global. That spares passing them through every measurement.

use std::{collections::BTreeMap, mem, process::Command};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::process::install_hint;

static NOTES: Mutex<Notes> = Mutex::new(Notes { versions: BTreeMap::new(), figures: Vec::new() });

/// A figure without a peer, such as the disk's sync latency.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Figure {
    pub(crate) name: String,
    pub(crate) value: f64,
    pub(crate) unit: String,
    /// The lowest and the highest value, if `value` is the median of several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) range: Option<(f64, f64)>,
}

/// The notes of one benchmark.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Notes {
    /// Versions by product name.
    pub(crate) versions: BTreeMap<String, String>,
    pub(crate) figures: Vec<Figure>,
}

impl Figure {
    pub(crate) fn new(name: impl Into<String>, value: f64, unit: impl Into<String>) -> Self {
        Self { name: name.into(), value, unit: unit.into(), range: None }
    }
}

impl Notes {
    /// Removes and returns everything noted so far.
    pub(crate) fn take() -> Self {
        mem::take(&mut NOTES.lock())
    }
}

pub(crate) fn note_figure(figure: Figure) {
    NOTES.lock().figures.push(figure);
}

pub(crate) fn note_version(product: &str, version: impl Into<String>) {
    NOTES.lock().versions.insert(product.to_owned(), version.into());
}

/// Notes the version that `program` prints when it is given `flag`.
pub(crate) fn note_program(product: &str, program: &str, flag: &str) -> Result<()> {
    let output = Command::new(program).arg(flag).output();
    let output = output.with_context(|| format!("cannot run {program}{}", install_hint(program)))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    // Envoy prints its own path, which may contain a version too.
    let text = text.replace(program, "");
    let version = find_version(&text).with_context(|| format!("{program} {flag} printed {text:?}"))?;
    note_version(product, version);
    Ok(())
}

/// Returns the first sequence of dot-separated numbers.
fn find_version(text: &str) -> Option<&str> {
    text.split(|character: char| !character.is_ascii_digit() && character != '.')
        .map(|word| word.trim_matches('.'))
        .find(|word| word.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_found_in_each_style_of_output() {
        assert_eq!(find_version("HAProxy version 3.2.26-1 2026/09/24"), Some("3.2.26"));
        assert_eq!(find_version("nginx version: nginx/1.30.6"), Some("1.30.6"));
        assert_eq!(find_version("version: 5f3a90/1.40.2/Clean/RELEASE"), Some("1.40.2"));
        assert_eq!(find_version("error 2. Try --help."), None);
    }
}
