//! Order errors, which are stored in the certificate's record.

use instant_acme::Error;
use photon_runtime::errors::chain;

use super::{
    http::{Refusal, is_passing, words},
    schedule::Failure,
};
use crate::{certificates::Unsealed, editor::EditError, spec::Invalid};

/// Longest reason that is kept.
const CHARS_MAX: usize = 500;

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    /// The CA does not sign, and says why.
    #[error("the CA rejected {what}: {why}")]
    Refused { what: String, why: String, until_unix_ms: u64, is_passing: bool },
    #[error("could not reach the CA: {0}")]
    Unasked(String),
    #[error("timed out waiting for the CA")]
    Slow,
    #[error("these nodes are not serving the challenge yet: {0}")]
    Behind(String),
    #[error("no load balancer node is available to serve the challenge")]
    NoMachine,
    #[error("could not generate a key")]
    NoKey(#[from] rcgen::Error),
    #[error("the issued certificate is unusable")]
    Unusable(#[from] Invalid),
    #[error(transparent)]
    Unsealed(#[from] Unsealed),
    #[error(transparent)]
    Edit(#[from] EditError),
    /// Nobody waits for this order any more, or somebody else goes on with it.
    #[error("another process took over the order")]
    Lost,
}

impl OrderError {
    pub(super) fn refused(why: String) -> Self {
        Self::Refused { what: "the order".to_owned(), why, until_unix_ms: 0, is_passing: false }
    }

    /// The CA has refused something for this host.
    pub(super) fn about(self, host: &str) -> Self {
        match self {
            Self::Refused { why, until_unix_ms, is_passing, .. } => {
                Self::Refused { what: host.to_owned(), why, until_unix_ms, is_passing }
            }
            other => other,
        }
    }

    /// The same for the record.
    pub(super) fn failure(&self) -> Failure {
        let barred_until_unix_ms = match self {
            Self::Refused { until_unix_ms, .. } => *until_unix_ms,
            _ => 0,
        };
        // What cannot be used now may be later, as when our clock is wrong; and the CA need not sign it again.
        let is_refused = matches!(self, Self::Refused { is_passing: false, .. });
        Failure { why: line(&chain(self).to_string()), is_refused, barred_until_unix_ms }
    }
}

/// One line for a terminal. CAs quote what they were answered, which may be anything.
fn line(text: &str) -> String {
    let plain = text.chars().map(|character| if character.is_control() { ' ' } else { character });
    plain.take(CHARS_MAX).collect()
}

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        match error {
            // After some nonces that the CA did not take, the library gives up. The order is as good as before.
            Error::Api(problem) => Self::Refused {
                what: "the order".to_owned(),
                why: words(&problem),
                until_unix_ms: 0,
                is_passing: is_passing(&problem),
            },
            Error::Str(what) => Self::refused(what.to_owned()),
            Error::Timeout(_) => Self::Slow,
            Error::Other(other) => match other.downcast::<Refusal>() {
                Ok(refusal) => {
                    let Refusal { why, until_unix_ms, is_passing } = *refusal;
                    Self::Refused { what: "the order".to_owned(), why, until_unix_ms, is_passing }
                }
                Err(other) => Self::Unasked(chain(other.as_ref()).to_string()),
            },
            // Their messages have their sources in them.
            other => Self::Unasked(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use instant_acme::Problem;

    use super::*;

    #[test]
    fn reason_of_the_ca_is_told_with_its_host() {
        let refusal = Refusal { why: "no such host".to_owned(), until_unix_ms: 7, is_passing: false };
        let failure = OrderError::from(Error::Other(Box::new(refusal.clone()))).about("a.example").failure();
        let why = "the CA rejected a.example: no such host".to_owned();
        assert_eq!(failure, Failure { why, is_refused: true, barred_until_unix_ms: 7 });
        let busy = Refusal { is_passing: true, ..refusal };
        let failure = OrderError::from(Error::Other(Box::new(busy))).about("a.example").failure();
        assert_eq!((failure.is_refused, failure.barred_until_unix_ms), (false, 7));
        let problem = |kind: &str| -> Problem {
            serde_json::from_str(&format!(r#"{{"type":"urn:ietf:params:acme:error:{kind}"}}"#)).unwrap()
        };
        let is_refused = |kind| OrderError::from(Error::Api(problem(kind))).failure().is_refused;
        assert!(is_refused("unauthorized") && !is_refused("badNonce"), "the order can go on");
        let unusable = OrderError::from(Invalid::new("certificate", "one of tomorrow", "one that is valid"));
        assert!(!unusable.failure().is_refused, "the CA has signed it, and counts that");
        let long = OrderError::refused(format!("\u{1b}[2J\n{}", "a".repeat(2_000))).failure().why;
        assert!(long.len() == CHARS_MAX && !long.contains(char::is_control));
        let away = OrderError::from(Error::Other("connection refused".into())).about("a.example").failure();
        assert_eq!(
            (away.why.as_str(), away.is_refused),
            ("could not reach the CA: connection refused", false)
        );
    }
}
