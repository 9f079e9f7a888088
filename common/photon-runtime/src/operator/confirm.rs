//! Confirmation prompts for irreversible actions.

use std::io::{BufRead as _, IsTerminal as _, Write as _, stderr, stdin};

use super::Misuse;
use crate::output::printable_lines;

/// The behaviour of [`confirm`] when there is no terminal to prompt on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NonInteractive {
    /// Proceed, so that scripts written before the prompt was added keep working.
    Done,
    /// Fail unless `--yes` is given.
    Refused,
}

/// Prompts before an irreversible action, unless `--yes` was given. `action` is a sentence that describes it,
/// such as `This deletes zone example.org. with 12 record sets.`
///
/// # Errors
/// [`Misuse`] if the user declines, or `--yes` is required.
pub fn confirm(action: &str, yes: bool, non_interactive: NonInteractive) -> Result<(), Misuse> {
    if yes {
        return Ok(());
    }
    let is_interactive = stdin().is_terminal() && stderr().is_terminal();
    match (is_interactive, non_interactive) {
        (true, _) if prompt(action) => Ok(()),
        (true, _) => Err(Misuse("nothing was changed".to_owned())),
        (false, NonInteractive::Done) => Ok(()),
        (false, NonInteractive::Refused) => Err(Misuse(format!("{action} Pass --yes to confirm"))),
    }
}

/// Prompts the user, and returns whether the reply starts with "y".
fn prompt(action: &str) -> bool {
    let action = printable_lines(action);
    let mut answer = String::new();
    // An I/O error counts as "no".
    let write_result = write!(stderr().lock(), "{action} Continue? [y/N] ").and_then(|()| stderr().flush());
    write_result.and_then(|()| stdin().lock().read_line(&mut answer)).is_ok()
        && answer.trim_start().starts_with(['y', 'Y'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_terminal_follows_policy_unless_yes_is_given() {
        // Skip the test in an interactive run, where `confirm` would prompt.
        if stdin().is_terminal() && stderr().is_terminal() {
            return;
        }
        assert!(confirm("This deletes all.", false, NonInteractive::Done).is_ok());
        assert!(confirm("This deletes all.", true, NonInteractive::Refused).is_ok());
        let error = confirm("This deletes all.", false, NonInteractive::Refused).unwrap_err();
        assert_eq!(error.to_string(), "This deletes all. Pass --yes to confirm");
    }
}
