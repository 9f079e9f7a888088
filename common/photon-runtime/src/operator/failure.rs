//! Error messages and exit codes, shared by all CLIs.
//!
//! No message shows a secret: each goes through [`crate::secret::hide`].

use std::{error::Error, fmt::Write as _, io::Write as _, process::ExitCode};

use photon_dial::describe_status;
use tonic::{Code, Status};

use crate::secret::hide;

/// Exit codes, which let scripts distinguish kinds of failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// A failure without a more specific code.
    Failure = 1,
    /// The requested resource does not exist.
    NotFound = 3,
    /// The resource already exists, was changed concurrently, or fails a precondition.
    Conflict = 4,
    /// The cluster, or a part of it, is unreachable or not ready.
    Unavailable = 5,
    /// The command line, the context or the configuration is wrong (`EX_USAGE`).
    Usage = 64,
}

/// A usage error, detected before any change was made. Its exit code is 64.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Misuse(pub String);

impl Exit {
    /// Returns the exit code for a gRPC status code.
    pub fn of(code: Code) -> Self {
        match code {
            Code::InvalidArgument => Self::Usage,
            Code::NotFound => Self::NotFound,
            Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition => Self::Conflict,
            // tonic reports a client-side timeout as CANCELLED.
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

/// Prints a clap error with secrets redacted, and returns its exit code. `--help` and `--version` succeed.
pub fn usage(error: &clap::Error) -> ExitCode {
    let text = error.render().to_string();
    // Ignore write errors: stdout or stderr may be closed.
    match hide(&text) {
        redacted if redacted == text => drop(error.print()),
        redacted => drop(write!(std::io::stderr().lock(), "{redacted}")),
    }
    if error.use_stderr() { Exit::Usage.into() } else { ExitCode::SUCCESS }
}

/// Prints an error with its causes and a hint about what to do next, and returns the exit code.
pub fn report(error: &(dyn Error + 'static), hint: Option<&str>, exit: Exit) -> ExitCode {
    // Ignore write errors: stderr may be closed.
    drop(write!(std::io::stderr().lock(), "{}", describe(error, hint)));
    exit.into()
}

/// Suggests a fix when no node is reachable, based on the connection error's `message`.
pub fn connection_hint(message: &str) -> &'static str {
    if message.contains("certificate") || message.contains("TLS") {
        "compare the CA and the certificate with the cluster's: --ca, --cert and --key, or photon context show"
    } else {
        "check that the nodes are running at these addresses: --endpoints, or photon context show"
    }
}

/// Formats the message for [`report`].
fn describe(error: &(dyn Error + 'static), hint: Option<&str>) -> String {
    let mut text = String::new();
    for (depth, cause) in std::iter::successors(Some(error), source).enumerate() {
        let label = if depth == 0 { "error: " } else { "  because: " };
        let status = cause.downcast_ref::<Status>();
        let cause = status.map_or_else(|| cause.to_string(), describe_status);
        let _infallible = writeln!(text, "{label}{cause}");
        // The description of a status already includes its causes.
        if status.is_some() {
            break;
        }
    }
    if let Some(hint) = hint {
        let _infallible = writeln!(text, "  next: {hint}");
    }
    crate::output::printable_lines(&hide(&text)).into_owned()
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
    fn message_has_error_cause_and_hint() {
        let error = Outer(Status::unavailable("the metadata store has no leader"));
        expect_test::expect![[r#"
            error: zone example.org. was not created
              because: the metadata store has no leader
              next: photon status
        "#]]
        .assert_eq(&describe(&error, Some("photon status")));
    }

    #[test]
    fn grpc_codes_map_to_exit_codes() {
        let codes =
            [Code::InvalidArgument, Code::NotFound, Code::AlreadyExists, Code::Unavailable, Code::Internal]
                .map(|code| Exit::of(code) as u8);
        assert_eq!(codes, [64, 3, 4, 5, 1]);
    }

    #[test]
    fn hint_distinguishes_certificate_and_connection_errors() {
        assert!(
            connection_hint("its certificate is not signed by the CA that was given").starts_with("compare")
        );
        assert!(
            connection_hint("nothing is listening there (connection refused)")
                .starts_with("check that the nodes are running")
        );
    }

    #[test]
    fn token_in_message_is_redacted() {
        let token = crate::Token::generate();
        let error = Misuse(format!("{} is no file", token.expose()));
        assert_eq!(describe(&error, None), "error: pct_<hidden> is no file\n");
    }
}
