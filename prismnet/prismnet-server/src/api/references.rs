//! The `PortReferences` service, through which other services keep track of ports.

use photon_projects::tenancy::{Author, Computing, Domain as _};
use photon_records::Holder;
use photon_runtime::{Action, MemberRole, Resource, principal};
use prismnet_proto::v1::{
    FindMissingPortsRequest, FindMissingPortsResponse, ListPortChangesRequest, ListPortChangesResponse,
    SetPortHoldersRequest, SetPortHoldersResponse, port_references_server::PortReferences,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller};
use crate::{
    editor::{EditError, Editor, SetHolder, Standing},
    metadata::{
        keys::Kind,
        records::{HoldRecord, PortRecord},
    },
    spec::{self, InvalidField, quoted},
};

const PORTS_MAX: usize = 1_000;

impl Api {
    /// Returns the editor for a request that a service may have made on behalf of a port's holder.
    pub(super) fn editor_for<T>(&self, request: &Request<T>) -> Result<Editor, Status> {
        let holder = Holder::of_request(request)?;
        Ok(self.editor.acting(holder.map_or(Standing::Unrelated, Standing::OnBehalfOf)))
    }

    async fn port_record(&self, project: &str, id: Uuid) -> Result<Option<PortRecord>, EditError> {
        match self.editor.object(Kind::Port, project, id).await {
            Err(EditError::Missing { .. }) => Ok(None),
            result => Ok(Some(result?.record)),
        }
    }

    async fn set_holder(&self, project: &str, port: Uuid, holder: Holder) -> Result<(), EditError> {
        let Some(record) = self.port_record(project, port).await? else { return Ok(()) };
        let is_confirmed = self.editor.owners_gate.is_open();
        let is_current = |hold: &HoldRecord| hold.holder == holder && (hold.is_confirmed || !is_confirmed);
        if !record.is_for(&holder.id) || record.hold.as_ref().is_some_and(is_current) {
            return Ok(());
        }
        // An operator's change is not refused for the project's metadata budget.
        let author = Author { name: format!("service {}", holder.service), is_operator: true };
        match self.editor.edit(project, &author, &SetHolder { port, holder: &holder }).await {
            Err(EditError::Missing { .. }) => Ok(()),
            result => result.map(drop),
        }
    }
}

fn parse_id(text: &str) -> Result<Uuid, EditError> {
    Ok(text.parse().map_err(|_error| InvalidField::new("port_id", quoted(text), "an id"))?)
}

#[tonic::async_trait]
impl PortReferences for Api {
    async fn set_port_holders(
        &self,
        request: Request<SetPortHoldersRequest>,
    ) -> Result<Response<SetPortHoldersResponse>, Status> {
        let caller = principal(&request)?;
        let SetPortHoldersRequest { service, holders } = request.get_ref();
        Holder::new(service, "", "", "").admit(caller)?;
        spec::validate_len("holders", holders, PORTS_MAX).map_err(EditError::from)?;
        for entry in holders {
            let holder = Holder::new(service, &entry.kind, &entry.id, &entry.name).owning(entry.is_owner);
            holder.admit(caller)?;
            self.set_holder(&entry.project, parse_id(&entry.port_id)?, holder).await?;
        }
        Ok(Response::new(SetPortHoldersResponse {}))
    }

    async fn find_missing_ports(
        &self,
        request: Request<FindMissingPortsRequest>,
    ) -> Result<Response<FindMissingPortsResponse>, Status> {
        let FindMissingPortsRequest { project, port_ids } = request.get_ref();
        Caller::admit_balancer(&request, project, MemberRole::Viewer)?;
        spec::validate_len("port_ids", port_ids, PORTS_MAX).map_err(EditError::from)?;
        let mut response = FindMissingPortsResponse::default();
        for id in port_ids {
            if self.port_record(project, parse_id(id)?).await?.is_none() {
                response.port_ids.push(id.clone());
            }
        }
        Ok(Response::new(response))
    }

    async fn list_port_changes(
        &self,
        request: Request<ListPortChangesRequest>,
    ) -> Result<Response<ListPortChangesResponse>, Status> {
        if Caller::admit_to(&request, Action::Write, &Resource::Namespace(Computing::SERVICE)).is_err() {
            Caller::admit_balancer(&request, "", MemberRole::Viewer)?;
        }
        let (cursor, projects) = self.changed_projects.since(&request.get_ref().cursor);
        Ok(Response::new(ListPortChangesResponse {
            cursor,
            is_complete: projects.is_some(),
            project_ids: projects.unwrap_or_default(),
        }))
    }
}
