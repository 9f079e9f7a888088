//! Networks that are for everybody: shared ones, in which all projects have ports, and external ones, to which routers and floating IPs lead.
//! Other projects find and list them with their subnets, and change nothing of them.

use metadata_store::Entity;
use photon_records::Listed;
use tonic::Status;
use uuid::Uuid;

use super::{Api, Caller, Place};
use crate::{
    editor::{EditError, Stored},
    metadata::{
        keys::{self, Kind},
        records::{NetworkRecord, SubnetRecord},
    },
};

/// What was found, if anything was.
pub(super) fn optional<T>(found: Result<T, EditError>) -> Result<Option<T>, EditError> {
    match found {
        Err(EditError::Missing { .. }) => Ok(None),
        found => found.map(Some),
    }
}

fn missing(kind: Kind, id: Uuid) -> EditError {
    EditError::Missing { kind, named: id.to_string() }
}

impl Api {
    /// A network, by its id or name: one of the project, or one that is for everybody.
    pub(super) async fn network(
        &self,
        caller: &Caller,
        project: &str,
        named: &str,
    ) -> Result<Stored<NetworkRecord>, Status> {
        let Place { project, id } = self.find(caller, project, Kind::Network, named).await?;
        let network: Stored<NetworkRecord> = self.anywhere(Kind::Network, &project, id).await?;
        match network.project == project || network.record.is_open() {
            true => Ok(network),
            false => Err(missing(Kind::Network, id).into()),
        }
    }

    /// A subnet, by its id or name: one of the project, or one of a network that is for everybody.
    pub(super) async fn subnet(
        &self,
        caller: &Caller,
        project: &str,
        named: &str,
    ) -> Result<Stored<SubnetRecord>, Status> {
        let Place { project, id } = self.find(caller, project, Kind::Subnet, named).await?;
        let subnet: Stored<SubnetRecord> = self.anywhere(Kind::Subnet, &project, id).await?;
        if subnet.project == project {
            return Ok(subnet);
        }
        let network: Stored<NetworkRecord> =
            self.anywhere(Kind::Network, &subnet.project, subnet.record.network).await?;
        match network.record.is_open() {
            true => Ok(subnet),
            false => Err(missing(Kind::Subnet, id).into()),
        }
    }

    /// Something by its id alone, whoever may know of it. It is looked for in one project first.
    pub(super) async fn anywhere<E: Entity>(
        &self,
        kind: Kind,
        first: &str,
        id: Uuid,
    ) -> Result<Stored<E>, EditError> {
        if let Some(found) = optional(self.editor.object(kind, first, id).await)? {
            return Ok(found);
        }
        let home = self.editor.home(id).await?.ok_or_else(|| missing(kind, id))?;
        self.editor.object(kind, &home, id).await
    }

    /// A page of the networks that a caller may know of, or of those of a project.
    pub(super) async fn list_open_networks(
        &self,
        caller: &Caller,
        project: &str,
        page: (u32, &str),
    ) -> Result<Listed<Stored<NetworkRecord>>, Status> {
        if !project.is_empty() || caller.sees_all() {
            return self.list(caller, (Kind::Network, project), page, |_: &NetworkRecord| true).await;
        }
        let is_seen =
            |found: &Stored<NetworkRecord>| found.project == caller.project() || found.record.is_open();
        self.page(&keys::all(Kind::Network, None), page, is_seen).await
    }

    /// The same of subnets.
    pub(super) async fn list_open_subnets(
        &self,
        caller: &Caller,
        project: &str,
        page: (u32, &str),
    ) -> Result<Listed<Stored<SubnetRecord>>, Status> {
        if !project.is_empty() || caller.sees_all() {
            return self.list(caller, (Kind::Subnet, project), page, |_: &SubnetRecord| true).await;
        }
        let open = self.editor.open_networks().await.map_err(EditError::from)?;
        let is_seen = |found: &Stored<SubnetRecord>| {
            found.project == caller.project() || open.contains(&found.record.network)
        };
        self.page(&keys::all(Kind::Subnet, None), page, is_seen).await
    }
}
