//! The admission service: a voter's API for joining nodes and for workers.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use photon_cluster::secrets::Peers;
use photon_join_proto::v1::{
    File, JoinRequest, JoinResponse, Key, RefreshRequest, RefreshResponse, joining_server::Joining,
};
use photon_projects::{EditError, JoinError, JoiningNode, Machine, MachineKeys};
use photon_records::unix_ms;
use photon_runtime::{
    advice::{invalid_field, invalid_request},
    errors::chain,
    pki::{is_proof, sha256_hex},
};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use tonic::{Request, Response, Status};

use crate::{
    PROBED_PORTS, SERVICES,
    backends::{self, CHAINFIRE_SERVICES_FILE, SUPPORT_HEADER},
    build_roster,
    credentials::{CA_CERT_FILE, CredentialError, CredentialStore, NODE_KEY, ROSTER, file, is_renewal_due},
    records::Records,
    worker::{ROSTER_HASH_HEADER, message_to_sign},
};

/// Maximum clock skew between nodes. With more, one node's certificates would not be valid on another.
const CLOCK_SKEW_MS_MAX: u64 = 5 * 60 * 1_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a join waits for the cloud's first start. It is below the server's request timeout.
const FIRST_START_TIMEOUT: Duration = Duration::from_secs(8);
const FIRST_START_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Refreshes within this time share one read. It matters only if the watch of the node records is broken.
const NODES_AGE_MAX: Duration = Duration::from_millis(750);

/// Handles join and refresh requests from other nodes.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) records: Records,
    pub(crate) credential_store: CredentialStore,
    /// Lifetime of issued certificates.
    pub(crate) lifetime: Duration,
    /// Directory of the service configuration files. A new node inherits their metadata backends.
    pub(crate) config_dir: PathBuf,
}

#[tonic::async_trait]
impl Joining for Admission {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let supports_chainfire = request.metadata().contains_key(SUPPORT_HEADER);
        let JoinRequest { secret, name, address, unix_ms: peer_ms, keys, is_listening } =
            request.into_inner();
        check_clock(peer_ms, unix_ms())?;
        let address: IpAddr = address
            .parse()
            .map_err(|_detail| invalid_request("address", "the address is not an IP address"))?;
        let new_node = JoiningNode { name, address, keys: hash_keys(&keys)? };
        self.wait_for_shared_files().await;
        // The ledger is read before the files, so it never claims a change that they lack.
        let ledger = self.credential_store.ledger().unwrap_or_default().for_worker();
        let peers_version = self.records.peers().version;
        // Prepare the credentials first, so that a node is never admitted without them.
        let prepare_files = || {
            let certificates =
                self.credential_store.certify((&new_node.name, address), &keys, self.lifetime)?;
            Ok((
                [certificates, self.credential_store.shared_files()?].concat(),
                self.credential_store.voter_files()?,
            ))
        };
        let (mut files, voter_files) = prepare_files().map_err(|error| credential_error_status(&error))?;
        let on_chainfire = backends::services_on_chainfire(&self.config_dir)
            .map_err(|error| credential_error_status(&error))?;
        if !on_chainfire.is_empty() {
            if !supports_chainfire {
                return Err(Status::failed_precondition(
                    "this cloud has services on ChainFire; upgrade `photon` on the new node first",
                ));
            }
            files.push(file(CHAINFIRE_SERVICES_FILE, backends::format_service_list(&on_chainfire)));
        }
        // Probe only with a valid token, so that unauthenticated callers cannot make this node open
        // connections.
        if is_listening
            && self
                .records
                .editor
                .join_tokens()
                .await
                .is_ok_and(|tokens| tokens.contains_key(&sha256_hex(&secret)))
        {
            check_reachable(address).await?;
        }
        let result = self.records.editor.join(&sha256_hex(&secret), &new_node).await;
        let (node, other_nodes) = result.map_err(|error| join_error_status(&error))?;
        tracing::info!(machine = node.name, %address, voter = node.voter, "node joined");
        let new_roster = build_roster(other_nodes.iter().chain([&node]));
        files.push(file(ROSTER, new_roster.text()));
        files.push(Peers::new(peers_version, other_nodes.iter().chain([&node])).to_file());
        files.extend(ledger.to_file());
        files.extend(self.credential_store.notices_file());
        if node.voter {
            files.extend(voter_files);
        }
        Ok(Response::new(JoinResponse { number: node.number, voter: node.voter, files }))
    }

    async fn refresh(&self, request: Request<RefreshRequest>) -> Result<Response<RefreshResponse>, Status> {
        let stored_roster_hash = request.metadata().get(ROSTER_HASH_HEADER).cloned();
        let RefreshRequest { keys, unix_ms: peer_ms, signature } = request.into_inner();
        check_clock(peer_ms, unix_ms())?;
        let key_hashes = hash_keys(&keys)?;
        let has_signed = |key: &Key| {
            key_file_stem(key) == NODE_KEY && is_proof(&key.public_key, &message_to_sign(peer_ms), &signature)
        };
        if !keys.iter().any(has_signed) {
            return Err(Status::permission_denied("the request is not signed by the node's key"));
        }
        let is_due = |key: &Key| is_renewal_due(key.expires_unix_s, unix_ms() / 1_000, self.lifetime);
        let is_caller = |node: &Machine| node.keys.get(NODE_KEY) == key_hashes.get(NODE_KEY);
        // Credentials are issued, and a caller is refused, only after a read.
        let needs_only_roster = |node: &Machine| is_caller(node) && !node.voter && !keys.iter().any(is_due);
        let nodes = match self
            .records
            .recent_nodes(NODES_AGE_MAX)
            .filter(|nodes| nodes.iter().any(needs_only_roster))
        {
            Some(nodes) => nodes,
            None => {
                self.records.nodes().await.map_err(|error| Status::unavailable(chain(&error).to_string()))?
            }
        };
        let node = nodes.iter().find(|node| is_caller(node));
        let node = node.ok_or_else(|| Status::permission_denied(crate::server::NODE_REMOVED))?;
        let roster = self.records.roster_file(&nodes);
        let mut files = Vec::new();
        if stored_roster_hash.is_none_or(|hash| hash != roster.sha256) {
            files.push(self.records.peers().to_file());
            files.push(file(ROSTER, roster.text.clone()));
        }
        files.extend(self.credential_store.authority_pem().map(|pem| file(CA_CERT_FILE, pem)));
        files.extend(self.credential_store.notices_file());
        files.extend(self.renew_credentials(node, &keys).map_err(|error| credential_error_status(&error))?);
        Ok(Response::new(RefreshResponse { files }))
    }
}

