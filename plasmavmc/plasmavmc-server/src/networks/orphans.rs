//! Orphaned ports of instances whose creation never finished.

use prismnet_proto::v1::{ListPortsRequest, ListPortsResponse, Port};
use tonic::Status;
use uuid::Uuid;

use super::{Networks, OWNER};

/// A port that was made for an instance, which may not be there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OrphanPort {
    project: String,
    port: String,
    pub(crate) instance: Uuid,
}

impl Networks {
    /// All ports that were made for instances before this time. Those that were there before their instances are not among them.
    pub(crate) async fn made_before(&self, unix_ms: u64) -> Result<Vec<OrphanPort>, Status> {
        let (mut made, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = ListPortsRequest { page_token, ..ListPortsRequest::default() };
            let ListPortsResponse { ports, next_page_token } =
                self.answer(self.ports().list_ports(request).await)?;
            made.extend(ports.into_iter().filter_map(|port| leftover(port, unix_ms)));
            if next_page_token.is_empty() {
                return Ok(made);
            }
            page_token = next_page_token;
        }
    }

    /// Deletes a port of an instance that is not there.
    pub(crate) async fn clear(&self, left: &OrphanPort) -> Result<(), Status> {
        self.delete_port(&left.project, &left.port).await
    }
}

fn leftover(port: Port, before_unix_ms: u64) -> Option<OrphanPort> {
    let is_old = u64::try_from(port.created_unix_ms).is_ok_and(|created| created < before_unix_ms);
    let instance = port.device_id.parse().ok().filter(|_id| is_old && port.device_owner == OWNER)?;
    Some(OrphanPort { project: port.project_id, port: port.id, instance })
}
