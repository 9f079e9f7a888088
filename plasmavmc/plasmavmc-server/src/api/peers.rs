//! Forwards calls to the node that hosts an instance.
//!
//! The caller's token is passed on, and the peer authorizes the call itself. EC2 callers have no token, so
//! their reads are forwarded with this process's own certificate.

use std::{error::Error as _, time::Duration};

use photon_runtime::{
    ClientTls, Context, Token,
    advice::reworded,
    client::{BearerToken, ClientError},
    errors::chain,
};
use plasmavmc_proto::v1::{
    catalog_client::CatalogClient, clones_client::ClonesClient, consoles_client::ConsolesClient,
    imports_client::ImportsClient, machines_client::MachinesClient, transfers_client::TransfersClient,
};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::interceptor::InterceptedService,
    transport::Channel,
};

use super::Api;
use crate::{editor::EditError, reconciler::Reconciler};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Enough for a guest program's output, plus overhead.
const RESPONSE_BYTES_MAX: usize = 36 << 20;
/// The metadata key that names the target node of a forwarded call.
const FORWARDED_TO_HEADER: &str = "plasmavmc-machine";

/// Creates clients for other nodes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Peers {
    tls: ClientTls,
}

/// The parts of an incoming request that are needed to forward it.
#[derive(Debug)]
pub(super) struct PeerCredentials {
    token: Option<Token>,
    /// The intended node, if the call has already been forwarded once.
    forwarded_to: Option<MetadataValue<Ascii>>,
}

/// Clients for another node's API.
#[derive(Debug)]
pub(super) struct Peer {
    node: String,
    credentials: ClientTls,
    pub(super) catalog: CatalogClient<InterceptedService<Channel, BearerToken>>,
    pub(super) clones: ClonesClient<InterceptedService<Channel, BearerToken>>,
    pub(super) consoles: ConsolesClient<InterceptedService<Channel, BearerToken>>,
    pub(super) imports: ImportsClient<InterceptedService<Channel, BearerToken>>,
    pub(super) nodes: MachinesClient<InterceptedService<Channel, BearerToken>>,
    pub(super) transfers: TransfersClient<InterceptedService<Channel, BearerToken>>,
}

impl Peers {
    pub(crate) fn new(context: &Context) -> Self {
        Self { tls: context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default() }
    }

    /// Connects lazily to the node at the URL `api`, with this process's own certificate.
    pub(crate) fn own_channel(&self, api: &str) -> Result<Channel, Status> {
        let endpoint =
            self.tls.endpoint(api).map_err(|error| Status::unavailable(chain(&error).to_string()))?;
        Ok(endpoint.connect_timeout(CONNECT_TIMEOUT).connect_lazy())
    }

    /// Connects lazily to the node at the URL `api`.
    pub(super) fn connect(&self, node: &str, api: &str, caller: PeerCredentials) -> Result<Peer, Status> {
        // Forward at most once, to prevent loops.
        if caller.forwarded_to.is_some() {
            return Err(Status::unavailable(format!("this is not node {node}; try again")));
        }
        let credentials = match caller.token {
            Some(token) => ClientTls { identity_pem: None, token: Some(token), ..self.tls.clone() },
            None => self.tls.clone(),
        };
        let unavailable = |error: ClientError| {
            Status::unavailable(format!("node {node} cannot be called: {}", chain(&error)))
        };
        let endpoint = credentials.endpoint(api).map_err(unavailable)?.connect_timeout(CONNECT_TIMEOUT);
        let consoles = ConsolesClient::with_interceptor(endpoint.connect_lazy(), credentials.bearer())
            .max_decoding_message_size(RESPONSE_BYTES_MAX);
        let imports = ImportsClient::with_interceptor(endpoint.connect_lazy(), credentials.bearer());
        let transfers = TransfersClient::with_interceptor(endpoint.connect_lazy(), credentials.bearer());
        let catalog = CatalogClient::with_interceptor(endpoint.connect_lazy(), credentials.bearer());
        let clones = ClonesClient::with_interceptor(endpoint.connect_lazy(), credentials.bearer());
        let nodes = MachinesClient::with_interceptor(endpoint.connect_lazy(), credentials.bearer());
        Ok(Peer { node: node.to_owned(), credentials, catalog, clones, consoles, imports, nodes, transfers })
    }
}

/// Whether a call is handled locally or by a peer.
pub(super) enum Route<T> {
    Local(T),
    Remote(Box<Peer>),
}

impl Api {
    pub(super) async fn route_to_node(
        &self,
        node: &str,
        caller: PeerCredentials,
    ) -> Result<Route<Reconciler>, Status> {
        if let Some(reconciler) = self.reconciler.as_ref().filter(|reconciler| reconciler.node_name() == node)
        {
            return Ok(Route::Local(reconciler.clone()));
        }
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        match observation.hosts.get(node).filter(|_| observation.is_node_up(node)) {
            Some(host) => {
                self.peers.connect(node, &host.record.api, caller).map(|peer| Route::Remote(Box::new(peer)))
            }
            None => Err(Status::unavailable(format!("node {node} is down, so the instance is unreachable"))),
        }
    }
}

impl PeerCredentials {
    pub(super) fn from_request<T>(request: &Request<T>) -> Self {
        let forwarded_to = request.metadata().get(FORWARDED_TO_HEADER).cloned();
        Self { token: bearer_token(request), forwarded_to }
    }

    pub(super) fn is_forwarded(&self) -> bool {
        self.forwarded_to.is_some()
    }

    /// Returns the credentials for another call on the caller's behalf, which may be forwarded in turn.
    pub(super) fn for_new_call(&self) -> Self {
        Self { token: self.token.clone(), forwarded_to: None }
    }
}

impl Peer {
    /// Builds a request that is marked as forwarded to this peer.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        // Node names are always valid metadata values.
        if let Ok(node) = self.node.parse() {
            request.metadata_mut().insert(FORWARDED_TO_HEADER, node);
        }
        request
    }

    /// Converts a forwarded call's error into the status for the original caller.
    pub(super) fn map_error(&self, status: &Status) -> Status {
        match status.source() {
            // A status with a source is a transport error, not a reply from the peer.
            Some(_) => {
                let reason = self.credentials.explain(status);
                Status::unavailable(format!("node {} does not answer: {reason}", self.node))
            }
            None => reworded(status, status.message()),
        }
    }
}

fn bearer_token<T>(request: &Request<T>) -> Option<Token> {
    let credential = request.metadata().get("authorization")?.to_str().ok()?;
    let (scheme, token) = credential.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.parse().ok()).flatten()
}
