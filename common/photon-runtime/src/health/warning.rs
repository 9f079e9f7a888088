//! Warnings: problems that need the operator, but leave the process ready.
//!
//! A warning is sent as the reason of a satisfied readiness condition, so older clients still show it. Its
//! [`Fix`], or the nodes that it is about, are sent beside the conditions.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use photon_advice::Fix;

use super::{Condition, Health, Readiness};

/// The details of each condition's latest warning.
pub(super) type Details = Arc<Mutex<BTreeMap<&'static str, Detail>>>;

#[derive(Debug)]
pub(super) struct Detail {
    /// The reason that the other fields belong to.
    reason: String,
    fix: Option<Fix>,
    peers: Option<Vec<String>>,
}

const PREFIX: &str = "warning: ";
const SEPARATOR: &str = "; fix: ";
/// The whole health report must fit into one header.
const TEXT_BYTES_MAX: usize = 400;

/// A problem that `photon status` and `photon doctor` show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Warning<'a> {
    /// The description of the problem.
    pub problem: &'a str,
    /// The command or action that solves it.
    pub fix: &'a str,
}

impl<'a> Warning<'a> {
    /// Parses the reason of a condition that was set by [`Condition::warn`].
    pub fn parse(reason: &'a str) -> Option<Self> {
        // The problem may quote a user's text, which must not be mistaken for the fix.
        let (problem, fix) = reason.strip_prefix(PREFIX)?.rsplit_once(SEPARATOR)?;
        Some(Self { problem, fix })
    }
}

impl Health {
    /// Adds a condition that is met from the start.
    pub fn notice(&self, name: &'static str) -> Condition {
        let condition = Condition { name, health: self.clone() };
        condition.ok();
        condition
    }

    /// Returns the fixes of the warnings that `readiness` shows, by condition.
    pub(super) fn fixes(&self, readiness: &Readiness) -> BTreeMap<&'static str, Fix> {
        self.details(readiness, |detail| detail.fix.clone())
    }

    /// Returns the nodes that the warnings in `readiness` are about, by condition.
    pub(super) fn peers(&self, readiness: &Readiness) -> BTreeMap<&'static str, Vec<String>> {
        self.details(readiness, |detail| detail.peers.clone())
    }

    fn details<T>(
        &self,
        readiness: &Readiness,
        select: fn(&Detail) -> Option<T>,
    ) -> BTreeMap<&'static str, T> {
        let details = self.details.lock();
        let current = readiness.conditions.iter().filter_map(|(name, state)| {
            let detail = details.get(name).filter(|detail| state.reason.as_ref() == Some(&detail.reason))?;
            Some((*name, select(detail)?))
        });
        current.collect()
    }
}

impl Condition {
    /// Reports a [`Warning`] to operators. Each text is truncated at 400 bytes.
    pub fn warn(&self, problem: impl AsRef<str>, fix: impl AsRef<str>) {
        self.ok_with(format_reason(problem.as_ref(), fix.as_ref()));
    }

    /// Like [`Self::warn`], with the fix that the text of `advice` suggests.
    pub fn warn_with_fix(&self, problem: impl AsRef<str>, advice: impl AsRef<str>, fix: Fix) {
        let reason = format_reason(problem.as_ref(), advice.as_ref());
        self.set_detail(Detail { reason, fix: Some(fix), peers: None });
    }

    /// Like [`Self::warn`], for a fault on the paths to the nodes named `peers`.
    pub fn warn_about_peers(&self, problem: impl AsRef<str>, fix: impl AsRef<str>, peers: Vec<String>) {
        let reason = format_reason(problem.as_ref(), fix.as_ref());
        self.set_detail(Detail { reason, fix: None, peers: Some(peers) });
    }

    fn set_detail(&self, detail: Detail) {
        let reason = detail.reason.clone();
        self.health.details.lock().insert(self.name, detail);
        self.ok_with(reason);
    }
}

fn format_reason(problem: &str, advice: &str) -> String {
    format!("{PREFIX}{}{SEPARATOR}{}", truncate(problem), truncate(advice))
}

fn truncate(text: &str) -> String {
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);
    let ellipsis = if end < text.len() { "…" } else { "" };
    format!("{}{ellipsis}", &text[..end])
}

#[cfg(test)]
mod tests {
    use photon_advice::FixKind;

    use super::*;

    #[test]
    fn fix_is_reported_only_with_its_warning() {
        let health = Health::default();
        let notice = health.notice("access");
        let fix = FixKind::CloseNodeAccess.fix();

        notice.warn_with_fix("open", "close it", fix.clone());
        let mut readiness = health.readiness();
        assert_eq!(health.fixes(&readiness), BTreeMap::from([("access", fix)]));

        // A caller who may not read the warning gets no reason.
        readiness.conditions.values_mut().for_each(|state| state.reason = None);
        assert_eq!(health.fixes(&readiness), BTreeMap::new());
        notice.warn("another problem", "photon net access close");
        assert_eq!(health.fixes(&health.readiness()), BTreeMap::new());
    }

    #[test]
    fn warning_is_bounded_and_keeps_the_process_ready() {
        let health = Health::default();
        health.notice("names").warn(format!("a; fix: {}", "€".repeat(500)), "photon doctor");
        let readiness = health.readiness();
        assert!(readiness.is_ready());
        let warning = Warning::parse(readiness.conditions["names"].reason.as_ref().unwrap()).unwrap();
        assert_eq!(warning.fix, "photon doctor");
        assert_eq!(warning.problem.len(), 401);
    }
}
