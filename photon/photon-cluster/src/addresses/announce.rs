//! The part of a stopped node that has a new address: it finds the other nodes before its processes start.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use photon_runtime::BoxError;
use tokio::{net::TcpListener, runtime::Runtime, time::sleep};
use tonic::transport::{Identity, Server, ServerTlsConfig, server::TcpIncoming};

use super::{
    MemberIds,
    claims::Claims,
    exchange::{ClaimService, Reply, addresses_of, call_all, store_replies},
};
use crate::{
    CredentialError, CredentialStore, PORT, credentials::NODE_KEY, join_service_address, secrets::Peer,
};

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a node cannot move.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MoveError {
    /// The node has found no other.
    #[error(
        "no other node answers at its old address. If they have new addresses too, name one of them, even if it \
         does not run yet: photon up --address {0} --peer IP"
    )]
    NoAnswer(IpAddr),
    /// The only address that answered does not belong to the cloud.
    #[error("{0} is not a node of this cloud; give another node's new address: photon up --peer IP")]
    Outsider(IpAddr),
    /// A node would not learn of the new address.
    #[error("{0} runs an earlier release, which cannot follow a new address; upgrade it first")]
    Outdated(String),
    /// The nodes that answered do not accept this one.
    #[error("{node} refuses: {reason}. If this node was removed, join it again: photon up --join TOKEN")]
    Refused {
        /// The name of the node that answered.
        node: String,
        /// Its reason.
        reason: String,
    },
    /// The data directory is a copy of a running node's.
    #[error("this node still runs at {0}, on another host; stop it there first, and never run both")]
    StillRunning(IpAddr),
    /// The node cannot recognize the others.
    #[error("this node has no list of the other nodes' keys; start it once at its old address")]
    UnknownPeers,
    /// The operator cancelled the wait.
    #[error("the change of address was interrupted; run the same command again")]
    Cancelled,
    /// A credential file cannot be read or written.
    #[error(transparent)]
    Credential(#[from] CredentialError),
    /// The node cannot answer the others.
    #[error("cannot listen for the other nodes on port {PORT}")]
    Serve(#[source] BoxError),
    /// The async runtime could not be created.
    #[error("the other nodes cannot be called")]
    Runtime(#[source] io::Error),
}

/// A node's change of address. The addresses are equal if only the other nodes have moved.
#[derive(Debug)]
pub struct Move {
    store: CredentialStore,
    old_address: IpAddr,
    address: IpAddr,
    /// Where the operator says that other nodes are.
    hints: Vec<IpAddr>,
}

impl Move {
    /// Describes the move of the node with these credentials. `hints` are new addresses of other nodes.
    pub fn new(store: CredentialStore, old_address: IpAddr, address: IpAddr, hints: &[IpAddr]) -> Self {
        Self { store, old_address, address, hints: hints.to_vec() }
    }

    /// Checks that the move can succeed, and changes nothing.
    ///
    /// # Errors
    /// If a node runs an earlier release, or if this one needs others and has no way to find them.
    pub fn check(&self) -> Result<(), MoveError> {
        let own_key = self.store.node_key_sha256()?;
        if self.store.peers().nodes.is_empty() && self.store.roster()?.machines.len() > 1 {
            return Err(MoveError::UnknownPeers);
        }
        let mut addresses = self.candidates(&own_key);
        // Another node may have taken the old address, or a copy of this one may have kept it.
        if UdpSocket::bind((self.old_address, 0)).is_err() {
            addresses.insert(self.old_address);
        }
        addresses.remove(&self.address);
        let replies = runtime()?.block_on(call_all(&self.store, &addresses, &Claims::default()))?;

        let mut has_answer = false;
        let mut refusal = None;
        for (address, reply) in replies {
            match reply {
                Reply::Answer { node, .. } | Reply::Outdated(node) if node.key_sha256 == own_key => {
                    return Err(MoveError::StillRunning(address));
                }
                Reply::Answer { .. } => has_answer = true,
                Reply::Outdated(node) => return Err(MoveError::Outdated(node.name)),
                Reply::Refusal(node, reason) => {
                    refusal = Some(MoveError::Refused { node: node.name, reason })
                }
                Reply::Outsider if self.hints == [address] => refusal = Some(MoveError::Outsider(address)),
                Reply::Outsider | Reply::Silence => {}
            }
        }
        let needs_others = !self.missing_voters(&BTreeSet::from([own_key])).is_empty();
        match refusal {
            _ if has_answer => Ok(()),
            Some(refusal) => Err(refusal),
            None if needs_others && self.hints.is_empty() => Err(MoveError::NoAnswer(self.address)),
            None => Ok(()),
        }
    }

    /// Claims the new address, and waits until a majority of the voters knows it and no other node has it.
    /// Meanwhile it answers the nodes that move too. Returns the names of the nodes that have not answered.
    ///
    /// `on_wait` gets each new reason for waiting.
    ///
    /// # Errors
    /// [`MoveError::Cancelled`] once `is_cancelled` returns true.
    pub fn announce(
        &self,
        member_ids: &MemberIds,
        on_wait: impl FnMut(&str),
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Vec<String>, MoveError> {
        let service = ClaimService::new(self.store.clone());
        let cancellation = async {
            while !is_cancelled() {
                sleep(CANCEL_POLL_INTERVAL).await;
            }
        };
        runtime()?.block_on(async {
            let listener = TcpListener::bind(join_service_address(self.address)).await;
            let listener = listener.map_err(|error| MoveError::Serve(error.into()))?;
            self.store.claim_address(self.old_address, self.address, member_ids.clone())?;
            tokio::select! {
                result = self.find_majority(&service, member_ids, on_wait) => result,
                error = self.serve(&service, listener) => Err(MoveError::Serve(error)),
                () = cancellation => Err(MoveError::Cancelled),
            }
        })
    }

    async fn serve(&self, service: &ClaimService, listener: TcpListener) -> BoxError {
        let serve = async {
            let certificate = self.store.read_text(&format!("{NODE_KEY}.crt"))?;
            let identity = Identity::from_pem(certificate, self.store.node_private_key()?);
            let mut server = Server::builder().tls_config(ServerTlsConfig::new().identity(identity))?;
            server.add_service(service.server()).serve_with_incoming(TcpIncoming::from(listener)).await?;
            Ok::<(), BoxError>(())
        };
        serve.await.err().unwrap_or_else(|| "the listener has closed".into())
    }

    async fn find_majority(
        &self,
        service: &ClaimService,
        member_ids: &MemberIds,
        mut on_wait: impl FnMut(&str),
    ) -> Result<Vec<String>, MoveError> {
        let own_key = self.store.node_key_sha256()?;
        let mut informed = BTreeSet::from([own_key.clone()]);
        let mut last_obstacle = String::new();
        loop {
            let claims = self.store.claims();
            let replies = call_all(&self.store, &self.candidates(&own_key), &claims).await?;
            store_replies(&self.store, replies.values())?;
            informed.extend(service.callers());
            for reply in replies.into_values() {
                if let Reply::Answer { node, .. } = reply {
                    informed.insert(node.key_sha256);
                }
            }
            // Another node may have had a newer claim of this one, if this host's files were rolled back.
            self.store.claim_address(self.old_address, self.address, member_ids.clone())?;
            if self.store.claims() != claims {
                continue;
            }
            let Some(obstacle) = self.obstacle(&own_key, &informed) else {
                let silent =
                    self.store.peers().nodes.into_iter().filter(|node| !informed.contains(&node.key_sha256));
                return Ok(silent.map(|node| node.name).collect());
            };
            if obstacle != last_obstacle {
                on_wait(&obstacle);
                last_obstacle = obstacle;
            }
            sleep(ROUND_INTERVAL).await;
        }
    }

    /// The addresses at which other nodes may be.
    fn candidates(&self, own_key: &str) -> BTreeSet<IpAddr> {
        let claims = self.store.claims();
        let others = self.store.peers().nodes.into_iter().filter(|node| node.key_sha256 != own_key);
        let known = others.flat_map(|node| addresses_of(&node, &claims));
        known.chain(self.hints.iter().copied()).filter(|address| *address != self.address).collect()
    }

    /// Says why this node cannot start yet.
    fn obstacle(&self, own_key: &str, informed: &BTreeSet<String>) -> Option<String> {
        let address = self.address;
        let claims = self.store.claims();
        let nodes = self.store.peers().nodes;
        let is_blocked = nodes.iter().any(|node| node.key_sha256 == own_key && node.address != address);
        let is_holder = |node: &&Peer| {
            node.key_sha256 != own_key && addresses_of(node, &claims).any(|held| held == address)
        };
        if let Some(holder) = nodes.iter().find(is_holder).filter(|_| is_blocked) {
            return Some(format!(
                "waiting for {name} to give up {address}; there: photon up --address IP --peer {address}. If {name} \
                 keeps it or is lost, press Ctrl-C and give this node another address",
                name = holder.name
            ));
        }
        let missing = self.missing_voters(informed);
        (!missing.is_empty()).then(|| {
            format!(
                "waiting for a majority of the voters; on {}: photon up --address IP --peer {address}",
                missing.join(", ")
            )
        })
    }

    /// Names the voters that are not among `informed`, unless the others are a majority.
    fn missing_voters(&self, informed: &BTreeSet<String>) -> Vec<String> {
        let mut voters = self.store.peers().nodes;
        voters.retain(|node| node.voter);
        let voter_count = voters.len();
        voters.retain(|node| !informed.contains(&node.key_sha256));
        if voters.len() * 2 < voter_count {
            return Vec::new();
        }
        voters.into_iter().map(|node| node.name).collect()
    }
}

fn runtime() -> Result<Runtime, MoveError> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(MoveError::Runtime)
}
