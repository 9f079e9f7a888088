//! Orphaned ports of instances whose creation never finished.

use prismnet_proto::v1::{ListPortsRequest, ListPortsResponse, Port};
use tonic::Status;
use uuid::Uuid;

use super::{DEVICE_OWNER, Networks};

/// A port that was created for an instance. It is an orphan if that instance does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OrphanPort {
    project: String,
    port: String,
    pub(crate) instance: Uuid,
}

impl Networks {
    /// Lists the ports created for instances before `unix_ms`. Excludes existing ports that were only
    /// attached to an instance.
    pub(crate) async fn ports_created_before(&self, unix_ms: u64) -> Result<Vec<OrphanPort>, Status> {
        let mut candidates = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListPortsRequest { page_token, ..ListPortsRequest::default() };
            let ListPortsResponse { ports, next_page_token } =
                self.map_response(self.ports().list_ports(request).await)?;
            candidates.extend(ports.into_iter().filter_map(|port| orphan_candidate(port, unix_ms)));
            if next_page_token.is_empty() {
                return Ok(candidates);
            }
            page_token = next_page_token;
        }
    }

    /// Deletes a port whose instance does not exist.
    pub(crate) async fn delete_orphan(&self, orphan: &OrphanPort) -> Result<(), Status> {
        self.delete_port(&orphan.project, &orphan.port).await
    }
}

fn orphan_candidate(port: Port, before_unix_ms: u64) -> Option<OrphanPort> {
    let is_old = u64::try_from(port.created_unix_ms).is_ok_and(|created| created < before_unix_ms);
    let instance = port.device_id.parse().ok().filter(|_id| is_old && port.device_owner == DEVICE_OWNER)?;
    Some(OrphanPort { project: port.project_id, port: port.id, instance })
}
