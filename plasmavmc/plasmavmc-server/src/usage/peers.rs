//! Calls to the usage service of other nodes, with this process's own identity.

use std::time::Duration;

use plasmavmc_proto::v1::usage_peers_client::UsagePeersClient;
use tokio::time::timeout;
use tonic::{Code, Status, transport::Channel};

use crate::api::Peers;

/// How long a node may take to answer. Two rounds of calls fit within a client's default deadline.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects lazily to the node at the URL `api`.
pub(crate) fn connect(peers: &Peers, api: &str) -> Result<UsagePeersClient<Channel>, Status> {
    peers.own_channel(api).map(UsagePeersClient::new)
}

/// Bounds a call to a node, which may be this one.
pub(crate) async fn with_deadline<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(NODE_TIMEOUT, call).await.unwrap_or_else(|_elapsed| Err(Status::deadline_exceeded("timed out")))
}

/// The error for a node that is not worth calling.
pub(crate) fn node_is_down() -> Status {
    Status::failed_precondition("is down")
}

/// Describes a node's failure for users. Transport errors are not quoted, because they contain addresses.
pub(crate) fn describe_failure(node: &str, status: &Status) -> String {
    let reason = match status.code() {
        Code::FailedPrecondition => status.message(),
        Code::Unimplemented => "runs a version without usage figures",
        Code::Unauthenticated | Code::PermissionDenied => "refuses this node's certificate",
        _ => "does not answer",
    };
    format!("node {node} {reason}")
}
