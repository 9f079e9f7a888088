//! The exchange of claims between two nodes, and the task that spreads them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use photon_join_proto::v1::{
    ExchangeClaimsRequest, ExchangeClaimsResponse,
    addresses_client::AddressesClient,
    addresses_server::{Addresses, AddressesServer},
};
use photon_runtime::{
    Condition,
    errors::chain,
    next_tick,
    pki::{is_proof, prove, sha256_hex},
};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use super::claims::Claims;
use crate::{
    CredentialError, CredentialStore,
    node_keys::{NodeChannel, Presented},
    secrets::{Peer, Peers},
};

const ROUND_INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(4);
/// Enough for the largest claims of 300 nodes.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// A caller signs this. It need not name the recipient, because only members get to see it.
const CALLER_MESSAGE: &[u8] = b"photon-join addresses";

/// Answers other nodes. Clones share the state.
#[derive(Debug, Clone)]
pub struct ClaimService {
    store: CredentialStore,
    /// The keys of the nodes that have sent claims, and have thus received this node's.
    callers: Arc<Mutex<BTreeSet<String>>>,
}

impl ClaimService {
    /// Serves the claims in `store`.
    pub fn new(store: CredentialStore) -> Self {
        Self { store, callers: Arc::default() }
    }

    /// Returns the gRPC service.
    pub fn server(&self) -> AddressesServer<Self> {
        AddressesServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(super) fn callers(&self) -> BTreeSet<String> {
        self.callers.lock().clone()
    }

    pub(super) fn answer(&self, request: &ExchangeClaimsRequest) -> Result<ExchangeClaimsResponse, Status> {
        let caller = sha256_hex(&request.public_key);
        let is_member = self.store.peers().find(&caller).is_some();
        if !is_member || !is_proof(&request.public_key, CALLER_MESSAGE, &request.signature) {
            return Err(Status::permission_denied("it does not know this node"));
        }
        let received = Claims::parse(&request.claims);
        let received = received.ok_or_else(|| Status::invalid_argument("the claims are not valid"))?;
        if !received.is_empty() {
            self.store
                .merge_claims(received)
                .map_err(|error| Status::unavailable(chain(&error).to_string()))?;
            self.callers.lock().insert(caller);
        }
        let peers = serde_json::to_string(&self.store.peers());
        let peers = peers.map_err(|error| Status::internal(error.to_string()))?;
        Ok(ExchangeClaimsResponse { claims: self.store.claims().text(), peers })
    }
}

#[tonic::async_trait]
impl Addresses for ClaimService {
    async fn exchange_claims(
        &self,
        request: Request<ExchangeClaimsRequest>,
    ) -> Result<Response<ExchangeClaimsResponse>, Status> {
        self.answer(request.get_ref()).map(Response::new)
    }
}

/// The result of calling an address.
#[derive(Debug)]
pub(super) enum Reply {
    /// A member has taken the claims, and has sent its own.
    Answer {
        node: Peer,
        claims: Claims,
        peers: Peers,
    },
    /// A member runs a release that knows no claims.
    Outdated(Peer),
    /// A member has refused, for this reason.
    Refusal(Peer, String),
    /// The server has no member's key.
    Outsider,
    Silence,
}

pub(super) fn signed_request(
    store: &CredentialStore,
    claims: &Claims,
) -> Result<ExchangeClaimsRequest, CredentialError> {
    Ok(ExchangeClaimsRequest {
        public_key: store.node_public_key()?.into(),
        signature: prove(&store.node_private_key()?, CALLER_MESSAGE)?.into(),
        claims: claims.text(),
    })
}

/// Sends `claims` to whichever members have these addresses. Stores nothing.
pub(super) async fn call_all(
    store: &CredentialStore,
    addresses: &BTreeSet<IpAddr>,
    claims: &Claims,
) -> Result<BTreeMap<IpAddr, Reply>, CredentialError> {
    if addresses.is_empty() {
        return Ok(BTreeMap::new());
    }
    let request = signed_request(store, claims)?;
    let peers = store.peers();
    let replies = join_all(addresses.iter().map(|address| call(*address, &peers, request.clone()))).await;
    Ok(addresses.iter().copied().zip(replies).collect())
}

async fn call(address: IpAddr, peers: &Peers, request: ExchangeClaimsRequest) -> Reply {
    let Ok(link) = NodeChannel::new(address, peers.keys(), TIMEOUT) else { return Reply::Silence };
    let mut client = AddressesClient::new(link.channel()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let result = timeout(TIMEOUT, client.exchange_claims(request)).await;
    let node = match link.presented() {
        Some(Presented::Accepted(key)) => peers.find(&key).cloned(),
        Some(Presented::Refused) => return Reply::Outsider,
        None => None,
    };
    let (Some(node), Ok(result)) = (node, result) else { return Reply::Silence };
    match result.map(Response::into_inner) {
        Ok(response) => match Claims::parse(&response.claims).zip(serde_json::from_str(&response.peers).ok())
        {
            Some((claims, peers)) => Reply::Answer { node, claims, peers },
            None => Reply::Refusal(node, "its answer is not valid".to_owned()),
        },
        Err(status) if status.code() == Code::Unimplemented => Reply::Outdated(node),
        Err(status) if status.code() == Code::PermissionDenied => {
            Reply::Refusal(node, status.message().to_owned())
        }
        Err(_) => Reply::Silence,
    }
}

/// Stores the claims of the answers, and a voter's newer list of nodes.
pub(super) fn store_replies<'a>(
    store: &CredentialStore,
    replies: impl IntoIterator<Item = &'a Reply>,
) -> Result<(), CredentialError> {
    for reply in replies {
        let Reply::Answer { node, claims, peers } = reply else { continue };
        if node.voter {
            store.store_newer_peers(peers, None)?;
        }
        store.merge_claims(claims.clone())?;
    }
    Ok(())
}

/// The addresses at which a node may be: the one that it has in the cloud, and the one that it claims.
pub(super) fn addresses_of(node: &Peer, claims: &Claims) -> impl Iterator<Item = IpAddr> + use<> {
    let claimed = claims.get(&node.key_sha256).map(|claim| claim.address);
    claimed.into_iter().chain([node.address])
}

/// Keeps the claims of the node at `address` and of the others equal, and never returns. Nodes that agree make no
/// calls.
pub async fn follow(store: CredentialStore, address: IpAddr, notice: Condition) {
    notice.ok();
    let mut delivered = BTreeMap::new();
    loop {
        match spread(&store, address, &mut delivered).await {
            Ok(()) => notice.ok(),
            Err(error) => notice.ok_with(format!("cannot store the nodes' addresses: {}", chain(&error))),
        }
        next_tick(ROUND_INTERVAL).await;
    }
}

/// Calls each node that has not received the present claims. `delivered` has the claims that each has received.
async fn spread(
    store: &CredentialStore,
    address: IpAddr,
    delivered: &mut BTreeMap<String, Claims>,
) -> Result<(), CredentialError> {
    store.confirm_address(address)?;
    if !store.claims().is_empty() {
        // The nodes or their roles may have changed.
        store.merge_claims(Claims::default())?;
    }
    let claims = store.claims();
    let peers = store.peers();
    delivered.retain(|key, sent| *sent == claims && peers.find(key).is_some());
    // A node without claims asks the voters once, in case it has lost its file.
    let is_due = |node: &&Peer| {
        (node.voter || !claims.is_empty())
            && node.address != address
            && !delivered.contains_key(&node.key_sha256)
    };
    let mut addresses: BTreeSet<_> =
        peers.nodes.iter().filter(is_due).flat_map(|node| addresses_of(node, &claims)).collect();
    addresses.remove(&address);
    let replies = call_all(store, &addresses, &claims).await?;
    store_replies(store, replies.values())?;
    for reply in replies.into_values() {
        match reply {
            // A member ignores the claim of a node that it does not know yet.
            Reply::Answer { node, claims: returned, .. } if returned == claims => {
                delivered.insert(node.key_sha256, returned);
            }
            Reply::Outdated(node) if claims.is_empty() => {
                delivered.insert(node.key_sha256, Claims::default());
            }
            _ => {}
        }
    }
    Ok(())
}
