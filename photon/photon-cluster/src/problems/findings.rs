//! The result of running the checks once, including the checks that could not run.

use std::collections::{BTreeMap, BTreeSet};

use photon_join_proto::cloud::Problem;

use super::{is_error, sort};

/// A problem, and the source of its evidence, such as one process's health report.
#[derive(Debug, Clone)]
pub struct Finding {
    /// Where the evidence came from.
    pub source: String,
    /// The problem that it shows.
    pub problem: Problem,
}

/// All findings of one evaluation.
#[derive(Debug, Default)]
pub struct Findings {
    /// Keyed by the problem's ID.
    pub found: BTreeMap<String, Finding>,
    /// The sources that gave no evidence, or incomplete evidence.
    pub unknown: BTreeSet<String>,
    /// The IDs of problems that are omitted because their cause is listed.
    pub symptoms: BTreeSet<String>,
    /// The IDs of problems that are listed, but not notified, because the notification of their cause covers them.
    pub consequences: BTreeSet<String>,
}

impl Findings {
    /// Adds problems. Of several with one ID, the first of the highest severity is kept.
    pub fn add(&mut self, source: &str, problems: impl IntoIterator<Item = Problem>) {
        for problem in problems {
            let earlier = self.found.get(&problem.id);
            if earlier.is_none_or(|earlier| is_error(&problem) && !is_error(&earlier.problem)) {
                self.found.insert(problem.id.clone(), Finding { source: source.to_owned(), problem });
            }
        }
    }

    /// Omits a problem from the list without ending it, and returns it.
    pub fn hide(&mut self, id: &str) -> Option<Problem> {
        let finding = self.found.remove(id)?;
        self.symptoms.insert(id.to_owned());
        Some(finding.problem)
    }

    /// Records that a source gave no evidence, or incomplete evidence.
    pub fn mark_unknown(&mut self, source: &str) {
        self.unknown.insert(source.to_owned());
    }

    pub(super) fn into_problems(self) -> Vec<Problem> {
        let mut problems: Vec<_> = self.found.into_values().map(|finding| finding.problem).collect();
        sort(&mut problems);
        problems
    }
}
