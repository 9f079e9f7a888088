//! Orphaned ports of instances whose creation never finished.

use prismnet_proto::v1::{ListPortsRequest, ListPortsResponse, Port};
use tonic::Status;
use uuid::Uuid;

use super::{DEVICE_OWNER, Networks};

/// A port that was created for an instance. It is an orphan if that instance does not exist.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OrphanPort {
    project: String,
    port: String,
    pub(crate) instance: Uuid,
}

impl Networks {
    /// Lists the ports created for instances. Excludes existing ports that were only attached to an instance.
    pub(crate) async fn instance_ports(&self) -> Result<Vec<OrphanPort>, Status> {
        let mut candidates = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListPortsRequest { page_token, ..ListPortsRequest::default() };
            let ListPortsResponse { ports, next_page_token } =
                self.map_response(self.ports().list_ports(request).await)?;
            candidates.extend(ports.into_iter().filter_map(orphan_candidate));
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

fn orphan_candidate(port: Port) -> Option<OrphanPort> {
    let instance = port.device_id.parse().ok().filter(|_id| port.device_owner == DEVICE_OWNER)?;
    Some(OrphanPort { project: port.project_id, port: port.id, instance })
}
