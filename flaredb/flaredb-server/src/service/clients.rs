//! Distinguishes `flaredb-client`, which followers redirect, from other clients, whose writes they forward.
//!
//! `flaredb-client` sends [`CLIENT_HEADER`]. Its older releases do not, and would stay at a follower without
//! their stream of writes. They are recognized in two ways: by the certificate of one of our services, or by
//! falling back from a redirected `CommitEach` to `Commit`. The kind grants no rights.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use flaredb_proto::{CLIENT_HEADER, v1::CommitResponse};
use parking_lot::Mutex;
use photon_runtime::{Principal, principal};
use tonic::Request;

use super::response_size::trim_conflicts;
use crate::{
    region::{Region, Route},
    status::RequestError,
};

/// The services that were released with a client that sends no header.
const SERVICES: [&str; 5] = ["fiberlb", "flashdns", "lightningstor", "plasmavmc", "prismnet"];
/// A busy older client tries to open its stream at this interval.
const FALLBACK_WINDOW: Duration = Duration::from_secs(1);
const REDIRECTED_STREAMS_MAX: usize = 64;

/// The capabilities of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientKind {
    /// `flaredb-client`: follows redirects and accepts large responses.
    Native,
    /// Any other gRPC or JSON client.
    Generic,
}

impl ClientKind {
    pub(super) fn from_request<T>(request: &Request<T>) -> Self {
        if request.metadata().contains_key(CLIENT_HEADER) {
            return Self::Native;
        }
        match tonic_caller(request) {
            Some(Principal::Service { service, .. }) if SERVICES.contains(&service.as_str()) => Self::Native,
            _ => Self::Generic,
        }
    }

    /// Shortens a response to the size that this kind of client accepts.
    pub(super) fn fit_response(self, response: &mut CommitResponse) {
        if self == Self::Generic {
            trim_conflicts(&mut response.conflicts);
        }
    }

    /// Chooses the route of a unary write.
    pub(super) async fn route(self, region: &Region) -> Result<Route, RequestError> {
        if self == Self::Native {
            return Ok(Route::Local);
        }
        if region.check_leader().is_ok() {
            return Ok(Route::LocalFirst);
        }
        // The write is checked and timestamped against this replica, which must be current. A follower
        // without a leader also fails here, while it is still certain that nothing was written.
        region.read_index().await?;
        Ok(Route::Forward)
    }
}

/// The callers whose `CommitEach` was recently redirected, oldest first.
#[derive(Debug, Default)]
pub(super) struct Clients(Mutex<VecDeque<(Principal, Instant)>>);

impl Clients {
    pub(super) fn record_redirected_stream<T>(&self, request: &Request<T>) {
        let caller =
            tonic_caller(request).filter(|_| ClientKind::from_request(request) == ClientKind::Generic);
        let Some(caller) = caller else { return };
        let mut streams = self.0.lock();
        if streams.len() >= REDIRECTED_STREAMS_MAX {
            streams.pop_front();
        }
        streams.push_back((caller.clone(), Instant::now()));
    }

    /// Classifies the caller of `Commit`. Each redirected stream causes at most one redirected call.
    pub(super) fn classify_commit<T>(&self, request: &Request<T>) -> ClientKind {
        let kind = ClientKind::from_request(request);
        // Every release of the client sets a deadline.
        if kind == ClientKind::Native || !request.metadata().contains_key("grpc-timeout") {
            return kind;
        }
        let Some(caller) = tonic_caller(request) else { return kind };
        let mut streams = self.0.lock();
        streams.retain(|(_, time)| time.elapsed() < FALLBACK_WINDOW);
        let Some(index) = streams.iter().position(|(principal, _)| principal == caller) else { return kind };
        streams.remove(index);
        ClientKind::Native
    }
}

/// Returns the caller if it uses the gRPC library of `flaredb-client`.
fn tonic_caller<T>(request: &Request<T>) -> Option<&Principal> {
    let user_agent = request.metadata().get("user-agent")?;
    principal(request).ok().filter(|_| user_agent.as_bytes().starts_with(b"tonic/"))
}
