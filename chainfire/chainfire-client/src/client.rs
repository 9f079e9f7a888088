//! [`Client`] and the retry and authentication path shared by all calls.

mod members;
mod sharing;

use std::{
    fmt,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use chainfire_proto::etcdserverpb::{AuthenticateRequest, auth_client::AuthClient};
use photon_dial::{Attempt, Node, Pool, Retries, Route, Safety, until_answered};
use tokio::{task::JoinSet, time::Instant};
use tonic::{
    Request, Response, Status,
    metadata::{Ascii, MetadataValue},
    transport::Channel,
};

use crate::{
    ClientConfig, Error, User,
    outcome::{self, RequestInfo},
    session::Session,
};

/// Maximum number of auth tokens that a call tries before failing.
const TOKENS_MAX: u32 = 3;

/// A client for one cluster. Clones are cheap and share all state.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    request_timeout: Duration,
}

struct Shared {
    pool: Pool<()>,
    session: Session,
    /// Set if [`Client::shared`] may hand out this state again.
    sharing_key: Option<sharing::Key>,
    /// When a lease renewal last listed the voters.
    voters_listed_at: Mutex<Option<Instant>>,
    /// The member discovery task, if started. Aborted when the last clone is dropped.
    member_discovery: OnceLock<JoinSet<()>>,
}

/// Retry and timeout options for a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallOptions {
    safety: Safety,
    /// The requested revision, or 0 if there is no specific one.
    revision: i64,
    /// Whether the response is a stream, which may outlive the deadline.
    stream: bool,
    /// Overrides the client's request timeout.
    timeout: Option<Duration>,
}

impl CallOptions {
    pub(crate) const READ: Self = Self { safety: Safety::Read, revision: 0, stream: false, timeout: None };
    /// A write that is not safe to retry after an unknown outcome.
    pub(crate) const ONCE: Self = Self { safety: Safety::Once, ..Self::READ };
    /// An idempotent write.
    pub(crate) const REPEATABLE: Self = Self { safety: Safety::Idempotent, ..Self::READ };

    pub(crate) const fn at_revision(self, revision: i64) -> Self {
        Self { revision, ..self }
    }

    pub(crate) const fn streaming(self) -> Self {
        Self { stream: true, ..self }
    }

    pub(crate) const fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    fn request_info(self) -> RequestInfo {
        RequestInfo { revision: self.revision, read_only: self.safety == Safety::Read }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { pool, session, .. } = &*self.shared;
        out.debug_struct("Client").field("pool", pool).field("session", session).finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client that connects on its first call, so the cluster need not be up yet. Each client picks
    /// a random node and uses it while it is healthy.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the configuration is invalid.
    pub fn new(config: ClientConfig) -> Result<Self, Error> {
        Self::with_sharing_key(config, None)
    }

    fn with_sharing_key(config: ClientConfig, sharing_key: Option<sharing::Key>) -> Result<Self, Error> {
        let preferred_node: u16 = rand::random();
        let pool = Pool::new(config.dialer(), &config.endpoints, preferred_node.into())?;
        let shared = Shared {
            pool,
            session: Session::new(config.user),
            sharing_key,
            voters_listed_at: Mutex::default(),
            member_discovery: OnceLock::new(),
        };
        Ok(Self { shared: Arc::new(shared), request_timeout: config.request_timeout })
    }

    /// Creates a client and connects to a node.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the configuration is invalid, [`Error::Unavailable`] if no node is reachable.
    pub async fn connect(config: ClientConfig) -> Result<Self, Error> {
        let client = Self::new(config)?;
        let connected = client.shared.pool.connect(client.request_timeout).await;
        connected.map(|()| client).map_err(|source| Error::Unavailable { source })
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.request_timeout
    }

    /// Avoids `node` until the other nodes have been tried.
    pub(crate) fn fail_over_from(&self, node: &Node<()>) {
        self.shared.pool.leave(Route::Replica, node);
    }

    /// Sends a request, retrying until it succeeds, is rejected, becomes indeterminate or times out.
    pub(crate) async fn call<T, R, F>(
        &self,
        options: CallOptions,
        message: T,
        send: impl Fn(Channel, Request<T>) -> F,
    ) -> Result<R, Error>
    where
        T: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        Ok(self.call_node(options, message, send).await?.1)
    }

