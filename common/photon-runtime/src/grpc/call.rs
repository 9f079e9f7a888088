//! Handles one call: authenticates it, applies the concurrency limit and the deadline, and invokes its
//! service.

use std::{future::poll_fn, pin::Pin, sync::Arc, time::Duration};

use http::{Request, Response};
use hyper::body::{Body as _, Incoming};
use rustls_pki_types::CertificateDer;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};

use super::{
    audited,
    body::{CallBody, Cutoff},
    concurrency::ConcurrencyLimit,
    deadline,
    oversized::translate_oversized_error,
    protocol::Protocol,
    request_memory::Charge,
    router::{Router, Rpc},
    slots::Slot,
};
use crate::{
    audit::{AuditLog, Call, FromControlService},
    auth::{Authenticator, MemberCall, Peer},
    open_port::CommonName,
    principal::Principal,
};

/// Admits and routes the calls of one port.
pub(crate) struct Dispatcher {
    pub(crate) router: Router,
    /// `None` on an open port, where calls have no principal, only the common name of a client certificate,
    /// if any.
    pub(crate) authenticator: Option<Authenticator>,
    pub(crate) audit: AuditLog,
    pub(crate) timeout: Duration,
    pub(crate) concurrency: ConcurrencyLimit,
    pub(crate) draining: CancellationToken,
}

pub(super) fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("the call took longer than its deadline or the server's limit")
}

