//! Stops the voters that a recovery has left behind, which could otherwise form a second cloud.
//!
//! The nodes of a recovered cloud publish signed notices. Every voter polls the nodes in its own
//! roster, and marks itself as removed when it finds a notice that applies to it. That ends its processes.
//!
//! # Invariants
//! - A notice counts only if a voter in the recipient's roster has signed it. The CA key is not enough,
//!   because removed voters have it.
//! - Notices are never pushed, so a trial restore at another address does not stop the original cloud.
//! - Neither side needs a quorum, and no data is deleted.

mod notice;
#[cfg(test)]
mod tests;

use std::{net::IpAddr, time::Duration};

use futures::future::join_all;
use photon_join_proto::v1::{
    CheckKeyRequest, CheckKeyResponse,
    removals_client::RemovalsClient,
    removals_server::{Removals, RemovalsServer},
};
use photon_runtime::{
    ClientTls, Condition,
    errors::chain,
    next_tick,
    pki::sha256_hex,
    roster::{REMOVED_FILE, Roster, RosterNode},
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::{CredentialError, CredentialStore, join_service_address};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(2);
/// Each round polls all voters and this many workers, so its cost does not grow with the cloud.
const WORKERS_PER_ROUND: usize = 4;
const REQUEST_BYTES_MAX: usize = 1 << 10;
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Publishes this node's notices.
#[derive(Debug)]
pub struct Publisher(CredentialStore);

impl Publisher {
    /// Returns the gRPC service for the notices in `credential_store`.
    pub fn service(credential_store: CredentialStore) -> RemovalsServer<Self> {
        RemovalsServer::new(Self(credential_store)).max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    fn check(&self, key_sha256: &str) -> Result<CheckKeyResponse, CredentialError> {
        let roster = self.0.roster()?;
        let is_listed = |key: &str| roster.machines.iter().any(|node| node.keys.contains(key));
        if is_listed(key_sha256) {
            return Ok(CheckKeyResponse { is_listed: true, notices: Vec::new() });
        }
        let mut notices = self.0.notices();
        notices.retain(|notice| match notice.removed_key_sha256.as_str() {
            // A backup's notice stays secret as long as its signer belongs to this cloud.
            "" => !roster.machines.is_empty() && !is_listed(&sha256_hex(&notice.signer)),
            removed => removed == key_sha256,
        });
        Ok(CheckKeyResponse { is_listed: false, notices })
    }
}

#[tonic::async_trait]
impl Removals for Publisher {
    async fn check_key(
        &self,
        request: Request<CheckKeyRequest>,
    ) -> Result<Response<CheckKeyResponse>, Status> {
        let response = self.check(&request.get_ref().key_sha256);
        response.map(Response::new).map_err(|error| Status::unavailable(error.to_string()))
    }
}

/// Polls the other nodes for this voter's removal. The process is not ready before the first round ends.
pub async fn watch(credential_store: CredentialStore, condition: Condition) {
    condition.not_ready("checking whether this node was removed");
    for round in 0..usize::MAX {
        match poll(&credential_store, round).await {
            Ok(None) => condition.ok(),
            Ok(Some(message)) => {
                condition.not_ready(&message);
                if let Err(error) = credential_store.write(REMOVED_FILE, message.as_bytes()) {
                    tracing::error!(error = %chain(&error), "this node was removed; stop it: photon down");
                }
            }
            Err(error) => condition.not_ready(chain(&error).to_string()),
        }
        next_tick(POLL_INTERVAL).await;
    }
}

async fn poll(credential_store: &CredentialStore, round: usize) -> Result<Option<String>, CredentialError> {
    let ca_pem = Some(credential_store.authority_pem()?.into_bytes());
    let tls = ClientTls { ca_pem, ..ClientTls::default() };
    let own_key = sha256_hex(&credential_store.node_public_key()?);
    let roster = credential_store.roster()?;
    Ok(find_removal(&roster, &own_key, round, |address, key| query(&tls, address, key)).await)
}

async fn query(tls: &ClientTls, address: IpAddr, key_sha256: String) -> Option<CheckKeyResponse> {
    let channel = tls.endpoint(&format!("https://{}", join_service_address(address))).ok()?.connect_lazy();
    let mut client = RemovalsClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let response = timeout(TIMEOUT, client.check_key(CheckKeyRequest { key_sha256 })).await;
    Some(response.ok()?.ok()?.into_inner())
}

/// Returns the message for the operator if a node proves that the voter with `own_key` was removed.
async fn find_removal<F: Future<Output = Option<CheckKeyResponse>>>(
    roster: &Roster,
    own_key: &str,
    round: usize,
    query: impl Fn(IpAddr, String) -> F,
) -> Option<String> {
    let peers = select_peers(roster, own_key, round);
    let responses = join_all(peers.iter().map(|peer| query(peer.address, own_key.to_owned()))).await;
    let mut witnesses = Vec::new();
    let mut evidence = Vec::new();
    for (peer, response) in peers.into_iter().zip(responses) {
        let response = response.unwrap_or_default();
        if response.is_listed && peer.voter {
            witnesses.push(peer.address);
        }
        let valid = response.notices.into_iter().find(|notice| notice::applies(notice, own_key, roster));
        evidence.extend(valid.map(|notice| (peer.address, notice)));
    }
    for (address, notice) in evidence {
        // This node's roster may be stale. Its fellow voters know if the signer itself was removed.
        let signer = sha256_hex(&notice.signer);
        let responses = join_all(witnesses.iter().map(|witness| query(*witness, signer.clone()))).await;
        if responses.into_iter().all(|response| response.is_some_and(|response| response.is_listed)) {
            let command = if notice.removed_key_sha256.is_empty() { "restore" } else { "node recover" };
            return Some(format!(
                "this node was removed from the cloud by `photon {command}`, as {address} reports. Its data \
                 is kept. To use the node again: photon up --join TOKEN"
            ));
        }
    }
    None
}

fn select_peers<'a>(roster: &'a Roster, own_key: &str, round: usize) -> Vec<&'a RosterNode> {
    let others = roster.machines.iter().filter(|node| !node.keys.contains(own_key));
    let (mut peers, workers): (Vec<_>, Vec<_>) = others.partition(|node| node.voter);
    let batches = workers.len().div_ceil(WORKERS_PER_ROUND).max(1);
    peers.extend_from_slice(workers.chunks(WORKERS_PER_ROUND).nth(round % batches).unwrap_or_default());
    peers
}
