//! Asks an auth server whether a request may be forwarded.
//!
//! Auth servers are members of a pool, so they have its isolation checks, health checks, TLS settings and
//! pooled connections.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    time::Duration,
};

use fiberlb_balance::Member;
use fiberlb_http::{Body, RequestSummary, ResponseHead};
use tokio::time::{Instant, timeout};

use super::{Failure, Route, WorkerContext, transport::Transport};
use crate::{
    handling::{AuthResponse, ForwardAuth},
    persistence::Session,
    plan::Target,
    proxy_protocol::AddressPair,
};

/// The time for an auth server's whole response, unless the listener's member timeout is shorter.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A larger body is dropped.
const BODY_BYTES_MAX: usize = 128 << 10;
const MEMBERS_TRIED_MAX: usize = 3;

/// One question to the auth servers of a rule.
#[derive(Debug)]
pub(super) struct AuthRequest<'a> {
    pub(super) auth: &'a ForwardAuth,
    /// The client's `Host`, for members that have no host name.
    pub(super) host: &'a str,
    pub(super) headers: &'a [u8],
    pub(super) addresses: AddressPair,
    /// False if the client's credentials authenticate the connection, which no other client may then use.
    pub(super) shares_connection: bool,
}

impl AuthRequest<'_> {
    /// Returns the first response, trying another member after a failure other than a slow response.
    pub(super) async fn send(
        &self,
        worker: &WorkerContext,
        listener_route: &Route,
    ) -> Result<AuthResponse, Failure> {
        let route = listener_route.policy_routes.get(&self.auth.pool).ok_or(Failure::AuthUnavailable)?;
        let pool = route.listener.pool.as_ref().ok_or(Failure::AuthUnavailable)?;
        let mut tried = Vec::new();
        while tried.len() < MEMBERS_TRIED_MAX {
            let Some(member) = route.select_member(self.addresses.client, Session::default(), &tried) else {
                break;
            };
            let started_at = Instant::now();
            match self.ask(worker, route, &member).await {
                Ok(response) => {
                    pool.members.answered(&member);
                    member.stats.record_latency(started_at.elapsed());
                    return Ok(response);
                }
                Err(failure) if !failure.is_member_fault() => return Err(failure),
                Err(failure) => {
                    worker.record_member_failure(route, &member, &failure);
                    if matches!(failure, Failure::MemberTimeout) {
                        break;
                    }
                    tried.push(member.id);
                }
            }
        }
        Err(Failure::AuthUnavailable)
    }

    async fn ask(
        &self,
        worker: &WorkerContext,
        route: &Route,
        member: &Member<Target>,
    ) -> Result<AuthResponse, Failure> {
        if let Some(pooled) = worker.take_pooled(member, self.addresses.client, true) {
            match self.exchange(worker, route, member, pooled).await {
                // The member closed the idle connection just as it was reused.
                Err(Failure::MemberGone(_)) => {}
                result => return result,
            }
        }
        let connecting =
            timeout(route.listener.member_connect_timeout, worker.connect(member, self.addresses));
        let connected = connecting.await.map_err(|_elapsed| Failure::ConnectTimeout)?;
        self.exchange(worker, route, member, connected.map_err(Failure::from_connect_error)?).await
    }

    async fn exchange(
        &self,
        worker: &WorkerContext,
        route: &Route,
        member: &Member<Target>,
        mut transport: Transport,
    ) -> Result<AuthResponse, Failure> {
        let authority = member.target.authority(member.target.address.port());
        let start = self.auth.request_start(authority.as_deref().unwrap_or(self.host));
        let head = [start.as_bytes(), self.headers].concat();
        transport.write(&mut [IoSlice::new(&head)]).map_err(Failure::from_member_error)?;
        let limit = route.listener.member_data_timeout.min(RESPONSE_TIMEOUT);
        let received = timeout(limit, read_response(&mut transport)).await;
        let (response, keeps_member) = received.map_err(|_elapsed| Failure::MemberTimeout)??;
        let is_reusable = keeps_member && transport.is_flushed() && transport.input.is_empty();
        if is_reusable && self.shares_connection {
            transport.take_traffic();
            worker.return_to_pool(member, self.addresses.client, transport);
        }
        Ok(response)
    }
}

/// Returns the final response, and whether the connection can carry another.
async fn read_response(transport: &mut Transport) -> Result<(AuthResponse, bool), Failure> {
    let truncated = || Failure::MemberGone(io::ErrorKind::UnexpectedEof.into());
    let mut scanned_bytes = 0;
    let (mut response, mut body, keeps_member) = loop {
        let received = transport.input.bytes();
        let parsed = ResponseHead::read(received, scanned_bytes, RequestSummary::for_method("GET"));
        let Some(head) = parsed.map_err(|error| Failure::InvalidResponse(error.fault))? else {
            scanned_bytes = received.len();
            if fill(transport).await? == 0 {
                return Err(truncated());
            }
            continue;
        };
        let head_bytes = head.head_bytes;
        let start = (AuthResponse::new(&head), Body::new(head.framing), head.keeps_member);
        let is_final = !head.is_interim();
        transport.input.consume(head_bytes);
        if is_final {
            break start;
        }
        scanned_bytes = 0;
        // Endless interim responses must not keep the worker or the timeout from running.
        tokio::task::yield_now().await;
    };
    let mut data = Vec::new();
    let mut body_bytes = 0;
    loop {
        let bytes =
            body.transcode(transport.input.bytes(), false, &mut data).map_err(Failure::InvalidResponse)?;
        transport.input.consume(bytes);
        body_bytes += bytes;
        if body_bytes > BODY_BYTES_MAX {
            return Ok((response, false));
        }
        if body.is_complete() {
            break;
        }
        if fill(transport).await? == 0 {
            if body.may_end_here() {
                break;
            }
            return Err(truncated());
        }
    }
    response.body = Some(data);
    Ok((response, keeps_member))
}

/// Reads more of the response, while sending the rest of the request.
async fn fill(transport: &mut Transport) -> Result<usize, Failure> {
    poll_fn(|cx| {
        // After a write error, the response may still be readable.
        drop(transport.poll_write(&[], cx));
        transport.poll_fill(cx).map_err(Failure::from_member_error)
    })
    .await
}
