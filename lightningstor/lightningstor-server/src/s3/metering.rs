//! Records request metrics: operation, latency and bytes transferred.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use photon_runtime::{
    Health, Origin,
    audit::{AuditLog, Call},
};
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use s3s::{
    S3Request, S3Result,
    access::{S3Access, S3AccessContext},
    dto::GetObjectInput,
    path::S3Path,
};
use tokio::time::Instant;
use tonic::body::Body;
use tower::Service;

use super::{
    S3,
    access::Access,
    access_log::{Entry, Resolved},
    audit,
    codec::withhold_overrides,
    health::HealthCheck,
    proxies::TrustedProxies,
};
use crate::{
    accounting::budgets::RequestPermit,
    config::{AccessLog, S3Config},
    metrics::RequestMetrics,
};

/// The operation label for requests that were rejected before routing.
const UNKNOWN: &str = "unknown";

/// The S3 service, wrapped with metrics and access logging. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct Metered {
    s3: S3,
    requests: RequestMetrics,
    proxies: Arc<TrustedProxies>,
    access_log: AccessLog,
    health: Health,
    audit_log: AuditLog,
}

/// The request's operation, filled in after routing. Carried in the request's extensions.
#[derive(Debug, Clone)]
struct Operation(Arc<OperationState>);

#[derive(Debug)]
struct OperationState {
    audit_log: AuditLog,
    audited: OnceLock<Call>,
    resolved: OnceLock<Resolved>,
    permit: OnceLock<RequestPermit>,
}

/// An access check that records the operation, authorizes the request and then takes a request slot.
#[derive(Debug)]
pub(super) struct MeteredAccess(pub(super) Access);

/// A body whose bytes are counted.
#[derive(Debug)]
pub(crate) struct CountingBody<B> {
    body: B,
    bytes: Counter,
    /// Held until the body has been sent.
    _in_flight: Option<InFlightGuard>,
}

/// Counts a request as in flight until dropped.
#[derive(Debug)]
struct InFlightGuard {
    gauge: Gauge,
    /// Holds the request slot.
    operation: Operation,
}

impl Metered {
    pub(crate) fn new(
        s3: S3,
        requests: RequestMetrics,
        config: &S3Config,
        context: &photon_runtime::Context,
    ) -> Self {
        let proxies = Arc::new(TrustedProxies::new(&config.trusted_proxies));
        let health = context.health.clone();
        Self {
            s3,
            requests,
            proxies,
            access_log: config.access_log,
            health,
            audit_log: context.audit.clone(),
        }
    }

    /// The response to a load balancer's health check, which is neither counted nor logged.
    fn health_check(&self, check: HealthCheck) -> Response<CountingBody<s3s::Body>> {
        let mut response = Response::new(CountingBody {
            body: s3s::Body::empty(),
            bytes: Counter::default(),
            _in_flight: None,
        });
        *response.status_mut() = check.status(self.health.readiness().is_ready());
        response
    }
}

impl InFlightGuard {
    fn begin(gauge: &Gauge, audit_log: AuditLog) -> Self {
        gauge.inc();
        let state = OperationState {
            audit_log,
            audited: OnceLock::new(),
            resolved: OnceLock::new(),
            permit: OnceLock::new(),
        };
        Self { gauge: gauge.clone(), operation: Operation(Arc::new(state)) }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

impl Service<Request<Body>> for Metered {
    type Response = Response<CountingBody<s3s::Body>>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(check) = self.s3.health_check(&request) {
            return Box::pin(std::future::ready(Ok(self.health_check(check))));
        }
        let client = request.extensions().get().map(|peer| self.proxies.client(*peer, request.headers()));
        if let Some((origin, client)) = request.extensions_mut().get_mut::<Origin>().zip(client) {
            *origin = client;
        }
        let entry = Entry::begin(self.access_log, &request);
        let start = Instant::now();
        let requests = self.requests.clone();
        let in_flight = InFlightGuard::begin(&requests.in_flight, self.audit_log.clone());
        let operation = in_flight.operation.clone();
        let received = requests.received_bytes.clone();
        let mut request =
            request.map(|body| Body::new(CountingBody { body, bytes: received, _in_flight: None }));
        request.extensions_mut().insert(operation.clone());
        let s3 = self.s3.clone();
        Box::pin(async move {
            let response = s3.handle(request).await;
            if let Some(call) = operation.0.audited.get() {
                call.finish_http(response.status()).await;
            }
            let name = operation.0.resolved.get().map_or(UNKNOWN, |resolved| &resolved.operation);
            if let Some(entry) = entry {
                entry.write(operation.0.resolved.get(), &response, start.elapsed());
            }
            requests.record_response(name, response.status(), start.elapsed());
            let bytes = requests.sent_bytes.clone();
            Ok(response.map(|body| CountingBody { body, bytes, _in_flight: Some(in_flight) }))
        })
    }
}

#[async_trait]
impl S3Access for MeteredAccess {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result {
        let resolved = Resolved {
            operation: request.s3_op().name().to_owned(),
            identity: request.extensions_mut().get().cloned().unwrap_or_default(),
            is_on_bucket: matches!(request.s3_path(), S3Path::Bucket { .. }),
            uri: request.uri().clone(),
        };
        if let Some(operation) = request.extensions_mut().get::<Operation>().cloned() {
            if let Some(call) = audit::begin(&operation.0.audit_log, request, &resolved.identity) {
                drop(operation.0.audited.set(call));
            }
            // Each request is checked once, so the cell is still empty.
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

    async fn get_object(&self, request: &mut S3Request<GetObjectInput>) -> S3Result {
        withhold_overrides(request);
        Ok(())
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for CountingBody<B> {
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
