//! Results of checks, and the summary that ends a run: the slowest checks, the skips, and how to repeat each
//! failure.

use std::{cmp::Reverse, time::Duration};

use serde::{Deserialize, Serialize};

use crate::needs;

const SLOWEST_COUNT: usize = 8;
/// The summary repeats this many lines from each end of a failure, for readers who have only the tail of a
/// CI log.
const EXCERPT_LINES: usize = 8;
const EXCERPT_LINE_CHARS: usize = 400;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// The check passed.
    Passed,
    /// The check failed, with this output.
    Failed(String),
    /// The check did not run, because these prerequisites are missing.
    Skipped(Vec<String>),
}

/// The result of one test, scenario or stage.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The check's name.
    pub name: String,
    /// Whether the check passed, failed or was skipped.
    pub status: Status,
    /// Elapsed time.
    pub wall: Duration,
    /// CPU time, including that of reaped child processes.
    pub cpu: Duration,
    /// The command line that reruns the check.
    pub repeat: String,
}

impl Outcome {
    /// Formats a row for the table of timings.
    pub fn timing(&self) -> String {
        format!("{:7.1} s {:7.1} s CPU  {}", self.wall.as_secs_f64(), self.cpu.as_secs_f64(), self.name)
    }
}

/// Whether nothing failed. With `strict`, a skip is a failure.
pub fn is_success(outcomes: &[Outcome], strict: bool) -> bool {
    outcomes.iter().all(|outcome| match outcome.status {
        Status::Passed => true,
        Status::Failed(_) => false,
        Status::Skipped(_) => !strict,
    })
}

/// A table of the checks that took longest; empty if none ran.
pub fn slowest(title: &str, outcomes: &[Outcome]) -> String {
    let mut executed: Vec<_> =
        outcomes.iter().filter(|outcome| !matches!(outcome.status, Status::Skipped(_))).collect();
    executed.sort_by_key(|outcome| Reverse(outcome.wall));
    let rows: Vec<_> = executed.into_iter().take(SLOWEST_COUNT).map(Outcome::timing).collect();
    if rows.is_empty() { String::new() } else { format!("\nSlowest {title}:\n{}\n", rows.join("\n")) }
}

/// The skips with the command that enables them all, then the failures, then the counts.
pub fn render(outcomes: &[Outcome]) -> String {
    let mut skips = String::new();
    let mut failures = String::new();
    let mut all_missing = Vec::new();
    for Outcome { name, status, repeat, .. } in outcomes {
        match status {
            Status::Passed => {}
            Status::Skipped(missing) => {
                skips += &format!("    {name} (needs {})\n", missing.join(", "));
                all_missing.extend_from_slice(missing);
            }
            Status::Failed(output) => {
                failures += &format!("\nFailed: {name}\n    {}\n  repeat with: {repeat}\n", excerpt(output));
            }
        }
    }
    if !skips.is_empty() {
        skips = format!("\nSkipped:\n{skips}  enable all with: {}\n", needs::remedy(&all_missing));
    }
    format!("{skips}{failures}\n{}", counts(outcomes))
}

/// For example, `3 passed, 1 failed, 0 skipped`.
pub fn counts(outcomes: &[Outcome]) -> String {
    let passed = outcomes.iter().filter(|outcome| outcome.status == Status::Passed).count();
    let failed = outcomes.iter().filter(|outcome| matches!(outcome.status, Status::Failed(_))).count();
    let skipped = outcomes.len() - passed - failed;
    format!("{passed} passed, {failed} failed, {skipped} skipped")
}

/// Returns the lines starting at the first panic or error, and the last lines, which have a script's cause.
fn excerpt(output: &str) -> String {
    let lines: Vec<_> = output.lines().filter(|line| !line.trim().is_empty()).collect();
    let cause = lines.iter().position(|line| line.contains(" panicked at ") || line.starts_with("error: "));
    let first = cause.unwrap_or_else(|| lines.len().saturating_sub(2 * EXCERPT_LINES));
    let mut lines = lines[first..].to_vec();
    if lines.len() > 2 * EXCERPT_LINES {
        lines.splice(EXCERPT_LINES..lines.len() - EXCERPT_LINES, ["…"]);
    }
    let shorten = |line: &str| line.chars().take(EXCERPT_LINE_CHARS).collect::<String>();
    lines.into_iter().map(shorten).collect::<Vec<_>>().join("\n    ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(name: &str, status: Status, seconds: u64) -> Outcome {
        let wall = Duration::from_secs(seconds);
        let cpu = Duration::ZERO;
        Outcome { name: name.to_owned(), status, wall, cpu, repeat: format!("run {name}") }
    }

    #[test]
    fn skips_share_one_remedy_and_fail_only_a_strict_run() {
        let outcomes = [
            outcome("a", Status::Passed, 1),
            outcome("b", Status::Skipped(vec!["nsd".to_owned()]), 0),
            outcome("c", Status::Skipped(vec!["jq".to_owned(), "nsd".to_owned()]), 0),
        ];
        assert!(is_success(&outcomes, false) && !is_success(&outcomes, true));
        assert_eq!(
            render(&outcomes),
            "\nSkipped:\n    b (needs nsd)\n    c (needs jq, nsd)\n  \
             enable all with: sudo apt-get install --no-install-recommends jq nsd\n\
             \n1 passed, 0 failed, 2 skipped"
        );
    }

    #[test]
    fn failure_is_listed_with_its_cause_and_its_command() {
        let output = format!("{0}error: lost a write\n{0}", "noise\n".repeat(50));
        let outcomes = [outcome("a", Status::Failed(output), 1)];
        assert!(!is_success(&outcomes, false));
        let text = render(&outcomes);
        assert!(text.starts_with("\nFailed: a\n    error: lost a write\n"), "{text}");
        assert!(text.ends_with("repeat with: run a\n\n0 passed, 1 failed, 0 skipped"), "{text}");
    }

    #[test]
    fn excerpt_of_a_long_error_has_both_ends() {
        let text = excerpt(&format!("error: the script failed\n{}line 7 failed", "progress\n".repeat(50)));
        assert!(text.starts_with("error: the script failed\n") && text.ends_with("line 7 failed"), "{text}");
        assert_eq!(text.lines().count(), 2 * EXCERPT_LINES + 1);
    }

    #[test]
    fn slowest_check_comes_first() {
        let text =
            slowest("tests", &[outcome("quick", Status::Passed, 1), outcome("long", Status::Passed, 9)]);
        assert!(text.find("long").unwrap() < text.find("quick").unwrap(), "{text}");
    }
}
