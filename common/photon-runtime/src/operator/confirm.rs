//! A question before something that cannot be taken back.

use std::io::{BufRead as _, IsTerminal as _, Write as _, stderr, stdin};

use super::Misuse;

/// What happens where there is no terminal, and so nobody to ask.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alone {
    /// It is done: scripts that were written before there was a question go on working.
    Done,
    /// It is refused without `--yes`.
    Refused,
}

/// Asks before something that cannot be taken back, unless the answer was given by `--yes`. `what` is a sentence of what is
/// about to happen, such as `This deletes zone example.org. with 12 record sets.`
///
/// # Errors
/// [`Misuse`] when it is not wanted, or `--yes` is needed.
pub fn confirm(what: &str, yes: bool, alone: Alone) -> Result<(), Misuse> {
    if yes {
        return Ok(());
    }
    let is_asked = stdin().is_terminal() && stderr().is_terminal();
    match (is_asked, alone) {
        (true, _) if ask(what) => Ok(()),
        (true, _) => Err(Misuse("nothing was changed".to_owned())),
        (false, Alone::Done) => Ok(()),
        (false, Alone::Refused) => Err(Misuse(format!("{what} Pass --yes to confirm"))),
    }
}

/// Whether the answer begins with a y.
fn ask(what: &str) -> bool {
    let mut answer = String::new();
    // Who cannot be asked has not agreed.
    let asked = write!(stderr().lock(), "{what} Go on? [y/N] ").and_then(|()| stderr().flush());
    asked.and_then(|()| stdin().lock().read_line(&mut answer)).is_ok()
        && answer.trim_start().starts_with(['y', 'Y'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_terminal_the_verb_decides_and_yes_is_always_enough() {
        // Tests have no terminal on both ends under a runner; with one, there is nothing to test here.
        if stdin().is_terminal() && stderr().is_terminal() {
            return;
        }
        assert!(confirm("This deletes all.", false, Alone::Done).is_ok());
        assert!(confirm("This deletes all.", true, Alone::Refused).is_ok());
        let refused = confirm("This deletes all.", false, Alone::Refused).unwrap_err();
        assert_eq!(refused.to_string(), "This deletes all. Pass --yes to confirm");
    }
}
