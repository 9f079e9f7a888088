//! Asks another node for changed secrets. Both sides are identified by their node keys alone, so a stolen CA key
//! does not reveal them.

use std::time::Duration;

use metadata_store::Cause;
use photon_cluster::{
    CredentialStore,
    node_keys::NodeChannel,
    secrets::{Ledger, Peer, Peers, Versions},
};
use photon_join_proto::v1::{GetChangesRequest, secret_changes_client::SecretChangesClient};
use photon_runtime::pki::{is_proof, prove, sha256_hex};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::{Code, transport::Channel};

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
        let link = NodeChannel::new(peer.address, vec![peer.key_sha256.clone()], TIMEOUT)?;
        let client = SecretChangesClient::new(link.channel());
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
