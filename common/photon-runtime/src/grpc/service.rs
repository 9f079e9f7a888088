//! Type erasure for tonic services, at the cost of one allocation per call.

use std::convert::Infallible;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use http::{Request, Response};
use http_body::Body as HttpBody;
use tonic::body::Body;
use tower::{Service, ServiceExt as _};

use crate::errors::BoxError;

/// A type-erased service.
pub(super) trait Handler: Send + Sync {
    /// Handles one call.
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>>;
}

struct TonicHandler<S>(S);

/// Boxes a service as a [`Handler`].
pub(super) fn handler<S, B>(service: S) -> Box<dyn Handler>
where
    S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
    S: Clone + Send + Sync + 'static,
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    Box::new(TonicHandler(service))
}

impl<S, B> Handler for TonicHandler<S>
where
    S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
    S: Clone + Send + Sync + 'static,
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let future = self.0.clone().oneshot(request);
        future
            .map(|result| match result {
                Ok(response) => response.map(Body::new),
                Err(never) => match never {},
            })
            .boxed()
    }
}
