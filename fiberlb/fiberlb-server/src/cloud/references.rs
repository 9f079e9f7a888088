//! Tells PrismNET and PlasmaVMC what FiberLB's resources own and use there, and asks them for changes.

use std::collections::BTreeSet;

use photon_records::declarations::dry_run;
use plasmavmc_proto::v1::{
    ListGroupChangesRequest, SetGroupUserRequest, group_references_client::GroupReferencesClient,
};
use prismnet_proto::v1::{
    FindMissingPortsRequest, ListPortChangesRequest, PortHolder, SetPortHoldersRequest,
    port_references_client::PortReferencesClient,
};
use tonic::{Code, Response, Status};
use uuid::Uuid;

use super::{Cloud, SERVICE, into_message};
use crate::{
    editor::Stored,
    metadata::{keys::Kind, records::BalancerRecord},
};

const BATCH_SIZE: usize = 100;

/// This process's position in the other services' changes.
#[derive(Debug, Default)]
pub(crate) struct Cursors {
    ports: String,
    groups: String,
}

/// The projects in which ports, groups or instances have changed.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    is_everywhere: bool,
    projects: BTreeSet<String>,
}

impl Changes {
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_everywhere && self.projects.is_empty()
    }

    pub(crate) fn concern(&self, project: &str) -> bool {
        self.is_everywhere || self.projects.contains(project)
    }

    /// Adds a service's answer. An earlier release reports no changes, so anything may have changed there. After
    /// any other error, the next answer has the changes.
    fn add(&mut self, cursor: &mut String, answer: Result<(String, bool, Vec<String>), Status>) {
        match answer {
            Ok((next_cursor, is_complete, projects)) => {
                *cursor = next_cursor;
                self.is_everywhere |= !is_complete;
                self.projects.extend(projects);
            }
            Err(status) => self.is_everywhere |= status.code() == Code::Unimplemented,
        }
    }
}

/// A report that the other service cannot take yet is repeated once all nodes are upgraded.
fn reported<T>(service: &str, result: Result<Response<T>, Status>) -> Result<(), Status> {
    match into_message(service, result) {
        Err(status) if !matches!(status.code(), Code::Unimplemented | Code::FailedPrecondition) => {
            Err(status)
        }
        _ => Ok(()),
    }
}

impl Cloud {
    /// Records the load balancers that are in subnets as the owners of their ports.
    pub(crate) async fn set_vip_holders(&self, balancers: &[Stored<BalancerRecord>]) -> Result<(), Status> {
        if dry_run::is_active() {
            return Ok(());
        }
        let Some(mut client) = self.networks.clone().map(PortReferencesClient::new) else { return Ok(()) };
        let holder = |balancer: &Stored<BalancerRecord>| PortHolder {
            project: balancer.project.clone(),
            port_id: balancer.id.to_string(),
            kind: Kind::Balancer.display_name().to_owned(),
            id: balancer.id.to_string(),
            name: balancer.record.name.clone(),
            is_owner: true,
        };
        let holders: Vec<_> =
            balancers.iter().filter(|balancer| balancer.record.vip.is_some()).map(holder).collect();
        for batch in holders.chunks(BATCH_SIZE) {
            let request = SetPortHoldersRequest { service: SERVICE.to_owned(), holders: batch.to_vec() };
            reported("PrismNET", client.set_port_holders(request).await)?;
        }
        Ok(())
    }

    /// Records that a pool follows a group, or with no `pool_name`, that it does not.
    pub(crate) async fn set_group_user(
        &self,
        project: &str,
        group: Uuid,
        pool: Uuid,
        pool_name: Option<&str>,
    ) -> Result<(), Status> {
        if dry_run::is_active() {
            return Ok(());
        }
        let Some(mut client) = self.instances.clone().map(GroupReferencesClient::new) else { return Ok(()) };
        let request = SetGroupUserRequest {
            project: project.to_owned(),
            group_id: group.to_string(),
            pool_id: pool.to_string(),
            pool_name: pool_name.unwrap_or_default().to_owned(),
            is_used: pool_name.is_some(),
        };
        reported("PlasmaVMC", client.set_group_user(request).await)
    }

    /// Whether PrismNET says that a port does not exist.
    pub(crate) async fn is_port_missing(&self, project: &str, port: Uuid) -> Result<bool, Status> {
        let Some(mut client) = self.networks.clone().map(PortReferencesClient::new) else { return Ok(false) };
        let request =
            FindMissingPortsRequest { project: project.to_owned(), port_ids: vec![port.to_string()] };
        let missing = into_message("PrismNET", client.find_missing_ports(request).await)?;
        Ok(!missing.port_ids.is_empty())
    }

    /// Returns the changes since the last call with these cursors.
    pub(crate) async fn changes(&self, cursors: &mut Cursors, follows_instances: bool) -> Changes {
        let mut changes = Changes::default();
        if let Some(mut client) = self.networks.clone().map(PortReferencesClient::new) {
            let result =
                client.list_port_changes(ListPortChangesRequest { cursor: cursors.ports.clone() }).await;
            let result = result.map(Response::into_inner);
            changes.add(
                &mut cursors.ports,
                result.map(|list| (list.cursor, list.is_complete, list.project_ids)),
            );
        }
        if let Some(mut client) =
            self.instances.clone().filter(|_| follows_instances).map(GroupReferencesClient::new)
        {
            let result =
                client.list_group_changes(ListGroupChangesRequest { cursor: cursors.groups.clone() }).await;
            let result = result.map(Response::into_inner);
            changes.add(
                &mut cursors.groups,
                result.map(|list| (list.cursor, list.is_complete, list.project_ids)),
            );
        }
        changes
    }
}
