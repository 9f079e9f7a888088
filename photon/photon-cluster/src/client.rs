//! The join client: discovers and verifies the cloud, then requests admission.

use std::{io, time::Duration};

use photon_join_proto::v1::{JoinRequest, JoinResponse, joining_client::JoiningClient};
use photon_runtime::{CaDiscoveryError, ClientTls, client::ClientError};
use tonic::{Code, Request, Status};

use crate::{CredentialStore, JoinToken, credentials::RESPONSE_BYTES_MAX, worker::Worker};

const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
const NOT_A_VOTER: &str = "the token names a node that is no longer a voter; create a new token";

/// An error from joining a cloud.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// None of the token's addresses could be reached and verified. Nothing has changed.
    #[error(transparent)]
    Introduction(#[from] CaDiscoveryError),
    /// The gRPC client could not be set up. Nothing has changed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The token contains no address. Nothing has changed.
    #[error("the join token names no address")]
    Nowhere,
    /// The cloud rejected the request. Nothing has changed.
    #[error("{0}")]
    Refused(String),
    /// The outcome is unknown: the node may have been admitted. Retrying is safe.
    #[error("the cloud did not respond: {0}; run the same command again")]
    Lost(String),
    /// The async runtime could not be created.
    #[error("the cloud cannot be called")]
    Runtime(#[source] io::Error),
}

impl JoinError {
    /// Returns true if the node was definitely not admitted.
    pub fn has_changed_nothing(&self) -> bool {
        !matches!(self, Self::Lost(_))
    }
}

/// Sends a join request to the cloud that issued `token` and blocks until it responds. Adds the token's
/// secret to the request.
pub fn request_admission(token: &JoinToken, request: JoinRequest) -> Result<JoinResponse, JoinError> {
    let mut last_error = JoinError::Nowhere;
    for address in token.addresses() {
        match token.authority().authority_pem(*address) {
            Ok(authority) => {
                let tls = ClientTls { ca_pem: Some(authority.into_bytes()), ..ClientTls::default() };
                let request = JoinRequest { secret: token.secret().to_vec().into(), ..request.clone() };
                match call(&tls, &format!("https://{address}"), request) {
                    Err(JoinError::Refused(message)) if message == NOT_A_VOTER => {
                        last_error = JoinError::Refused(message)
                    }
                    result => return result,
                }
            }
            // Try the next address.
            Err(error) => last_error = error.into(),
        }
    }
    Err(last_error)
}

/// Returns true if the token's cloud reports that the node with these credentials was removed. Returns false
/// if no voter responds.
pub fn is_removed(token: &JoinToken, credential_store: CredentialStore) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (Ok(runtime), Ok(worker)) = (runtime, Worker::new(credential_store)) else { return false };
    runtime.block_on(worker.is_removed(token.addresses()))
}

fn call(tls: &ClientTls, endpoint: &str, request: JoinRequest) -> Result<JoinResponse, JoinError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(JoinError::Runtime)?.block_on(async {
        let channel = tls.endpoint(endpoint)?.connect_lazy();
        let mut client = JoiningClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let mut request = Request::new(request);
        request.metadata_mut().insert(crate::backends::SUPPORT_HEADER, 1.into());
        request.set_timeout(JOIN_TIMEOUT);
        let response = client.join(request).await.map_err(|status| classify_status(tls, &status))?;
        Ok(response.into_inner())
    })
}

/// Classifies a failed call by its status code as a definite rejection or an unknown outcome.
fn classify_status(tls: &ClientTls, status: &Status) -> JoinError {
    let message = tls.explain(status);
    match status.code() {
        Code::PermissionDenied | Code::AlreadyExists | Code::FailedPrecondition | Code::InvalidArgument => {
            JoinError::Refused(message)
        }
        Code::Unimplemented => JoinError::Refused(NOT_A_VOTER.to_owned()),
        _ => JoinError::Lost(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_is_distinguished_from_unknown_outcome() {
        let tls = ClientTls::default();
        assert!(
            classify_status(&tls, &Status::permission_denied("the join token was used"))
                .has_changed_nothing()
        );
        assert!(!classify_status(&tls, &Status::unavailable("unreachable")).has_changed_nothing());
    }
}
