//! Selects a ready endpoint among several.
//!
//! A service's own health is not enough: data planes stay ready without the metadata store. So the node's
//! `photon-join` must also show that it reaches a quorum.

use std::{cell::RefCell, collections::BTreeSet, future::ready, pin::pin, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream};
use http::Uri;
use photon_cluster::cloud::{Empty, nodes_client::NodesClient};
use tokio::{net::TcpStream, time::timeout};
use tonic::Code;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use super::{AuthChannel, Credentials, failover::join_endpoint_at};

/// The first candidate's head start for accepting a connection (RFC 8305 §5).
const CONNECT_HEAD_START: Duration = Duration::from_millis(250);
/// Its further head start for the readiness check, so that a busy node is still preferred.
const READY_HEAD_START: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_PROBES_MAX: usize = 64;

/// Returns the index of a ready candidate, preferring the first. Otherwise returns the first reachable one.
pub(super) async fn select(candidates: &[String], is_ready: impl AsyncFn(&str) -> bool) -> Option<usize> {
    let reachable = RefCell::new(BTreeSet::new());
    let probe = async |index: usize| {
        let url: Uri = candidates.get(index)?.parse().ok()?;
        TcpStream::connect(url.authority()?.as_str()).await.ok()?;
        reachable.borrow_mut().insert(index);
        is_ready(&candidates[index]).await.then_some(index)
    };
    let first = probe(0).shared();
    let mut outcome = timeout(CONNECT_HEAD_START, first.clone()).await;
    if reachable.borrow().contains(&0) {
        outcome = timeout(READY_HEAD_START, first.clone()).await;
    }
    if let Ok(Some(index)) = outcome {
        return Some(index);
    }
    let others = stream::iter(1..candidates.len()).map(&probe).buffer_unordered(CONCURRENT_PROBES_MAX);
    let mut successes = pin!(stream::select(first.into_stream(), others).filter_map(ready));
    let selected = timeout(TIMEOUT, successes.next()).await.ok().flatten();
    selected.or_else(|| reachable.borrow().first().copied())
}

/// Whether the process at `endpoint` reports that it is ready.
pub(super) async fn is_process_ready(credentials: &Credentials, endpoint: &str) -> bool {
    let Ok(channel) = credentials.channel(endpoint) else { return false };
    is_serving(channel).await
}

/// Whether the node of `endpoint` reaches a quorum.
pub(super) async fn reaches_quorum(credentials: &Credentials, endpoint: &str) -> bool {
    let channel = join_endpoint_at(endpoint).and_then(|endpoint| credentials.channel(&endpoint).ok());
    let Some(channel) = channel else { return false };
    // On a voter, this is a linearizable read. A worker is ready while a voter does such reads for it.
    match NodesClient::new(channel.clone()).list_nodes(Empty {}).await.map_err(|status| status.code()) {
        Ok(_) => true,
        Err(Code::FailedPrecondition | Code::Unimplemented) => is_serving(channel).await,
        Err(_) => false,
    }
}

async fn is_serving(channel: AuthChannel) -> bool {
    let response = HealthClient::new(channel).check(HealthCheckRequest::default()).await;
    response.is_ok_and(|response| response.get_ref().status() == ServingStatus::Serving)
}

#[cfg(test)]
mod tests {
    use std::{future::pending, net::TcpListener};

    use super::*;

    #[tokio::test]
    async fn ready_candidate_is_preferred_to_reachable_one() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let url = |state: &str| match state {
            "closed" => format!("https://127.0.0.2:{port}/ready"),
            "malformed" => "no url".to_owned(),
            _ => format!("https://127.0.0.1:{port}/{state}"),
        };
        let is_ready = async |url: &str| match url.ends_with("/hung") {
            true => pending().await,
            false => url.ends_with("/ready"),
        };
        for (states, expected) in [
            ("ready ready", Some(0)),
            ("closed malformed ready", Some(2)),
            ("hung unready hung ready", Some(3)),
            ("closed unready unready", Some(1)),
            ("closed malformed", None),
        ] {
            let candidates: Vec<_> = states.split(' ').map(url).collect();
            assert_eq!(select(&candidates, &is_ready).await, expected, "{states}");
        }
    }
}
