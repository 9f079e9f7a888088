//! Order errors, which are stored in the certificate's record.

use instant_acme::Error;
use photon_runtime::errors::chain;

use super::{
    http::{CaRejection, describe_problem, is_transient_problem},
    schedule::Failure,
};
use crate::{certificates::VaultError, editor::EditError, spec::InvalidField};

/// The length at which a stored failure reason is truncated.
const CHARS_MAX: usize = 1_000;

/// The reason why an order failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    /// The CA rejected a request. `subject` is a host name or "the order".
    #[error("the CA rejected {subject}: {reason}")]
    Refused { subject: String, reason: String, retry_after_unix_ms: u64, is_transient: bool },
    /// Another challenge type may succeed.
    #[error("the CA rejected {host}: {reason}")]
    NotValidated { host: String, reason: String },
    #[error("{0}")]
    AllChallengesFailed(String),
    #[error("could not reach the CA: {0}")]
    Unreachable(String),
    #[error("timed out waiting for the CA")]
    Timeout,
    #[error("these nodes are not serving the challenge yet: {0}")]
    NodesLagging(String),
    #[error("no load balancer node is available to serve the challenge")]
    NoNode,
    #[error("could not generate a key")]
    NoKey(#[from] rcgen::Error),
    #[error("the issued certificate is unusable")]
    Unusable(#[from] InvalidField),
    #[error(transparent)]
    Unsealed(#[from] VaultError),
    #[error(transparent)]
    Edit(#[from] EditError),
    /// The order is no longer needed, or another process has taken it over.
    #[error("another process took over the order")]
    ClaimLost,
}

impl OrderError {
    pub(super) fn refused(reason: String) -> Self {
        Self::Refused { subject: "the order".to_owned(), reason, retry_after_unix_ms: 0, is_transient: false }
    }

    /// Attributes a rejection to `host`.
    pub(super) fn for_host(self, host: &str) -> Self {
        match self {
            Self::Refused { reason, retry_after_unix_ms, is_transient, .. } => {
                Self::Refused { subject: host.to_owned(), reason, retry_after_unix_ms, is_transient }
            }
            other => other,
        }
    }

    /// Converts the error into the form that is stored in the record.
    pub(super) fn failure(&self) -> Failure {
        let barred_until_unix_ms = match self {
            Self::Refused { retry_after_unix_ms, .. } => *retry_after_unix_ms,
            _ => 0,
        };
        // Only a permanent rejection abandons the order. An unusable certificate may become valid, for
        // example if the local clock is wrong, and then need not be issued again.
        let is_refused = matches!(
            self,
            Self::Refused { is_transient: false, .. }
                | Self::NotValidated { .. }
                | Self::AllChallengesFailed(_)
        );
        Failure { reason: sanitize(&chain(self).to_string()), is_refused, barred_until_unix_ms }
    }
}

/// Makes `text` one bounded line that is safe for a terminal. CAs quote the validation response, which can
/// contain anything.
fn sanitize(text: &str) -> String {
    let plain = text.chars().map(|character| if character.is_control() { ' ' } else { character });
    plain.take(CHARS_MAX).collect()
}

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        match error {
            // The library gives up after several rejected nonces, but the order is still valid.
            Error::Api(problem) => Self::Refused {
                subject: "the order".to_owned(),
                reason: describe_problem(&problem),
                retry_after_unix_ms: 0,
                is_transient: is_transient_problem(&problem),
            },
            Error::Str(message) => Self::refused(message.to_owned()),
            Error::Timeout(_) => Self::Timeout,
            Error::Other(other) => match other.downcast::<CaRejection>() {
                Ok(rejection) => {
                    let CaRejection { reason, retry_after_unix_ms, is_transient } = *rejection;
                    Self::Refused {
                        subject: "the order".to_owned(),
                        reason,
                        retry_after_unix_ms,
                        is_transient,
                    }
                }
                Err(other) => Self::Unreachable(chain(other.as_ref()).to_string()),
            },
            // These errors already include their sources in their messages.
            other => Self::Unreachable(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use instant_acme::Problem;

    use super::*;

    #[test]
    fn failure_has_ca_reason_host_and_retry_class() {
        let rejection =
            CaRejection { reason: "no such host".to_owned(), retry_after_unix_ms: 7, is_transient: false };
        let failure =
            OrderError::from(Error::Other(Box::new(rejection.clone()))).for_host("a.example").failure();
        let reason = "the CA rejected a.example: no such host".to_owned();
        assert_eq!(failure, Failure { reason, is_refused: true, barred_until_unix_ms: 7 });
        let busy = CaRejection { is_transient: true, ..rejection };
        let failure = OrderError::from(Error::Other(Box::new(busy))).for_host("a.example").failure();
        assert_eq!((failure.is_refused, failure.barred_until_unix_ms), (false, 7));
        let problem = |kind: &str| -> Problem {
            serde_json::from_str(&format!(r#"{{"type":"urn:ietf:params:acme:error:{kind}"}}"#)).unwrap()
        };
        let is_refused = |kind| OrderError::from(Error::Api(problem(kind))).failure().is_refused;
        assert!(is_refused("unauthorized") && !is_refused("badNonce"), "a bad nonce is transient");
        let unusable =
            OrderError::from(InvalidField::new("certificate", "one of tomorrow", "one that is valid"));
        assert!(!unusable.failure().is_refused, "reissuing would count against rate limits");
        let long = OrderError::refused(format!("\u{1b}[2J\n{}", "a".repeat(2_000))).failure().reason;
        assert!(long.len() == CHARS_MAX && !long.contains(char::is_control));
        let unreachable =
            OrderError::from(Error::Other("connection refused".into())).for_host("a.example").failure();
        assert_eq!(
            (unreachable.reason.as_str(), unreachable.is_refused),
            ("could not reach the CA: connection refused", false)
        );
    }
}
