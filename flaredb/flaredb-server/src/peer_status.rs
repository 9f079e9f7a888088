//! Fetches the status of another node.

use std::time::Duration;

use flaredb_proto::v1::{StatusRequest, StatusResponse, cluster_client::ClusterClient};
use photon_runtime::BoxError;
use tokio::time::timeout;

use crate::node::Node;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the status of the node at `endpoint`, or `None` if the call fails or times out.
pub(crate) async fn peer_status(node: &Node, endpoint: &str) -> Option<StatusResponse> {
    let call = async {
        let channel = flaredb_node::dial(node.tls.as_ref())(endpoint)?.connect().await?;
        Ok::<_, BoxError>(ClusterClient::new(channel).status(StatusRequest {}).await?.into_inner())
    };
    let result = timeout(TIMEOUT, call).await.ok()?;
    result.inspect_err(|error| tracing::debug!(endpoint, %error, "peer status request failed")).ok()
}
