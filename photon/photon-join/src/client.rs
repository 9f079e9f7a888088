//! The join client: discovers and verifies the cloud, then requests admission.

use std::{io, time::Duration};

use photon_join_proto::v1::{JoinRequest, JoinResponse, joining_client::JoiningClient};
use photon_runtime::{ClientTls, IntroductionError, client::ClientError};
use tonic::{Code, Request, Status};

use crate::{CredentialStore, JoinToken, credentials::BYTES_MAX, worker::Worker};

/// How long the cloud may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// Why a machine is not in the cloud.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No machine of the cloud could be asked. Nothing has changed.
    #[error(transparent)]
    Introduction(#[from] IntroductionError),
    /// The cloud cannot be called. Nothing has changed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The token names nobody. Nothing has changed.
    #[error("the join token names no address")]
    Nowhere,
    /// The cloud has refused. Nothing has changed.
    #[error("{0}")]
    Refused(String),
    /// There was no answer. The machine may be let in; it is safe to ask again.
    #[error("the cloud has not answered: {0}; type the same command again")]
    Lost(String),
    /// This machine has nothing to call with.
    #[error("the cloud cannot be called")]
    Runtime(#[source] io::Error),
}

impl JoinError {
    /// Whether the machine is certainly not let in.
    pub fn has_changed_nothing(&self) -> bool {
        !matches!(self, Self::Lost(_))
    }
}

/// Asks the cloud that has made this token to let this machine in, and waits for the answer. The secret is added to the request.
///
/// # Errors
/// [`JoinError`]
pub fn ask(token: &JoinToken, request: JoinRequest) -> Result<JoinResponse, JoinError> {
    let mut failed = JoinError::Nowhere;
    for address in token.addresses() {
        match token.authority().authority_pem(*address) {
            Ok(authority) => {
                let tls = ClientTls { ca_pem: Some(authority.into_bytes()), ..ClientTls::default() };
                let request = JoinRequest { secret: token.secret().to_vec().into(), ..request };
                return call(&tls, &format!("https://{address}"), request);
            }
            // Another one may be there.
            Err(error) => failed = error.into(),
        }
    }
    Err(failed)
}

/// Whether the cloud of a token says that the machine with these papers was removed. No answer is a no.
pub fn is_removed(token: &JoinToken, papers: CredentialStore) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let both = runtime.ok().zip(Worker::new(papers).ok());
    both.is_some_and(|(runtime, worker)| runtime.block_on(worker.is_removed(token.addresses())))
}

fn call(tls: &ClientTls, endpoint: &str, request: JoinRequest) -> Result<JoinResponse, JoinError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(JoinError::Runtime)?.block_on(async {
        let channel = tls.endpoint(endpoint)?.connect_lazy();
        let mut client = JoiningClient::new(channel).max_decoding_message_size(BYTES_MAX);
        let mut request = Request::new(request);
        request.metadata_mut().insert(crate::backends::SUPPORT_HEADER, 1.into());
        request.set_timeout(ANSWER_WITHIN);
        let answer = client.join(request).await.map_err(|status| refusal(tls, &status))?;
        Ok(answer.into_inner())
    })
}

/// What a refusal means: the service says by its code whether anything can have changed.
fn refusal(tls: &ClientTls, status: &Status) -> JoinError {
    let words = tls.explain(status);
    match status.code() {
        Code::PermissionDenied | Code::AlreadyExists | Code::FailedPrecondition | Code::InvalidArgument => {
            JoinError::Refused(words)
        }
        _ => JoinError::Lost(words),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_knows_whether_it_may_be_let_in() {
        let tls = ClientTls::default();
        assert!(refusal(&tls, &Status::permission_denied("the join token was used")).has_changed_nothing());
        assert!(!refusal(&tls, &Status::unavailable("away")).has_changed_nothing());
    }
}