impl Admission {
    /// A new cloud issues join tokens some seconds before `photon up` has written the last shared file.
    async fn wait_for_shared_files(&self) {
        let written = async {
            while self.credential_store.shared_files().is_err() {
                sleep(FIRST_START_POLL_INTERVAL).await;
            }
        };
        timeout(FIRST_START_TIMEOUT, written).await.ok();
    }

    /// Renews the certificates that are due, for keys registered in the node's record. Adds the voter files
    /// if the node is a voter.
    fn renew_credentials(&self, node: &Machine, keys: &[Key]) -> Result<Vec<File>, CredentialError> {
        let is_registered =
            |key: &&Key| node.keys.get(&key_file_stem(key)) == Some(&sha256_hex(&key.public_key));
        let due_keys =
            keys.iter().filter(|key| is_renewal_due(key.expires_unix_s, unix_ms() / 1_000, self.lifetime));
        let mut files = self.credential_store.certify(
            (&node.name, node.address),
            due_keys.filter(is_registered),
            self.lifetime,
        )?;
        if node.voter {
            files.extend(self.credential_store.voter_files()?);
        }
        Ok(files)
    }
}

/// Returns the file stem of a key and its certificate on their node.
fn key_file_stem(key: &Key) -> String {
    format!("{}-1", key.service)
}

/// Converts keys to the hashes stored in a node record. Allows one key per service, which limits the
/// certificates issued per request.
fn hash_keys(keys: &[Key]) -> Result<MachineKeys, Status> {
    let hashes: MachineKeys =
        keys.iter().map(|key| (key_file_stem(key), sha256_hex(&key.public_key))).collect();
    if hashes.len() < keys.len() || !hashes.contains_key(NODE_KEY) {
        let services = SERVICES.join(", ");
        return Err(invalid_field("keys", format!("expected one each of {services}")));
    }
    Ok(hashes)
}

async fn check_reachable(address: IpAddr) -> Result<(), Status> {
    for port in PROBED_PORTS {
        if !matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await, Ok(Ok(_))) {
            return Err(Status::failed_precondition(format!(
                "the cloud cannot reach this node at {address}, TCP port {port}; open the ports between nodes (ports.md) in the firewall, or correct `photon up --address`"
            )));
        }
    }
    Ok(())
}

/// Rejects a node whose clock is too far off. Checked first, because nothing else would work on such a node.
fn check_clock(peer_ms: u64, local_ms: u64) -> Result<(), Status> {
    let skew_ms = peer_ms.abs_diff(local_ms);
    if skew_ms <= CLOCK_SKEW_MS_MAX {
        return Ok(());
    }
    let minutes = skew_ms / 60_000;
    let direction = if peer_ms > local_ms { "ahead of" } else { "behind" };
    Err(Status::failed_precondition(format!(
        "the clock of this node is {minutes} minutes {direction} the cloud's; set it, e.g. by `timedatectl set-ntp true`"
    )))
}

fn credential_error_status(error: &CredentialError) -> Status {
    match error {
        CredentialError::Unreadable { .. } => {
            Status::failed_precondition(format!("the cloud is not ready for new nodes: {}", chain(error)))
        }
        _ => Status::invalid_argument(chain(error).to_string()),
    }
}

fn join_error_status(error: &JoinError) -> Status {
    let message = chain(error).to_string();
    match error {
        JoinError::Unknown | JoinError::Used | JoinError::Expired => Status::permission_denied(message),
        JoinError::Name(_) | JoinError::Address { .. } => Status::already_exists(message),
        JoinError::Edit(EditError::Invalid { .. }) => Status::invalid_argument(message),
        JoinError::Edit(_) => Status::unavailable(message),
    }
}

#[cfg(test)]
mod tests;
