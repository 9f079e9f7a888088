//! Counts requests while they pass: what they turn out to ask for, how long they wait for an answer, and how much data they move.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body::{Body as HttpBody, Frame, SizeHint};
use photon_runtime::{Health, Origin};
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use s3s::{
    S3Result,
    access::{S3Access, S3AccessContext},
    path::S3Path,
};
use tokio::time::Instant;
use tonic::body::Body;
use tower::Service;

use super::{
    S3,
    access::Access,
    access_log::{Entry, Resolved},
    proxies::TrustedProxies,
};
use crate::{
    budgets::RequestPermit,
    config::{AccessLog, S3Config},
    metrics::Requests,
};

/// What a request is called that was refused before anybody knew what it asks for.
const UNKNOWN: &str = "unknown";

/// S3, and who counts its requests. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Metered {
    s3: S3,
    requests: Requests,
    proxies: Arc<TrustedProxies>,
    access_log: AccessLog,
    health: Health,
}

/// The operation that a request turns out to be. It travels in the request's extensions.
#[derive(Debug, Clone, Default)]
struct Operation(Arc<OperationState>);

#[derive(Debug, Default)]
struct OperationState {
    resolved: OnceLock<Resolved>,
    permit: OnceLock<RequestPermit>,
}

/// Notes the operation before the request is authorized.
#[derive(Debug)]
pub(super) struct Named(pub(super) Access);

/// A body whose bytes are counted.
#[derive(Debug)]
pub(crate) struct Passing<B> {
    body: B,
    bytes: Counter,
    /// Held until the body was sent.
    _under_way: Option<UnderWay>,
}

/// A request that is under way until this is dropped.
#[derive(Debug)]
struct UnderWay {
    gauge: Gauge,
    /// Holds the request slot.
    operation: Operation,
}

impl Metered {
    pub(crate) fn new(s3: S3, requests: Requests, config: &S3Config, health: Health) -> Self {
        let proxies = Arc::new(TrustedProxies::new(&config.trusted_proxies));
        Self { s3, requests, proxies, access_log: config.access_log, health }
    }

    /// The response to a load balancer's health check, which is neither counted nor logged.
    fn health_check(&self) -> Response<Passing<s3s::Body>> {
        let mut response =
            Response::new(Passing { body: s3s::Body::empty(), bytes: Counter::default(), _under_way: None });
        if !self.health.readiness().is_ready() {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }
        response
    }
}

impl UnderWay {
    fn begin(gauge: &Gauge) -> Self {
        gauge.inc();
        Self { gauge: gauge.clone(), operation: Operation::default() }
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

impl Service<Request<Body>> for Metered {
    type Response = Response<Passing<s3s::Body>>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if self.s3.is_health_check(&request) {
            return Box::pin(std::future::ready(Ok(self.health_check())));
        }
        let client = request.extensions().get().map(|peer| self.proxies.client(*peer, request.headers()));
        if let Some((origin, client)) = request.extensions_mut().get_mut::<Origin>().zip(client) {
            *origin = client;
        }
        let entry = Entry::begin(self.access_log, &request);
        let (began, requests) = (Instant::now(), self.requests.clone());
        let under_way = UnderWay::begin(&requests.under_way);
        let operation = under_way.operation.clone();
        let received = requests.received_bytes.clone();
        let mut request = request.map(|body| Body::new(Passing { body, bytes: received, _under_way: None }));
        request.extensions_mut().insert(operation.clone());
        let s3 = self.s3.clone();
        Box::pin(async move {
            let response = s3.answer(request).await;
            let name = operation.0.resolved.get().map_or(UNKNOWN, |resolved| &resolved.operation);
            if let Some(entry) = entry {
                entry.write(operation.0.resolved.get(), &response, began.elapsed());
            }
            requests.answered(name, response.status(), began.elapsed());
            let bytes = requests.sent_bytes.clone();
            Ok(response.map(|body| Passing { body, bytes, _under_way: Some(under_way) }))
        })
    }
}

#[async_trait]
impl S3Access for Named {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result {
        let resolved = Resolved {
            operation: request.s3_op().name().to_owned(),
            identity: request.extensions_mut().get().cloned().unwrap_or_default(),
            is_on_bucket: matches!(request.s3_path(), S3Path::Bucket { .. }),
            uri: request.uri().clone(),
        };
        if let Some(operation) = request.extensions_mut().get::<Operation>() {
            // A request is one operation, and asked about once.
            drop(operation.0.resolved.set(resolved));
        }
        self.0.check(request).await?;
        let extensions = &*request.extensions_mut();
        if let Some(permit) = self.0.take_slot(extensions).await?
            && let Some(operation) = extensions.get::<Operation>()
        {
            drop(operation.0.permit.set(permit));
        }
        Ok(())
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for Passing<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            self.bytes.inc_by(frame.data_ref().map_or(0, Bytes::len) as u64);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
