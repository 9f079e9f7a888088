//! Warnings: problems that need the operator, but leave the process ready.
//!
//! A warning is sent as the reason of a satisfied readiness condition, so older clients still show it.

use super::{Condition, Health};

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
        let condition = Condition { name, health: self.0.clone() };
        condition.ok();
        condition
    }
}

impl Condition {
    /// Reports a [`Warning`] to operators. Each text is truncated at 400 bytes.
    pub fn warn(&self, problem: impl AsRef<str>, fix: impl AsRef<str>) {
        self.ok_with(format!("{PREFIX}{}{SEPARATOR}{}", truncate(problem.as_ref()), truncate(fix.as_ref())));
    }
}

fn truncate(text: &str) -> String {
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);
    let ellipsis = if end < text.len() { "…" } else { "" };
    format!("{}{ellipsis}", &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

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
