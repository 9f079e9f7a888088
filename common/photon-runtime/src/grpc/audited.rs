//! Connects calls to the audit log.
//!
//! The dispatcher starts an entry, and ends it if the call is rejected early. [`AuditedHandler`] wraps an RPC's
//! gRPC handler, which JSON routes also call, so it sees the messages and the final status in one form.

use std::{
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use http::{HeaderMap, Request, Response, header::AUTHORIZATION};
use http_body::{Body as HttpBody, Frame, SizeHint};
use prost_reflect::MethodDescriptor;
use tonic::{Code, Status, body::Body};

use super::{protocol::Protocol, router::Rpc, service::Handler};
use crate::{
    audit::{self, AuditLog, CONTROL_SERVICE, Call, FORWARDED_FOR, fields::Scanner, policy::Policy},
    auth::{Authenticator, Peer, bearer},
    open_port::Origin,
    principal::Principal,
};

/// How a route's calls are recorded.
#[derive(Debug, Clone)]
pub(super) enum Auditing {
    Off,
    Rpc {
        method: Arc<str>,
        policy: Policy,
    },
    /// By HTTP method and path, unless the handler knows better.
    Http,
}

/// Whether the connection has the certificate of the service that runs the web console.
pub(super) fn is_control_service(peer: &Peer) -> bool {
    let Peer::Known(principal) = peer else { return false };
    matches!(&**principal, Principal::Service { service, .. } if service == CONTROL_SERVICE)
}

/// Starts the entry of a request that has not been authenticated yet.
pub(super) fn begin<B>(log: &AuditLog, rpc: &Rpc, request: &Request<B>, peer: &Peer) -> Call {
    let is_service = matches!(peer, Peer::Known(_)) && !request.headers().contains_key(AUTHORIZATION);
    let address = || request.extensions().get::<Origin>().map(|origin| origin.address);
    let call = match &rpc.auditing {
        Auditing::Rpc { method, policy } if !is_service => {
            let call = match forwarded_for(request.headers()).filter(|_| is_control_service(peer)) {
                Some(browser) => log.begin("console", method, Some(browser)),
                None if rpc.protocol == Protocol::Grpc => log.begin("grpc", method, address()),
                None => log.begin("json", method, address()),
            };
            if *policy == Policy::IfDenied {
                call.record_only_denial();
            }
            call
        }
        Auditing::Http if !is_service => {
            let call = log.begin("http", request.method().as_str(), address());
            call.add_resource("path", request.uri().path());
            call.set_is_change(!request.method().is_safe());
            call
        }
        _ => return Call::default(),
    };
    if let Peer::Named(name) = peer {
        call.set_user("", name.as_str());
    }
    call
}

fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    headers.get(FORWARDED_FOR)?.to_str().ok()?.parse().ok()
}

/// Names the caller of an authenticated request.
pub(super) fn identify(
    call: &Call,
    principal: &Principal,
    headers: &HeaderMap,
    authenticator: &Authenticator,
) {
    if call.is_active() {
        let credential = headers.get(AUTHORIZATION).and_then(|value| bearer(value.as_bytes()));
        let user = credential.and_then(|token| authenticator.user(token));
        call.set_caller(principal, user.as_ref());
    }
}

/// Ends the entry if the response's head has the outcome. Otherwise the body of [`AuditedHandler`] ends it.
pub(super) fn finish<B>(call: &Call, protocol: Protocol, response: &Response<B>) -> BoxFuture<'static, ()> {
    match response.extensions().get::<Status>() {
        Some(status) => call.finish(status.code()).boxed(),
        None if protocol == Protocol::Http || !response.status().is_success() => {
            call.finish_http(response.status()).boxed()
        }
        None => std::future::ready(()).boxed(),
    }
}

/// Records the resources and the status of one RPC.
pub(super) struct AuditedHandler {
    inner: Arc<dyn Handler>,
    method: MethodDescriptor,
    /// Whether the outcome is known only at the end of the response. A session that streams in both directions
    /// counts as successful once it is open.
    has_late_outcome: bool,
}

impl AuditedHandler {
    pub(super) fn new(inner: Arc<dyn Handler>, method: &MethodDescriptor) -> Self {
        Self {
            inner,
            method: method.clone(),
            has_late_outcome: method.is_server_streaming() && !method.is_client_streaming(),
        }
    }
}

impl Handler for AuditedHandler {
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let call = audit::current();
        if !call.is_active() {
            return self.inner.call(request);
        }
        let scanner = Some((Scanner::for_request(self.method.input()), call.clone()));
        let response = self.inner.call(request.map(|inner| Body::new(RequestBody { inner, scanner })));
        let scanner = Some(Scanner::for_response(self.method.output()));
        let has_late_outcome = self.has_late_outcome;
        async move {
            let response = response.await;
            if let Some(code) = status_code(response.headers()) {
                call.finish(code).await;
                return response;
            }
            response
                .map(|inner| Body::new(ResponseBody { inner, call, scanner, has_late_outcome, held: None }))
        }
        .boxed()
    }
}

fn status_code(headers: &HeaderMap) -> Option<Code> {
    headers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
}

/// Announces the call when its first message has arrived.
struct RequestBody {
    inner: Body,
    scanner: Option<(Scanner, Call)>,
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context)?);
        if let Some(data) = frame.as_ref().and_then(Frame::data_ref)
            && let Some((scanner, call)) = self.scanner.take_if(|(scanner, _)| scanner.push(data))
        {
            call.set_fields(scanner.values());
            call.announce();
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Holds back the frame that tells the client the outcome until the entry is written.
struct ResponseBody {
    inner: Body,
    call: Call,
    scanner: Option<Scanner>,
    has_late_outcome: bool,
    held: Option<BoxFuture<'static, Frame<Bytes>>>,
}

impl ResponseBody {
    /// Returns the call's status if `frame` settles it.
    fn observe(&mut self, frame: &Frame<Bytes>) -> Option<Code> {
        let Some(data) = frame.data_ref() else { return frame.trailers_ref().and_then(status_code) };
        let scanner = self.scanner.take_if(|scanner| scanner.push(data))?;
        for (kind, value) in scanner.values().iter().filter(|(_, value)| !value.is_empty()) {
            match kind.as_str() {
                "project_id" => self.call.set_project(value),
                _ => self.call.add_resource(kind, value),
            }
        }
        (!self.has_late_outcome).then_some(Code::Ok)
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(held) = &mut self.held {
                let frame = ready!(held.poll_unpin(context));
                self.held = None;
                return Poll::Ready(Some(Ok(frame)));
            }
            let Some(frame) = ready!(Pin::new(&mut self.inner).poll_frame(context)?) else {
                return Poll::Ready(None);
            };
            let Some(code) = self.observe(&frame) else { return Poll::Ready(Some(Ok(frame))) };
            let written = self.call.finish(code);
            self.held = Some(written.map(move |()| frame).boxed());
        }
    }

    fn is_end_stream(&self) -> bool {
        self.held.is_none() && self.inner.is_end_stream()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        if !self.has_late_outcome {
            // The handler has succeeded, even if the client does not read the response.
            drop(self.call.finish(Code::Ok));
        }
    }
}
