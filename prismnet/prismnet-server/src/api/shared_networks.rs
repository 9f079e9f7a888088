//! Lookups that include shared and external networks. All projects can get and list these networks and their
//! subnets, but other projects cannot modify them.

use metadata_store::Entity;
use photon_records::Listed;
use tonic::Status;
use uuid::Uuid;

use super::{Api, Caller, ResourceRef};
use crate::{
    editor::{EditError, Stored},
    metadata::{
        keys::{self, Kind},
        records::{NetworkRecord, SubnetRecord},
    },
};

/// Converts a not-found error to `None`.
pub(super) fn optional<T>(result: Result<T, EditError>) -> Result<Option<T>, EditError> {
    match result {
        Err(EditError::Missing { .. }) => Ok(None),
        result => result.map(Some),
    }
}

fn missing(kind: Kind, id: Uuid) -> EditError {
    EditError::Missing { kind, name_or_id: id.to_string() }
}

impl Api {
    /// Finds a network by ID or name, among the project's own and the shared or external ones.
    pub(super) async fn find_network(
        &self,
        caller: &Caller,
        project: &str,
        name_or_id: &str,
    ) -> Result<Stored<NetworkRecord>, Status> {
        let ResourceRef { project, id } = self.find(caller, project, Kind::Network, name_or_id).await?;
        let network: Stored<NetworkRecord> = self.get_from_any_project(Kind::Network, &project, id).await?;
        match network.project == project || network.record.is_open() {
            true => Ok(network),
            false => Err(missing(Kind::Network, id).into()),
        }
    }

    /// Finds a subnet by ID or name, among the project's own and those of shared or external networks.
    pub(super) async fn find_subnet(
        &self,
        caller: &Caller,
        project: &str,
        name_or_id: &str,
    ) -> Result<Stored<SubnetRecord>, Status> {
        let ResourceRef { project, id } = self.find(caller, project, Kind::Subnet, name_or_id).await?;
        let subnet: Stored<SubnetRecord> = self.get_from_any_project(Kind::Subnet, &project, id).await?;
        if subnet.project == project {
            return Ok(subnet);
        }
        let network: Stored<NetworkRecord> =
            self.get_from_any_project(Kind::Network, &subnet.project, subnet.record.network).await?;
        match network.record.is_open() {
            true => Ok(subnet),
            false => Err(missing(Kind::Subnet, id).into()),
        }
    }

    /// Reads a resource by ID from any project, without an authorization check. Tries `likely_project` first.
    pub(super) async fn get_from_any_project<E: Entity>(
        &self,
        kind: Kind,
        likely_project: &str,
        id: Uuid,
    ) -> Result<Stored<E>, EditError> {
        if let Some(stored) = optional(self.editor.object(kind, likely_project, id).await)? {
            return Ok(stored);
        }
        let owner = self.editor.owning_project(id).await?.ok_or_else(|| missing(kind, id))?;
        self.editor.object(kind, &owner, id).await
    }

    /// Lists one page of the networks of `project`, or of all networks visible to the caller if it is empty.
    pub(super) async fn list_visible_networks(
        &self,
        caller: &Caller,
        project: &str,
        page: (u32, &str),
    ) -> Result<Listed<Stored<NetworkRecord>>, Status> {
        if !project.is_empty() || caller.sees_all() {
            return self.list(caller, (Kind::Network, project), page, |_: &NetworkRecord| true).await;
        }
        let is_visible =
            |stored: &Stored<NetworkRecord>| stored.project == caller.project() || stored.record.is_open();
        self.page(&keys::kind_prefix(Kind::Network, None), page, is_visible).await
    }

    /// Like [`Self::list_visible_networks`], for subnets.
    pub(super) async fn list_visible_subnets(
        &self,
        caller: &Caller,
        project: &str,
        page: (u32, &str),
    ) -> Result<Listed<Stored<SubnetRecord>>, Status> {
        if !project.is_empty() || caller.sees_all() {
            return self.list(caller, (Kind::Subnet, project), page, |_: &SubnetRecord| true).await;
        }
        let public_networks = self.editor.public_network_ids().await.map_err(EditError::from)?;
        let is_visible = |stored: &Stored<SubnetRecord>| {
            stored.project == caller.project() || public_networks.contains(&stored.record.network)
        };
        self.page(&keys::kind_prefix(Kind::Subnet, None), page, is_visible).await
    }
}
