//! The probes and rules behind the cloud's list of problems.
//!
//! The [`Prober`] gathers evidence from all processes and nodes, and the [`rules`] turn it into problems. Every
//! voter does this periodically. The CLI does it once when no voter answers.

pub mod findings;
pub mod losses;
pub mod ports;
pub mod prober;
pub mod processes;
pub mod quorum;
mod refused_store;
pub mod rehearsals;
pub mod resources;
pub mod rules;

use photon_join_proto::cloud::{self, Problem};
use photon_runtime::advice::Fix;

pub use self::{
    prober::Prober,
    processes::{NodeRow, ProcessRow, role_in_chainfire},
    quorum::Quorum,
    refused_store::RefusedStore,
    rules::{notices, skipped},
};

const ERROR: &str = "error";
const WARNING: &str = "warning";
const TEXT_BYTES_MAX: usize = 1_000;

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
        ..Problem::default()
    }
}

/// Adds the changes that the text of a problem's fix suggests.
pub fn with_fixes(mut problem: Problem, fixes: impl IntoIterator<Item = Fix>) -> Problem {
    let fixes = fixes.into_iter().map(|fix| cloud::Fix { kind: fix.kind, arguments: fix.arguments });
    problem.fixes.extend(fixes);
    problem
}

/// Truncates a text and removes its control characters, because it may quote a user.
fn one_line(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

/// Puts errors before warnings, and causes before their symptoms.
pub fn sort(problems: &mut [Problem]) {
    const CAUSES: [&str; 12] = [
        "disk",
        "inodes",
        "clock",
        "certificate",
        "database",
        "address-conflict",
        "link",
        "large-packets",
        "packet-loss",
        "node",
        "quorum",
        "process",
    ];
    problems.sort_by_cached_key(|problem| {
        let rank = CAUSES.iter().position(|kind| *kind == problem.kind).unwrap_or(CAUSES.len());
        (!is_error(problem), rank, problem.id.clone())
    });
}
