//! [`RdbClient`] and the retry loop that all calls use.

use std::{fmt, sync::Arc, time::Duration};

use flaredb_proto::CLIENT_HEADER;
use photon_dial::{Attempt, Bearer, Pool, Retries, Route, Safety, until_answered};
use tonic::{Request, Response, Status, metadata::MetadataValue, transport::Channel};

use crate::{
    ClientConfig, Cluster, Error, Maintenance, Moves, Namespaces, Projects, clock::Clock, config, outcome,
    pipeline::Pipeline, reads::ReadQueues, sessions::Sessions,
};

/// Maximum response size. Covers a scan page with its per-record overhead, and the conflicts of a batch.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A client of one cluster. Clones are cheap and share all state.
#[derive(Clone)]
pub struct RdbClient {
    pub(crate) shared: Arc<Shared>,
}

/// One node of a cluster.
pub(crate) type Node = photon_dial::Node<NodeQueues>;

/// Per-node queues that combine concurrent requests into shared RPCs.
#[derive(Debug, Default)]
pub(crate) struct NodeQueues {
    pub(crate) batches: Pipeline,
    pub(crate) reads: ReadQueues,
}

/// State shared by all clones of a client.
pub(crate) struct Shared {
    pub(crate) pool: Pool<NodeQueues>,
    pub(crate) clock: Clock,
    /// Random client id that breaks ties between equal timestamps.
    pub(crate) origin: u64,
    pub(crate) sessions: Sessions,
    pub(crate) request_timeout: Duration,
    pub(crate) authorization: Option<Bearer>,
}

/// Routing, retry and timeout policy of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallPolicy {
    pub(crate) route: Route,
    pub(crate) safety: Safety,
    /// Overrides the client's request timeout.
    pub(crate) timeout: Option<Duration>,
    /// Whether the response is a stream, which may outlive the deadline.
    pub(crate) stream: bool,
}

impl CallPolicy {
    /// A linearizable read.
    pub(crate) const READ: Self = Self::new(Route::Leader, Safety::Read);
    /// A read at any replica.
    pub(crate) const REPLICA: Self = Self::new(Route::Replica, Safety::Read);
    /// A write that must not be retried after an unknown outcome.
    pub(crate) const ONCE: Self = Self::new(Route::Leader, Safety::Once);
    /// A write that is safe to retry.
    pub(crate) const IDEMPOTENT: Self = Self::new(Route::Leader, Safety::Idempotent);

    const fn new(route: Route, safety: Safety) -> Self {
        Self { route, safety, timeout: None, stream: false }
    }
}

impl fmt::Debug for RdbClient {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("RdbClient").field("pool", &self.shared.pool).finish_non_exhaustive()
    }
}

impl RdbClient {
    /// Creates a client that connects lazily, so the cluster does not have to be up yet.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the configuration is invalid.
    pub fn new(config: ClientConfig) -> Result<Self, Error> {
        let origin: u64 = rand::random();
        let home: u16 = rand::random();
        let shared = Shared {
            pool: Pool::new(config.dialer(), &config.endpoints, home.into())?,
            clock: Clock::default(),
            origin,
            sessions: Sessions::default(),
            request_timeout: config.request_timeout,
            authorization: config.token.as_deref().map(config::authorization).transpose()?,
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Creates a client and connects to a node.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the configuration is invalid, [`Error::Unavailable`] if no node is reachable.
    pub async fn connect(config: ClientConfig) -> Result<Self, Error> {
        let client = Self::new(config)?;
        let result = client.shared.pool.connect(client.shared.request_timeout).await;
        result.map(|()| client).map_err(|source| Error::Unavailable { source })
    }

    /// Adds the endpoint of a node that joined the cluster. Redirects reveal only the leader.
    pub fn learn(&self, endpoint: &str) {
        self.shared.pool.learn(endpoint);
    }

    /// Returns the namespace management API.
    pub fn namespaces(&self) -> Namespaces {
        Namespaces(self.clone())
    }

    /// Returns the API for the namespaces and budgets of projects.
    pub fn projects(&self) -> Projects {
        Projects(self.clone())
    }

    /// Returns the API for migrating records from or to another store.
    pub fn moves(&self) -> Moves {
        Moves(self.clone())
    }

    /// Returns the status and membership API.
    pub fn cluster(&self) -> Cluster {
        Cluster(self.clone())
    }

    /// Returns the snapshot and diagnostics API.
    pub fn maintenance(&self) -> Maintenance {
        Maintenance(self.clone())
    }

    /// Sends a request, retrying until it succeeds, is rejected, has an unknown outcome or times out.
    pub(crate) async fn call<T, R, F>(
        &self,
        policy: CallPolicy,
        message: T,
        send: impl Fn(Channel, Request<T>) -> F,
    ) -> Result<R, Error>
    where
        T: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let (_node, response) = self.call_node(policy, message, send).await?;
        Ok(response)
    }

    /// Like [`RdbClient::call`], but also returns the node that responded.
    pub(crate) async fn call_node<T, R, F>(
        &self,
        policy: CallPolicy,
        message: T,
        send: impl Fn(Channel, Request<T>) -> F,
    ) -> Result<(Arc<Node>, R), Error>
    where
        T: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let attempt = |node: Arc<Node>, timeout| send(node.channel(), self.request(message.clone(), timeout));
        self.call_with_retries(policy, attempt).await
    }

    /// Runs the retry loop. Each attempt receives the target node and the timeout to send to it.
    pub(crate) async fn call_with_retries<R, F>(
        &self,
        policy: CallPolicy,
        send_to: impl Fn(Arc<Node>, Option<Duration>) -> F,
    ) -> Result<(Arc<Node>, R), Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let retries = self.retries(policy);
        let attempt = |attempt: &Attempt<NodeQueues>| {
            // The deadline covers only opening a stream, so it must not be sent to the server.
            send_to(Arc::clone(&attempt.node), (!policy.stream).then_some(attempt.left))
        };
        until_answered(retries, attempt, outcome::from_status).await
    }

    fn retries(&self, policy: CallPolicy) -> Retries<'_, NodeQueues> {
        let timeout = policy.timeout.unwrap_or(self.shared.request_timeout);
        Retries::new(&self.shared.pool, policy.route, policy.safety, timeout)
    }

    /// Builds a request with the client's credentials.
    pub(crate) fn request<T>(&self, message: T, timeout: Option<Duration>) -> Request<T> {
        build_request(message, self.shared.authorization.as_ref(), timeout)
    }
}

/// Builds a request with the present value of the token.
pub(crate) fn build_request<T>(
    message: T,
    authorization: Option<&Bearer>,
    timeout: Option<Duration>,
) -> Request<T> {
    let mut request = Request::new(message);
    // This header makes followers redirect, so later writes take one hop and can share a stream.
    request.metadata_mut().insert(CLIENT_HEADER, MetadataValue::from_static("1"));
    if let Some(authorization) = authorization {
        request.metadata_mut().insert("authorization", authorization.header());
    }
    if let Some(timeout) = timeout {
        request.set_timeout(timeout);
    }
    request
}
