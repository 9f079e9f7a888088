//! Lists what a single restore did not bring back as it was.

use photon_records::restores::{Field, changed};
use serde_json::Value;

use super::gaps;
use crate::backup::scope::Gap;

pub(super) const HEADING: &str = "Not as in the backup:";

/// Returns the settings that differ between two JSON objects. `explain` gets a field's stored name.
pub(super) fn compare(
    fields: &[Field],
    saved: &Value,
    restored: &Value,
    explain: impl Fn(&str) -> &'static str,
) -> Vec<Gap> {
    changed(fields, saved, restored)
        .into_iter()
        .map(|(name, label)| Gap::new(label, explain(&name)))
        .collect()
}

pub(super) fn print(differences: &[Gap]) {
    gaps::print(HEADING, differences);
}
