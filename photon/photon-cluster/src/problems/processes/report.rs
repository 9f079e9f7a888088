//! Parses the readiness report in a health check's metadata.

use std::collections::BTreeMap;

use photon_runtime::{advice::Fix, health};
use serde::Deserialize;

use super::{RESTART, Warning};

/// The conditions whose warnings have another kind than their name.
const KINDS: [(&str, &str); 2] = [("boot", RESTART), (health::OVERDUE_NOTICE, "skipped")];

/// The part of the report that is shown.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Report {
    pub(super) service: String,
    pub(super) node: String,
    pub(super) version: String,
    pub(super) commit: Option<String>,
    /// Version 0.1.0 reports none, which is level 0.
    #[serde(default)]
    pub(super) feature_level: u32,
    pub(super) draining: bool,
    conditions: BTreeMap<String, Condition>,
    /// The fixes of warnings, by condition.
    #[serde(default)]
    fixes: BTreeMap<String, Fix>,
    /// The nodes that warnings are about, by condition.
    #[serde(default)]
    peers: BTreeMap<String, Vec<String>>,
}

#[derive(Debug, Deserialize)]
struct Condition {
    ok: bool,
    #[serde(default)]
    reason: Option<String>,
}

impl Condition {
    fn warning(&self) -> Option<health::Warning<'_>> {
        health::Warning::parse(self.reason.as_deref()?)
    }
}

impl Report {
    /// Parses a report. Returns `None` if it is unreadable, for example because it comes from an incompatible
    /// version.
    pub(super) fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// Describes the unmet conditions. If all are met, returns their informational reasons instead, excluding
    /// warnings.
    pub(super) fn summary(&self) -> String {
        let unmet = self.format_conditions(|condition| !condition.ok);
        if unmet.is_empty() {
            self.format_conditions(|condition| condition.reason.is_some() && condition.warning().is_none())
        } else {
            unmet
        }
    }

    pub(super) fn warnings(&self) -> Vec<Warning> {
        let warnings = self.conditions.iter().filter_map(|(name, condition)| {
            let health::Warning { problem, fix, .. } = condition.warning()?;
            let alias = KINDS.iter().find(|(condition, _)| condition == name);
            Some(Warning {
                check: alias.map_or(name.as_str(), |(_, kind)| kind).to_owned(),
                problem: problem.to_owned(),
                fix: fix.to_owned(),
                action: self.fixes.get(name).cloned(),
                peers: self.peers.get(name).cloned().unwrap_or_default(),
            })
        });
        warnings.collect()
    }

    pub(super) fn unmet(&self) -> Vec<String> {
        self.conditions.iter().filter(|(_, condition)| !condition.ok).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn notes(&self) -> BTreeMap<String, String> {
        let met =
            self.conditions.iter().filter(|(_, condition)| condition.ok && condition.warning().is_none());
        met.filter_map(|(name, condition)| Some((name.clone(), condition.reason.clone()?))).collect()
    }

    fn format_conditions(&self, predicate: impl Fn(&Condition) -> bool) -> String {
        let matching = self.conditions.iter().filter(|(_, condition)| predicate(condition));
        let entries = matching.map(|(name, condition)| match &condition.reason {
            Some(reason) => format!("{name}: {reason}"),
            None => name.clone(),
        });
        entries.collect::<Vec<_>>().join("; ")
    }
}
