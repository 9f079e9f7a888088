//! The server of gRPC and HTTP: what a service adds to it, and the gates before every call.
//!
//! One connection is one task: TLS, then the identity of its certificate, once; then HTTP/2 or HTTP/1.1. Every call on it
//! passes the same gates in the same order: who is it ([`Authenticator`](crate::Authenticator)), is there room, how long
//! may it take; then the service. Health and reflection are services like any other and stand behind the same gates, and
//! so do RPCs in JSON, which every control API has, and plain HTTP, where a service has it.
//!
//! It is built on hyper and not on tonic's own server, which routes through a second router with boxes of its own,
//! closes connections without a count of what was cut, and looks at the certificate again in every call.

mod api;
mod body;
mod call;
mod concurrency;
mod deadline;
mod descriptors;
mod form;
mod json;
mod linger;
mod listener;
mod metrics;
mod opening;
mod oversized;
mod request_memory;
mod router;
mod service;
mod slots;

use std::{collections::BTreeSet, convert::Infallible, fmt};

use http::{Request, Response};
use http_body::Body as HttpBody;
use tonic::{body::Body, server::NamedService};
use tower::Service;

pub use self::{
    api::openapi,
    descriptors::{DescriptorError, RpcPath, rpc_paths},
};
pub(crate) use self::{
    call::Rules,
    concurrency::ConcurrencyLimit,
    listener::{Gates, Served, serve},
    metrics::GrpcMetrics,
    router::{Router, RouterError},
};
use self::{json::JsonPaths, service::Handler};
use crate::service::BoxError;

/// What a service serves by gRPC. Health and reflection are added to it.
///
/// Each added service bounds what it reads, by tonic's `max_decoding_message_size` and
/// [`ServerConfig::message_size_max`](crate::ServerConfig::message_size_max).
#[derive(Default)]
pub struct GrpcServer {
    services: Vec<(&'static str, Box<dyn Handler>)>,
    descriptors: Vec<&'static [u8]>,
    /// Those that are not for users.
    internal: BTreeSet<&'static str>,
    rules: RpcRules,
    json: Vec<JsonPaths>,
    http: Option<Http>,
    tells_in_go: bool,
}

/// What answers requests that are no calls.
struct Http {
    handler: Box<dyn Handler>,
    /// Paths that are let in however many calls are in flight.
    vital: &'static [&'static str],
    /// Requests last, and end by themselves.
    lasts: bool,
}

/// RPCs for which not the usual rules hold, as `/package.Service/Method`.
#[derive(Debug, Default)]
pub(crate) struct RpcRules {
    /// They last, and end when the process drains.
    streams: BTreeSet<&'static str>,
    /// They last, and end by themselves.
    finishing: BTreeSet<&'static str>,
    /// They are let in however many calls are in flight.
    vital: BTreeSet<&'static str>,
}

impl GrpcServer {
    /// A server without services.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an encoded `FileDescriptorSet`. Every service that is added must be in one: calls are routed, counted and
    /// reflected by it.
    #[must_use]
    pub fn descriptors(mut self, encoded: &'static [u8]) -> Self {
        self.descriptors.push(encoded);
        self
    }

    /// Names RPCs, as `/package.Service/Method`, that last: they have no deadline but the caller's and are not counted
    /// as calls in flight. Their responses end, with UNAVAILABLE, when the process drains.
    #[must_use]
    pub fn streams(mut self, paths: &[&'static str]) -> Self {
        self.rules.streams.extend(paths);
        self
    }

    /// Names RPCs that last as [`GrpcServer::streams`] do, but end by themselves when the process drains, after they
    /// have answered what they took. The process waits for them no longer than for calls.
    #[must_use]
    pub fn finishing(mut self, paths: &[&'static str]) -> Self {
        self.rules.finishing.extend(paths);
        self
    }

    /// Names RPCs that are let in however many calls are in flight: few and small ones by which nodes keep each other
    /// alive. Were they refused under load, the load would take the cluster down.
    #[must_use]
    pub fn vital(mut self, paths: &[&'static str]) -> Self {
        self.rules.vital.extend(paths);
        self
    }

    /// Adds a service as tonic generates it, with or without an interceptor.
    #[must_use]
    pub fn service<S, B>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
        S: NamedService + Clone + Send + Sync + 'static,
        B: HttpBody<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.services.push((S::NAME, service::handler(service)));
        self
    }

    /// As [`GrpcServer::service`], for what only processes of this cloud ask each other: no program can call it in JSON, and
    /// the API's document does not have it.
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

    /// Lets RPCs be called in JSON as clients of grpc-gateway do it, which is for protocols that have such clients: each at a
    /// path of its own, given with the RPC's as `/package.Service/Method`. Their messages are in `descriptors`, an encoded
    /// `FileDescriptorSet`; one may have `bytes_max` bytes of JSON. What holds for an RPC holds for it in JSON.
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

    /// Counts its RPCs under the names that servers in Go have for that, too.
    #[must_use]
    pub fn metrics_as_in_go(mut self) -> Self {
        self.tells_in_go = true;
        self
    }

    /// Answers all other requests, over HTTP/1.1 and HTTP/2, e.g. by an `axum::Router`. They are counted and bounded as
    /// calls are; `server.request_timeout_ms` is the time until an answer begins. Paths in `vital`, such as those of
    /// probes, are let in however many calls are in flight.
    #[must_use]
    pub fn http<S, B>(mut self, service: S, vital: &'static [&'static str]) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: HttpBody<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.http = Some(Http { handler: service::handler(service), vital, lasts: false });
        self
    }

    /// As [`GrpcServer::http`], for requests and answers that may take as long as their data needs. The service bounds their
    /// number and their time by itself; when the process drains, it waits for them no longer than for calls.
    #[must_use]
    pub fn lasting_http<S, B>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: HttpBody<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.http = Some(Http { handler: service::handler(service), vital: &[], lasts: true });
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
