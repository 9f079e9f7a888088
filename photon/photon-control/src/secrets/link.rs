//! A connection to another node, on which both sides are identified by their node keys alone.
//!
//! The CA and the clock play no part. A node can therefore catch up after its CA was replaced, and a stolen CA
//! key does not reveal the new secrets.

use std::{sync::Arc, time::Duration};

use metadata_store::Cause;
use photon_cluster::{
    CredentialStore, join_service_address,
    secrets::{Ledger, Peer, Peers, Versions},
};
use photon_join_proto::v1::{GetChangesRequest, secret_changes_client::SecretChangesClient};
use photon_runtime::https::crypto_provider;
use photon_runtime::pki::{is_proof, prove, sha256_hex};
use rustls::{
    CertificateError, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::{
    Code,
    transport::{Channel, ClientTlsConfig, Endpoint},
};

const TIMEOUT: Duration = Duration::from_millis(1_500);

/// What the caller has.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) peers_version: u64,
    pub(super) versions: Versions,
    pub(super) is_voter: bool,
}

/// What the caller lacks, and the state of the node that answers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) peers: Option<Peers>,
    pub(super) changes: Ledger,
    pub(super) report: Report,
}

/// How far a node is.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// The changes that all its running processes have loaded.
    pub(super) loaded: Versions,
    /// Why it is no further.
    pub(super) obstacle: Option<String>,
}

#[derive(Debug)]
pub(super) struct Link {
    client: SecretChangesClient<Channel>,
    /// The request without its query.
    template: GetChangesRequest,
}

impl Link {
    pub(super) fn new(store: &CredentialStore, peer: &Peer) -> Result<Self, Cause> {
        let algorithms = crypto_provider().signature_verification_algorithms;
        let verifier = Arc::new(PinnedKey { sha256: peer.key_sha256.clone(), algorithms });
        let endpoint = Endpoint::from_shared(format!("https://{}", join_service_address(peer.address)))?;
        let endpoint =
            endpoint.tls_config_with_verifier(ClientTlsConfig::new().domain_name("localhost"), verifier)?;
        let client = SecretChangesClient::new(endpoint.connect_timeout(TIMEOUT).connect_lazy());
        Ok(Self { client, template: signed_request(store, &peer.key_sha256)? })
    }

    /// Returns `None` if the node does not answer. A refusal becomes the obstacle of an empty answer.
    pub(super) async fn ask(&mut self, query: &Query) -> Option<Answer> {
        let request =
            GetChangesRequest { query: serde_json::to_string(query).ok()?, ..self.template.clone() };
        let obstacle = match timeout(TIMEOUT, self.client.get_changes(request)).await.ok()? {
            Ok(response) => match serde_json::from_str(&response.get_ref().answer) {
                Ok(answer) => return Some(answer),
                Err(_quotes_secrets) => "its answer is not valid".to_owned(),
            },
            Err(status) => match status.code() {
                Code::Unimplemented => {
                    "it runs an earlier release; upgrade it, or copy tokens.toml and sealing.toml to it"
                        .to_owned()
                }
                Code::PermissionDenied | Code::FailedPrecondition => status.message().to_owned(),
                _ => return None,
            },
        };
        Some(Answer { report: Report { obstacle: Some(obstacle), ..Report::default() }, ..Answer::default() })
    }
}

/// Only the recipient sees the signature, and no other node accepts it.
pub(super) fn signed_request(store: &CredentialStore, recipient: &str) -> Result<GetChangesRequest, Cause> {
    Ok(GetChangesRequest {
        public_key: store.node_public_key()?.into(),
        signature: prove(&store.node_private_key()?, &message_to_sign(recipient))?.into(),
        query: String::new(),
    })
}

/// Returns the node that has signed a request to `own_key`.
pub(super) fn identify<'a>(request: &GetChangesRequest, own_key: &str, peers: &'a Peers) -> Option<&'a Peer> {
    let caller = peers.find(&sha256_hex(&request.public_key))?;
    is_proof(&request.public_key, &message_to_sign(own_key), &request.signature).then_some(caller)
}

fn message_to_sign(recipient: &str) -> Vec<u8> {
    format!("photon-join secrets {recipient}").into_bytes()
}

/// Accepts a server that proves that it has one key.
#[derive(Debug)]
struct PinnedKey {
    sha256: String,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedKey {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let key = ParsedCertificate::try_from(end_entity)?.subject_public_key_info();
        if sha256_hex(&key) != self.sha256 {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use photon_runtime::pki::{self, Certified, Validity};
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    #[test]
    fn another_key_from_the_same_ca_is_refused() {
        let validity = Validity::days(1).unwrap();
        let ca = pki::create_ca("photon", validity).unwrap();
        let [pinned, other] =
            ["n1"; 2].map(|name| pki::issue_to_person(&ca, name, validity).unwrap().cert_pem);
        let algorithms = crypto_provider().signature_verification_algorithms;
        let verifier = PinnedKey { sha256: Certified::of_pem(&pinned).unwrap().key_sha256, algorithms };
        let accepts = |pem: &str| {
            let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            let name = "localhost".try_into().unwrap();
            verifier.verify_server_cert(&certificate, &[], &name, &[], UnixTime::now()).is_ok()
        };

        assert!(accepts(&pinned));
        assert!(!accepts(&other));
    }
}
