//! Clients for the PrismNET processes on other nodes.
//!
//! Status polls authenticate with this process's certificate. Traces and flow log queries forward the
//! original caller's token, so that each node authorizes that caller itself.

use std::{collections::HashMap, sync::Arc, time::Duration};

use metadata_store::{Version, decode};
use parking_lot::Mutex;
use photon_runtime::{
    ClientTls, Context, Token,
    client::{BearerToken, ClientError},
};
use prismnet_proto::v1::{
    HearMachineRequest, explanations_client::ExplanationsClient, machines_client::MachinesClient,
};
use tokio::{sync::Mutex as AsyncMutex, time::timeout};
use tonic::{Request, service::interceptor::InterceptedService, transport::Channel};

use crate::metadata::{keys, records::NodeStatusRecord};

/// Bounds the delay that an unreachable node can cause.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// Creates clients for other nodes. Clones share connections.
#[derive(Debug, Clone, Default)]
pub(crate) struct Peers {
    ca_pem: Option<Vec<u8>>,
    /// This process's client certificate. Without one, it cannot poll other nodes.
    identity: Option<ClientTls>,
    /// Status clients by API URL.
    status_clients: Arc<Mutex<HashMap<String, StatusClient>>>,
}

/// A connection for polling one node's status.
#[derive(Debug, Clone)]
pub(super) struct StatusClient {
    client: MachinesClient<Channel>,
    /// Lets one waiter at a time poll the node. The other waiters reuse its result.
    pub(super) poll_lock: Arc<AsyncMutex<()>>,
}

/// A client for another node's traces and flow logs.
pub(super) type Peer = ExplanationsClient<InterceptedService<Channel, BearerToken>>;

impl Peers {
    pub(crate) fn new(context: &Context) -> Self {
        let tls = context.tls.as_ref();
        Self {
            ca_pem: tls.map(|tls| tls.ca_pem().to_vec()),
            identity: tls.map(|tls| tls.client()),
            status_clients: Arc::default(),
        }
    }

    /// Returns the shared status client for the API at this URL, or `None` if the URL is invalid or this
    /// process has no certificate.
    pub(super) fn status_client(&self, api: &str) -> Option<StatusClient> {
        let identity = self.identity.as_ref()?;
        let mut clients = self.status_clients.lock();
        if let Some(client) = clients.get(api) {
            return Some(client.clone());
        }
        let channel = identity.endpoint(api).ok()?.connect_timeout(PEER_TIMEOUT).connect_lazy();
        let client = StatusClient { client: MachinesClient::new(channel), poll_lock: Arc::default() };
        clients.insert(api.to_owned(), client.clone());
        Some(client)
    }

    /// Returns a client for the API at this URL, which connects on first use.
    pub(super) fn connect_lazy(&self, api: &str, token: Option<Token>) -> Result<Peer, ClientError> {
        let tls = ClientTls { ca_pem: self.ca_pem.clone(), identity_pem: None, token };
        let endpoint = tls.endpoint(api)?.connect_timeout(PEER_TIMEOUT).timeout(PEER_TIMEOUT);
        Ok(ExplanationsClient::with_interceptor(endpoint.connect_lazy(), tls.bearer()))
    }
}

impl StatusClient {
    /// Long-polls the node for a status newer than `known_version`. Returns `None` if the call fails or times
    /// out.
    pub(super) async fn poll_status(
        &mut self,
        node: &str,
        known_version: Version,
    ) -> Option<NodeStatusRecord> {
        let wait_ms = u32::try_from(PEER_TIMEOUT.as_millis()).unwrap_or_default();
        let request = HearMachineRequest { version: known_version.0, wait_ms };
        // The node may have died without closing the connection.
        let result = timeout(2 * PEER_TIMEOUT, self.client.hear_machine(request)).await.ok()?;
        let response = result.inspect_err(|status| {
            let error = status.message();
            tracing::debug!(error, machine = node, "cannot poll a node's status; waiting for its record");
        });
        decode(&keys::node_status(node), &response.ok()?.into_inner().record).ok()
    }
}

pub(super) fn bearer_token<T>(request: &Request<T>) -> Option<Token> {
    let credential = request.metadata().get("authorization")?.to_str().ok()?;
    let (scheme, token) = credential.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.parse().ok()).flatten()
}
