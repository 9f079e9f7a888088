//! Peer connections, restricted to the cluster's nodes by mutual TLS.

use std::sync::Arc;

use photon_runtime::{Action, Resource, Tls, authorize, client::Endpoint, principal};
use tonic::{Request, Status};

/// Long-running peer RPCs, which are exempt from the request deadline.
pub const STREAMS: &[&str] = &[
    "/photon.raft.v1.RaftTransport/Append",
    "/photon.raft.v1.RaftTransport/InstallSnapshot",
    // Blocks until the replica reaches the audit's index.
    "/photon.node.v1.Audits/GetFinding",
    // These may read the whole replica.
    "/photon.node.v1.Repairs/InspectReplica",
    "/photon.node.v1.Repairs/RequestConsent",
    "/photon.node.v1.Repairs/FetchState",
];

/// RPCs that a draining node serves until it stops. Peers stop forwarding to it once another node is the
/// leader.
pub const FINISHING: &[&str] = &["/photon.raft.v1.RaftTransport/Forward"];

/// RPCs that cluster liveness depends on. They are few and small, and must never be shed because of client
/// load.
pub const VITAL: &[&str] = &[
    "/photon.raft.v1.RaftTransport/Heartbeat",
    "/photon.raft.v1.RaftTransport/RequestVote",
    "/photon.raft.v1.RaftTransport/PreVote",
    "/photon.raft.v1.RaftTransport/TransferLeader",
    "/photon.raft.v1.RaftTransport/ReadIndex",
];

/// Returns a function that builds peer endpoints authenticated with this node's certificate.
pub fn dial(
    tls: Option<&Arc<Tls>>,
) -> impl Fn(&str) -> Result<Endpoint, tonic::transport::Error> + Send + Sync + 'static {
    let handshake = tls.map(|tls| tls.handshake().clone());
    move |endpoint| Endpoint::new(endpoint, handshake.as_ref())
}

/// Returns an interceptor that admits only this cloud's nodes of `service`.
pub fn peers_only(
    service: &'static str,
) -> impl Fn(Request<()>) -> Result<Request<()>, Status> + Clone + Send + Sync + 'static {
    move |request| {
        authorize(principal(&request)?, Action::Peer, &Resource::Replicas(service))?;
        Ok(request)
    }
}
