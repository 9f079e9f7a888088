//! Downloads a snapshot of the cluster's data, in a file format that both etcd's and ChainFire's tools read.

use bytes::Bytes;
use chainfire_proto::etcdserverpb::{
    SnapshotRequest, SnapshotResponse, maintenance_client::MaintenanceClient,
};
use photon_dial::{NodeError, describe_error};
use tonic::Streaming;

use crate::{Client, Error, client::CallOptions};

/// A snapshot file, streamed in chunks. The last 32 bytes are the SHA-256 of the preceding ones, so the
/// caller can verify that the file is complete.
#[derive(Debug)]
pub struct Snapshot {
    endpoint: String,
    chunks: Streaming<SnapshotResponse>,
}

impl Client {
    /// Starts downloading a snapshot that includes all previously acknowledged writes.
    ///
    /// # Errors
    /// [`Error::Denied`] if the caller is not an administrator, or any error of a read.
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        let options = CallOptions::READ.streaming();
        let open = async |channel, request| MaintenanceClient::new(channel).snapshot(request).await;
        let (node, chunks) = self.call_node(options, SnapshotRequest {}, open).await?;
        Ok(Snapshot { endpoint: node.address.clone(), chunks })
    }
}

impl Snapshot {
    /// Returns the next chunk, or `None` at the end of the file.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the stream fails. The download must then be restarted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let chunk = self.chunks.message().await.map_err(|status| {
            let endpoint = self.endpoint.clone();
            let message = describe_error(&status);
            Error::Unavailable { source: NodeError { endpoint, message } }
        })?;
        Ok(chunk.map(|chunk| chunk.blob))
    }
}
