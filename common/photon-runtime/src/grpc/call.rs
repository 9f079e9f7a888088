//! One call: who makes it, is there room for it, how long may it take, and then its service.

use std::{future::poll_fn, pin::Pin, sync::Arc, time::Duration};

use http::{Request, Response};
use hyper::body::{Body as _, Incoming};
use rustls_pki_types::CertificateDer;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};

use super::{
    body::{CallBody, Until},
    concurrency::ConcurrencyLimit,
    deadline,
    form::Form,
    oversized::told_in_go,
    request_memory::Charge,
    router::{Router, Rpc},
    slots::Slot,
};
use crate::{
    auth::{Authenticator, Peer},
    open_port::CommonName,
    principal::Principal,
};

/// What every call is held against.
pub(crate) struct Rules {
    pub(crate) router: Router,
    /// Without one, the port is open: calls have no principal, at most the name in a certificate.
    pub(crate) authenticator: Option<Authenticator>,
    pub(crate) timeout: Duration,
    pub(crate) room: ConcurrencyLimit,
    pub(crate) draining: CancellationToken,
}

/// What a call gets whose time is up.
pub(super) fn too_late() -> Status {
    Status::deadline_exceeded("the call took longer than its deadline or the server's limit")
}

/// Reads the small body of a refused request. Otherwise HTTP/2 resets the stream, and curl may report that in place of the answer.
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

impl Rules {
    /// What the certificates of a connection say, read once for all of its calls.
    pub(super) fn peer(&self, certificates: Option<&[CertificateDer<'_>]>) -> Peer {
        match &self.authenticator {
            Some(known) => known.peer(certificates),
            None => CommonName::of(certificates).map_or(Peer::Anonymous, Peer::Named),
        }
    }

    /// Answers one call from a connection of `peer`.
    pub(super) async fn answer(
        &self,
        request: Request<Incoming>,
        peer: &Peer,
        slot: &Slot,
    ) -> Response<CallBody> {
        let began = Instant::now();
        let rpc = self.router.find(&request);
        let form = rpc.map_or_else(|| self.router.form(&request), |rpc| rpc.form);
        let response = match self.admitted(request, peer, slot, rpc, began).await {
            Ok(response) => response,
            Err(status) => form.refuse(status).map(|body| CallBody::new(body, form, Until::Sent, None)),
        };
        self.router.metrics(rpc).answered(began, &response);
        response
    }

    async fn admitted(
        &self,
        mut request: Request<Incoming>,
        peer: &Peer,
        slot: &Slot,
        rpc: Option<&Rpc>,
        began: Instant,
    ) -> Result<Response<CallBody>, Status> {
        if let Err(status) = self.introduce(&mut request, peer) {
            discard(request.into_body()).await;
            return Err(status);
        }
        let principal = request.extensions().get::<Arc<Principal>>();
        let project = principal.and_then(|principal| principal.project());
        if principal.is_some() {
            slot.identify(project);
        }
        let Some(rpc) = rpc else {
            return Err(self.router.form(&request).nothing_at(request.uri().path()));
        };
        let permit = if rpc.lasts || rpc.vital {
            self.room.admit_stream(project)?
        } else {
            self.room.admit_call(project)?
        };
        let timeout = self.timeout(rpc, deadline::of_caller(request.headers())?);
        let deadline = timeout.and_then(|timeout| began.checked_add(timeout));
        let charge = project.map(|project| Charge::new(&self.room.request_memory, project));
        let answer = rpc.call(request.map(|body| match &charge {
            Some(charge) => charge.meter(Body::new(body), rpc.form == Form::Grpc),
            None => Body::new(body),
        }));
        let response = match deadline {
            Some(deadline) => timeout_at(deadline, answer).await.map_err(|_elapsed| too_late())?,
            None => answer.await,
        };
        let response = if self.authenticator.is_none() { told_in_go(response) } else { response };
        let until = self.until(rpc, deadline);
        Ok(response.map(|body| CallBody::new(body, rpc.form, until, Some(permit))))
    }

    /// Says in the request who makes it, as far as this port knows.
    fn introduce(&self, request: &mut Request<Incoming>, peer: &Peer) -> Result<(), Status> {
        if let Some(known) = &self.authenticator {
            let principal = known.authenticate(request.headers(), peer)?;
            request.extensions_mut().insert(principal);
        } else if let Peer::Named(name) = peer {
            request.extensions_mut().insert(name.clone());
        }
        Ok(())
    }

    /// How long a call may take: what its caller says, and no longer than the server's limit unless it lasts.
    fn timeout(&self, rpc: &Rpc, of_caller: Option<Duration>) -> Option<Duration> {
        match rpc.lasts {
            true => of_caller,
            false => Some(of_caller.unwrap_or(self.timeout).min(self.timeout)),
        }
    }

    fn until(&self, rpc: &Rpc, deadline: Option<Instant>) -> Until {
        match deadline {
            _ if rpc.finishes => Until::Sent,
            _ if rpc.lasts => Until::Draining(Box::pin(self.draining.clone().cancelled_owned())),
            Some(deadline) if rpc.server_streaming => Until::Deadline(Box::pin(sleep_until(deadline))),
            _ => Until::Sent,
        }
    }
}
