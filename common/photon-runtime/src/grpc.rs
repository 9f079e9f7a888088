//! The gRPC and HTTP server: service registration and request admission.
//!
//! Each connection runs in one task, which completes the TLS handshake, reads the client certificate's
//! identity once, and then serves HTTP/2 or HTTP/1.1. Before it reaches its service, every call passes the
//! same checks in the same order: authentication ([`Authenticator`](crate::Authenticator)), the concurrency
//! limit and the deadline. This includes health checks, reflection, the JSON form of the control API, and
//! plain HTTP requests.
//!
//! The server is built directly on hyper. Tonic's server adds a second router with its own boxing, does not
//! count the connections that it aborts, and reads the certificate again for every call.

mod api;
mod audited;
mod body;
mod call;
mod coalesce;
mod concurrency;
mod deadline;
mod descriptors;
mod detect;
mod error_details;
mod json;
mod linger;
mod listener;
mod local;
mod metrics;
mod oversized;
mod protocol;
mod request_memory;
mod router;
mod service;
mod slots;

use std::{collections::BTreeSet, convert::Infallible, fmt, sync::Arc};

use http::{Request, Response};
use http_body::Body as HttpBody;
use tonic::{body::Body, server::NamedService};
use tower::Service;

pub use self::{
    api::openapi,
    descriptors::{DescriptorError, RpcPath, rpc_paths},
    local::LocalRpc,
};
pub(crate) use self::{
    call::Dispatcher,
    concurrency::ConcurrencyLimit,
    listener::{DrainOutcome, ListenerConfig, serve},
    metrics::GrpcMetrics,
    protocol::code_name,
    router::{Router, RouterError},
};
use self::{json::JsonPaths, local::Variant, service::Handler};
use crate::errors::BoxError;

/// The gRPC services of a port. Health and reflection are added automatically.
///
/// Each service must limit its own request size, by setting tonic's `max_decoding_message_size` to
/// [`ServerConfig::message_size_max`](crate::ServerConfig::message_size_max).
#[derive(Default)]
pub struct GrpcServer {
    services: Vec<(&'static str, Arc<dyn Handler>)>,
    variants: Vec<Variant>,
    descriptors: Vec<&'static [u8]>,
    /// The names of the services that are not part of the public API.
    internal: BTreeSet<&'static str>,
    rules: RpcRules,
    json: Vec<JsonPaths>,
    http: Option<HttpFallback>,
    has_go_metrics: bool,
}

/// The handler for requests that are not RPCs.
struct HttpFallback {
    handler: Box<dyn Handler>,
    /// Paths that are exempt from the limit on in-flight calls.
    vital: &'static [&'static str],
    /// Whether requests are long-lived and left to finish during a drain.
    is_long_lived: bool,
}

/// RPCs that are exempt from the default limits, as `/package.Service/Method`.
#[derive(Debug, Default)]
pub(crate) struct RpcRules {
    /// Long-lived RPCs that are terminated when the process drains.
    streams: BTreeSet<&'static str>,
    /// Long-lived RPCs that are left to finish when the process drains.
    finishing: BTreeSet<&'static str>,
    /// RPCs that are exempt from the limit on in-flight calls.
    vital: BTreeSet<&'static str>,
}

impl GrpcServer {
    /// A server without services.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an encoded `FileDescriptorSet`. Every service needs a descriptor, which is used for routing,
    /// metrics and reflection.
    #[must_use]
    pub fn descriptors(mut self, encoded: &'static [u8]) -> Self {
        self.descriptors.push(encoded);
        self
    }

    /// Marks RPCs, given as `/package.Service/Method`, as long-lived. Only the caller's deadline applies to
    /// them, and they do not count as in-flight calls. Their responses end with UNAVAILABLE when the process
    /// drains.
    #[must_use]
    pub fn streams(mut self, paths: &[&'static str]) -> Self {
        self.rules.streams.extend(paths);
        self
    }

    /// Like [`GrpcServer::streams`], for RPCs that handle a drain themselves: they respond to the requests
    /// that they have accepted and then finish. The usual drain timeout applies.
    #[must_use]
    pub fn finishing(mut self, paths: &[&'static str]) -> Self {
        self.rules.finishing.extend(paths);
        self
    }

    /// Exempts RPCs from the limit on in-flight calls. Use it for small, infrequent calls such as heartbeats
    /// between nodes: shedding those under load would take the cluster down.
    #[must_use]
    pub fn vital(mut self, paths: &[&'static str]) -> Self {
        self.rules.vital.extend(paths);
        self
    }

    /// Adds a tonic-generated service, with or without an interceptor.
    #[must_use]
    pub fn service<S, B>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
        S: NamedService + Clone + Send + Sync + 'static,
        B: HttpBody<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.services.push((S::NAME, service::handler(service).into()));
        self
    }

    /// Like [`GrpcServer::service`], for a service that only the cloud's own processes call. It has no JSON
    /// form and is omitted from the OpenAPI document.
    #[must_use]
    pub fn internal<S, B>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
        S: NamedService + Clone + Send + Sync + 'static,
        B: HttpBody<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.internal.insert(S::NAME);
        self.service(service)
    }

    /// Serves RPCs as JSON in the style of grpc-gateway, for protocols whose clients expect that.
    ///
    /// `paths` maps each HTTP path to its RPC's `/package.Service/Method`. `descriptors` is the encoded
    /// `FileDescriptorSet` that defines the messages, and `bytes_max` limits the size of one JSON message. An
    /// RPC's rules also apply to its JSON form.
    #[must_use]
    pub fn json(
        mut self,
        descriptors: &'static [u8],
        bytes_max: usize,
        paths: impl IntoIterator<Item = (String, &'static str)>,
    ) -> Self {
        self.json.push(JsonPaths { descriptors, paths: paths.into_iter().collect(), bytes_max });
        self
    }

    /// Also exports RPC metrics under the names that Go gRPC servers use.
    #[must_use]
    pub fn metrics_as_in_go(mut self) -> Self {
        self.has_go_metrics = true;
        self
    }

    /// Serves all non-RPC requests over HTTP/1.1 and HTTP/2 with `service`, such as an `axum::Router`. They
    /// are counted and limited like RPCs; `server.request_timeout_ms` limits the time until the response
    /// starts. Paths in `vital`, such as health probes, are exempt from the limit on in-flight calls.
    #[must_use]
    pub fn http<S, B>(mut self, service: S, vital: &'static [&'static str]) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: HttpBody<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.http = Some(HttpFallback { handler: service::handler(service), vital, is_long_lived: false });
        self
    }

    /// Like [`GrpcServer::http`], for long-running transfers. The service must enforce its own concurrency
    /// limit and timeouts. The usual drain timeout applies.
    #[must_use]
    pub fn lasting_http<S, B>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: HttpBody<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.http =
            Some(HttpFallback { handler: service::handler(service), vital: &[], is_long_lived: true });
        self
    }
}

impl RpcRules {
    fn all(&self) -> impl Iterator<Item = &&'static str> {
        self.streams.iter().chain(&self.finishing).chain(&self.vital)
    }
}

impl GrpcServer {
    /// Names of the services added so far.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.services.iter().map(|(name, _)| *name)
    }
}

impl fmt::Debug for GrpcServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.names().collect::<Vec<_>>();
        f.debug_struct("GrpcServer")
            .field("services", &names)
            .field("rules", &self.rules)
            .finish_non_exhaustive()
    }
}
