//! The cloud's one list of problems.
//!
//! Each voter gathers evidence from all processes and nodes (`prober`), applies the `rules`, and follows the
//! findings over time (`tracker`). Voters do not coordinate and write no records, so the list needs neither
//! quorum nor disk space. The CLI runs the same probes and rules when no voter answers.
//!
//! # Invariants
//! - A problem ends only after its check has run and passed, or its subject has left the cloud.
//! - Delays use the monotonic clock.

pub(crate) mod crashes;
mod findings;
mod metrics;
mod monitor;
pub(crate) mod prober;
pub(crate) mod processes;
pub(crate) mod quorum;
pub(crate) mod rules;
mod tracker;

use photon_join_proto::cloud::Problem;

pub(crate) use self::monitor::Monitor;

const ERROR: &str = "error";
const WARNING: &str = "warning";
const PROBLEMS_MAX: usize = 1_000;
const TEXT_BYTES_MAX: usize = 1_000;

/// The result of one evaluation, for notifications.
#[derive(Debug)]
pub(crate) struct Round {
    /// The problems that have lasted long enough to be announced, and have not ended.
    pub(crate) problems: Vec<Problem>,
    /// True on the first voter by name of those whose control component answers and has finished starting.
    pub(crate) is_sender: bool,
}

/// Returns a problem that makes `photon doctor` fail.
pub fn error(kind: &str, subject: &str, message: impl Into<String>, fix: &str) -> Problem {
    problem(true, kind, subject, &message.into(), fix)
}

/// Returns a problem that does not make `photon doctor` fail.
pub fn warning(kind: &str, subject: &str, message: impl Into<String>, fix: &str) -> Problem {
    problem(false, kind, subject, &message.into(), fix)
}

/// Whether a problem is an error instead of a warning.
pub fn is_error(problem: &Problem) -> bool {
    problem.severity == ERROR
}

fn problem(is_error: bool, kind: &str, subject: &str, message: &str, fix: &str) -> Problem {
    Problem {
        id: one_line(&format!("{kind}/{subject}")),
        kind: one_line(kind),
        subject: one_line(subject),
        severity: if is_error { ERROR } else { WARNING }.to_owned(),
        message: one_line(message),
        fix: one_line(fix),
        since_unix_ms: 0,
    }
}

/// Truncates a text and removes its control characters, because it may quote a user.
fn one_line(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

/// Puts errors before warnings, and causes before their symptoms.
fn sort(problems: &mut [Problem]) {
    const CAUSES: [&str; 6] = ["disk", "clock", "certificate", "node", "quorum", "process"];
    problems.sort_by_cached_key(|problem| {
        let rank = CAUSES.iter().position(|kind| *kind == problem.kind).unwrap_or(CAUSES.len());
        (!is_error(problem), rank, problem.id.clone())
    });
}