    /// Like [`Client::call`], but also returns the node that responded.
    pub(crate) async fn call_node<T, R, F>(
        &self,
        options: CallOptions,
        message: T,
        send: impl Fn(Channel, Request<T>) -> F,
    ) -> Result<(Arc<Node<()>>, R), Error>
    where
        T: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let deadline = Instant::now() + options.timeout.unwrap_or(self.request_timeout);
        let mut tokens_tried = 0;
        loop {
            let token = self.token(deadline).await?;
            let stale = AtomicBool::new(false);
            let attempt = |attempt: &Attempt<()>| {
                // The deadline covers only opening a stream, so it must not be sent to the server.
                let server_timeout = (!options.stream).then_some(attempt.left);
                send(attempt.node.channel(), build_request(message.clone(), token.clone(), server_timeout))
            };
            let classify = |status: &Status, endpoint: &str| {
                stale.store(outcome::needs_token(status), Ordering::Relaxed);
                outcome::classify_status(status, endpoint, options.request_info())
            };
            let retries = self.retries(options.safety, deadline);
            match until_answered(retries, attempt, classify).await {
                Err(Error::Denied { message }) => {
                    tokens_tried += 1;
                    // Without a token, the node authenticates the call as the user in the client certificate.
                    let stale = stale.into_inner() || token.is_none();
                    if !stale || !self.shared.session.has_user() || tokens_tried >= TOKENS_MAX {
                        return Err(Error::Denied { message });
                    }
                    self.shared.session.invalidate(token).await;
                }
                other => return other,
            }
        }
    }

    fn retries(&self, safety: Safety, deadline: Instant) -> Retries<'_, ()> {
        let remaining = deadline.saturating_duration_since(Instant::now());
        Retries::new(&self.shared.pool, Route::Replica, safety, remaining)
    }

    async fn token(&self, deadline: Instant) -> Result<Option<MetadataValue<Ascii>>, Error> {
        self.shared.session.token(async |user| self.authenticate(user, deadline).await).await
    }

    /// Fetches a token for `user`. Returns `None` if the cluster has authentication disabled.
    async fn authenticate(
        &self,
        user: &User,
        deadline: Instant,
    ) -> Result<Option<MetadataValue<Ascii>>, Error> {
        let credentials = AuthenticateRequest { name: user.name.clone(), password: user.password.clone() };
        let attempt = |attempt: &Attempt<()>| {
            let channel = attempt.node.channel();
            let request = build_request(credentials.clone(), None, Some(attempt.left));
            async move {
                match AuthClient::new(channel).authenticate(request).await {
                    Err(status) if outcome::is_auth_disabled(&status) => Ok(Response::new(None)),
                    response => Ok(response?.map(|response| Some(response.token))),
                }
            }
        };
        let classify = |status: &Status, endpoint: &str| {
            outcome::classify_status(status, endpoint, CallOptions::READ.request_info())
        };
        let (node, token) = until_answered(self.retries(Safety::Read, deadline), attempt, classify).await?;
        token.map(|token| token_header(&node.address, &token)).transpose()
    }
}

fn token_header(endpoint: &str, token: &str) -> Result<MetadataValue<Ascii>, Error> {
    let mut value = MetadataValue::try_from(token)
        .map_err(|_malformed| Error::protocol(endpoint, "a token that is not a valid header value"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// Builds a request that carries the auth token and requires the node to have a leader.
fn build_request<T>(
    message: T,
    token: Option<MetadataValue<Ascii>>,
    timeout: Option<Duration>,
) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    if let Some(token) = token {
        request.metadata_mut().insert("token", token);
    }
    if let Some(timeout) = timeout {
        request.set_timeout(timeout);
    }
    request
}
