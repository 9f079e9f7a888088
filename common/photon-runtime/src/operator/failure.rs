//! Error messages and exit codes, shared by all CLIs.
//!
//! No message shows a secret: each goes through [`crate::secret::hide`].

use std::{error::Error, fmt::Write as _, io::Write as _, process::ExitCode};

use photon_dial::words;
use tonic::{Code, Status};

use crate::secret::hide;

/// The kinds of failure that scripts tell apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// It did not work.
    Failure = 1,
    /// What was asked for is not there.
    NotFound = 3,
    /// Somebody else was first, or something is in the way.
    Conflict = 4,
    /// The cluster, or a part of it, does not answer or is not ready.
    Unavailable = 5,
    /// The command line, the context or the configuration is wrong (`EX_USAGE`).
    Usage = 64,
}

/// A mistake in what was asked, found before anything was changed; exits with 64.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Misuse(pub String);

impl Exit {
    /// The kind of a call's failure.
    pub fn of(code: Code) -> Self {
        match code {
            Code::InvalidArgument => Self::Usage,
            Code::NotFound => Self::NotFound,
            Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition => Self::Conflict,
            // tonic's own deadline, on this side, comes as CANCELLED.
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => Self::Unavailable,
            _ => Self::Failure,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Prints clap's own message; `--help` and `--version` are no failures.
pub fn usage(error: &clap::Error) -> ExitCode {
    let text = error.render().to_string();
    // A closed stdout or stderr leaves nobody to tell.
    match hide(&text) {
        hidden if hidden == text => drop(error.print()),
        hidden => drop(write!(std::io::stderr().lock(), "{hidden}")),
    }
    if error.use_stderr() { Exit::Usage.into() } else { ExitCode::SUCCESS }
}

/// Prints a failure with its causes and what to do next, and gives back its exit code.
pub fn report(error: &(dyn Error + 'static), next: Option<&str>, exit: Exit) -> ExitCode {
    // A closed stderr leaves nobody to tell.
    drop(write!(std::io::stderr().lock(), "{}", describe(error, next)));
    exit.into()
}

/// What to do where no node could be called; `words` say why.
pub fn unreached(words: &str) -> &'static str {
    if words.contains("certificate") || words.contains("TLS") {
        "compare the CA and the certificate with the cluster's: --ca, --cert and --key, or photon context show"
    } else {
        "check that the nodes are running at these addresses: --endpoints, or photon context show"
    }
}

/// What [`report`] prints.
fn describe(error: &(dyn Error + 'static), next: Option<&str>) -> String {
    let mut text = String::new();
    for (depth, cause) in std::iter::successors(Some(error), source).enumerate() {
        let label = if depth == 0 { "error: " } else { "  because: " };
        let status = cause.downcast_ref::<Status>();
        let cause = status.map_or_else(|| cause.to_string(), words);
        let _infallible = writeln!(text, "{label}{cause}");
        // What is behind it is in its words.
        if status.is_some() {
            break;
        }
    }
    if let Some(next) = next {
        let _infallible = writeln!(text, "  next: {next}");
    }
    hide(&text).into_owned()
}

fn source<'a>(error: &&'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    (*error).source()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("zone example.org. was not created")]
    struct Outer(#[source] Status);

    #[test]
    fn message_tells_what_why_and_what_next() {
        let error = Outer(Status::unavailable("the metadata store has no leader"));
        expect_test::expect![[r#"
            error: zone example.org. was not created
              because: the metadata store has no leader
              next: photon status
        "#]]
        .assert_eq(&describe(&error, Some("photon status")));
    }

    #[test]
    fn exit_codes_tell_kinds_of_failure_apart() {
        let codes =
            [Code::InvalidArgument, Code::NotFound, Code::AlreadyExists, Code::Unavailable, Code::Internal]
                .map(|code| Exit::of(code) as u8);
        assert_eq!(codes, [64, 3, 4, 5, 1]);
    }

    #[test]
    fn nobody_looks_for_a_dead_node_where_a_certificate_is_wrong() {
        assert!(unreached("its certificate is not signed by the CA that was given").starts_with("compare"));
        assert!(
            unreached("nothing is listening there (connection refused)")
                .starts_with("check that the nodes are running")
        );
    }

    #[test]
    fn token_in_a_message_is_not_shown() {
        let token = crate::Token::generate();
        let error = Misuse(format!("{} is no file", token.expose()));
        assert_eq!(describe(&error, None), "error: pct_<hidden> is no file\n");
    }
}
