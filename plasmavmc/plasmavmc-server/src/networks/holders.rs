//! Tells PrismNET which instance owns or uses a port, and finds the ports of an instance there.

use std::time::Duration;

use photon_records::{Holder, Stored};
use prismnet_proto::v1::{
    ListPortChangesRequest, ListPortChangesResponse, Port, PortHolder, SetPortHoldersRequest,
    port_references_client::PortReferencesClient,
};
use tokio::time::timeout;
use tonic::{Code, Request, Status};
use uuid::Uuid;

use super::{DEVICE_OWNER, Networks, ignore_not_found, parse_field};
use crate::metadata::records::InstanceRecord;

const SERVICE: &str = "plasmavmc";
const KIND: &str = "instance";
const BATCH_SIZE: usize = 100;
/// Without an answer in this time, an instance is shown without the check of its ports.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn holder(instance: Uuid, name: &str) -> Holder {
    Holder::new(SERVICE, KIND, instance, name)
}

/// Wraps a message in a request that may delete or redirect an instance's port.
pub(super) fn as_holder<T>(message: T) -> Request<T> {
    Holder::new(SERVICE, KIND, "", "").request(message)
}

impl Networks {
    /// Records the instances as the holders of their ports.
    pub(crate) async fn set_holders(&self, instances: &[Stored<InstanceRecord>]) -> Result<(), Status> {
        let holders = instances.iter().flat_map(|Stored { project, id, record, .. }| {
            record.all_nics().map(move |nic| PortHolder {
                project: project.clone(),
                port_id: nic.port.to_string(),
                kind: KIND.to_owned(),
                id: id.to_string(),
                name: record.name.clone(),
                is_owner: nic.ends_with_instance,
            })
        });
        let holders: Vec<PortHolder> = holders.collect();
        for batch in holders.chunks(BATCH_SIZE) {
            let request = SetPortHoldersRequest { service: SERVICE.to_owned(), holders: batch.to_vec() };
            let result = PortReferencesClient::new(self.channel.clone()).set_port_holders(request).await;
            match self.map_response(result) {
                Err(status) if status.code() != Code::Unimplemented => return Err(status),
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the projects whose ports have changed since the response that had `cursor`.
    pub(crate) async fn port_changes(&self, cursor: &str) -> Result<ListPortChangesResponse, Status> {
        let request = ListPortChangesRequest { cursor: cursor.to_owned() };
        self.map_response(PortReferencesClient::new(self.channel.clone()).list_port_changes(request).await)
    }

    /// Returns the ports of a project, which has none if it has been deleted.
    pub(crate) async fn project_ports(&self, project: &str) -> Result<Vec<Port>, Status> {
        match self.list_ports(project).await {
            Err(status) if status.code() == Code::NotFound => Ok(Vec::new()),
            result => result,
        }
    }

    /// Returns the ports that were created or claimed for an instance.
    pub(crate) async fn ports_of(&self, project: &str, instance: Uuid) -> Result<Vec<Port>, Status> {
        let mut ports = self.project_ports(project).await?;
        let device_id = instance.to_string();
        ports.retain(|port| port.device_id == device_id);
        Ok(ports)
    }

    /// Deletes a port that was created for an instance, or releases one that was claimed.
    pub(crate) async fn discard(&self, port: &Port) -> Result<(), Status> {
        if port.device_owner == DEVICE_OWNER {
            return self.provider().delete_port(&port.project_id, &port.id).await;
        }
        ignore_not_found(self.provider().release_port(&port.project_id, parse_field("port", &port.id)?).await)
    }

    /// Describes the instance's ports that are known not to exist.
    pub(crate) async fn broken_references(&self, instance: &Stored<InstanceRecord>) -> Vec<String> {
        let mut broken = Vec::new();
        for nic in &instance.record.nics {
            let port = nic.port.to_string();
            match timeout(CHECK_TIMEOUT, self.get_port(&instance.project, &port)).await {
                Ok(Ok(_port)) => {}
                Ok(Err(status)) if status.code() == Code::NotFound => broken.push(format!(
                    "port {port} has been deleted, so the instance cannot start; detach the interface {}",
                    nic.mac
                )),
                _ => break,
            }
        }
        broken
    }
}