/// Reads the small body of a rejected request. Otherwise HTTP/2 resets the stream, and curl may report the
/// reset instead of the response.
async fn discard(mut body: Incoming) {
    const BYTES_MAX: u64 = 64 << 10;
    const TIMEOUT: Duration = Duration::from_millis(500);
    if body.size_hint().upper().is_some_and(|bytes| bytes <= BYTES_MAX) {
        let read = async {
            while let Some(Ok(_)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {}
        };
        timeout_at(Instant::now() + TIMEOUT, read).await.ok();
    }
}

impl Dispatcher {
    /// Identifies the client from its certificates. Called once per connection.
    pub(super) fn peer(&self, certificates: Option<&[CertificateDer<'_>]>) -> Peer {
        match &self.authenticator {
            Some(authenticator) => authenticator.peer(certificates),
            None => CommonName::from_chain(certificates).map_or(Peer::Anonymous, Peer::Named),
        }
    }

    /// Handles one call from `peer` and records its metrics and audit entry.
    pub(super) async fn handle(
        &self,
        mut request: Request<Incoming>,
        peer: &Peer,
        slot: &Slot,
    ) -> Response<CallBody> {
        let started_at = Instant::now();
        let rpc = self.router.find(&request);
        let protocol = rpc.map_or_else(|| self.router.fallback_protocol(&request), |rpc| rpc.protocol);
        let call = rpc.map(|rpc| audited::begin(&self.audit, rpc, &request, peer)).unwrap_or_default();
        if call.is_active() {
            request.extensions_mut().insert(call.clone());
        }
        let response = match self.admit_and_call(request, peer, slot, rpc, started_at).await {
            Ok(response) => response,
            Err(status) => {
                protocol.error_response(status).map(|body| CallBody::new(body, protocol, Cutoff::Never, None))
            }
        };
        if call.is_active() {
            audited::finish(&call, protocol, &response).await;
        }
        self.router.metrics(rpc).record(started_at, &response);
        response
    }

    async fn admit_and_call(
        &self,
        mut request: Request<Incoming>,
        peer: &Peer,
        slot: &Slot,
        rpc: Option<&Rpc>,
        started_at: Instant,
    ) -> Result<Response<CallBody>, Status> {
        let call = request.extensions_mut().remove::<Call>().unwrap_or_default();
        if let Err(status) = self.attach_identity(&mut request, peer, &call) {
            discard(request.into_body()).await;
            return Err(status);
        }
        let principal = request.extensions().get::<Arc<Principal>>();
        let project = principal.and_then(|principal| principal.project());
        let connections_max = || self.authenticator.as_ref()?.connections_max(project?);
        if principal.is_some() && !slot.identify_within(project, connections_max) {
            discard(request.into_body()).await;
            let message = "the project has reached its limit of connections to this node; reuse or close one";
            return Err(Status::resource_exhausted(message));
        }
        let Some(rpc) = rpc else {
            return Err(self.router.fallback_protocol(&request).unknown_path(request.uri().path()));
        };
        let permit = if rpc.is_long_lived || rpc.vital {
            self.concurrency.admit_stream(project)?
        } else {
            self.concurrency.admit_call(project)?
        };
        let timeout = self.timeout(rpc, deadline::from_headers(request.headers())?);
        let deadline = timeout.and_then(|timeout| started_at.checked_add(timeout));
        let authenticator = self.authenticator.as_ref().filter(|_| rpc.is_long_lived);
        let revocation = authenticator
            .and_then(|authenticator| authenticator.revocation(request.headers(), rpc.server_streaming));
        let charge = project.map(|project| Charge::new(&self.concurrency.request_memory, project));
        let member_call =
            project.and_then(|project| MemberCall::new(self.authenticator.as_ref()?, project, request.uri()));
        let request = request.map(|body| match &charge {
            Some(charge) => charge.meter(Body::new(body), rpc.protocol == Protocol::Grpc),
            None => Body::new(body),
        });
        let response_future = match call.is_active() {
            true => Box::pin(call.scope(async move { rpc.call(request).await })),
            false => rpc.call(request),
        };
        let response_future = match member_call {
            Some(member_call) => Box::pin(member_call.scope(response_future)),
            None => response_future,
        };
        let response = match deadline {
            Some(deadline) => {
                timeout_at(deadline, response_future).await.map_err(|_elapsed| deadline_exceeded())?
            }
            None => response_future.await,
        };
        let response =
            if self.authenticator.is_none() { translate_oversized_error(response) } else { response };
        let cutoff = self.cutoff(rpc, deadline);
        Ok(response.map(|body| CallBody::new(body, rpc.protocol, cutoff, Some(permit)).until(revocation)))
    }

    /// Adds the caller's principal, or on an open port its certificate's common name, to the request's
    /// extensions.
    fn attach_identity(
        &self,
        request: &mut Request<Incoming>,
        peer: &Peer,
        call: &Call,
    ) -> Result<(), Status> {
        if let Some(authenticator) = &self.authenticator {
            let (principal, stored) = authenticator.authenticate(request.headers(), peer)?;
            if let Some(stored) = stored {
                request.extensions_mut().insert(stored);
            }
            audited::identify(call, &principal, request.headers(), authenticator);
            request.extensions_mut().insert(principal);
            if audited::is_control_service(peer) {
                request.extensions_mut().insert(FromControlService);
            }
        } else if let Peer::Named(name) = peer {
            request.extensions_mut().insert(name.clone());
        }
        Ok(())
    }

    /// Returns the caller's timeout, capped at the server's limit unless the RPC is long-lived.
    fn timeout(&self, rpc: &Rpc, caller_timeout: Option<Duration>) -> Option<Duration> {
        match rpc.is_long_lived {
            true => caller_timeout,
            false => Some(caller_timeout.unwrap_or(self.timeout).min(self.timeout)),
        }
    }

    fn cutoff(&self, rpc: &Rpc, deadline: Option<Instant>) -> Cutoff {
        match deadline {
            _ if rpc.finishes_on_drain => Cutoff::Never,
            _ if rpc.is_long_lived => Cutoff::Draining(Box::pin(self.draining.clone().cancelled_owned())),
            Some(deadline) if rpc.server_streaming => Cutoff::Deadline(Box::pin(sleep_until(deadline))),
            _ => Cutoff::Never,
        }
    }
}
