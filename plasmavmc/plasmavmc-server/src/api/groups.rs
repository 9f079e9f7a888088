//! API handlers for placement groups (affinity and anti-affinity).

use photon_records::{Holder, Listed};
use photon_runtime::{Action, MemberRole, Resource, advice::invalid_request};
use plasmavmc_proto::v1::{
    CreateGroupRequest, DeleteGroupRequest, DeleteGroupResponse, Group, ListGroupChangesRequest,
    ListGroupChangesResponse, ListGroupsRequest, ListGroupsResponse, ResolvePortsRequest,
    ResolvePortsResponse, SetGroupUserRequest, SetGroupUserResponse,
    group_references_server::GroupReferences, groups_server::Groups,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, wire};
use crate::{
    editor::{Author, CreateGroup, DeleteGroup, EditError, SetGroupUser, Stored},
    metadata::{
        keys::Kind,
        records::{GroupRecord, InstanceRecord},
    },
};

#[tonic::async_trait]
impl Groups for Api {
    async fn create_group(&self, request: Request<CreateGroupRequest>) -> Result<Response<Group>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let project = self.projects.resolve(&caller, &request.project).await?;
        let change = CreateGroup { request: &request };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::group(Stored { project, id, version, record })))
    }

    async fn list_groups(
        &self,
        request: Request<ListGroupsRequest>,
    ) -> Result<Response<ListGroupsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListGroupsRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Group, &project), page, |_: &GroupRecord| true).await?;
        let groups = items.into_iter().map(wire::group).collect();
        Ok(Response::new(ListGroupsResponse { groups, next_page_token }))
    }

    async fn delete_group(
        &self,
        request: Request<DeleteGroupRequest>,
    ) -> Result<Response<DeleteGroupResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteGroupRequest { project, group, force } = request.into_inner();
        if force {
            caller.require(Action::Write, &Resource::Cluster)?;
        }
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Group, &group).await?;
        self.editor.edit(&project, &caller.author(), &DeleteGroup { id, is_forced: force }).await?;
        Ok(Response::new(DeleteGroupResponse {}))
    }

    async fn resolve_ports(
        &self,
        request: Request<ResolvePortsRequest>,
    ) -> Result<Response<ResolvePortsResponse>, Status> {
        let ResolvePortsRequest { project, instance, group } = request.get_ref();
        let caller = Caller::admit_balancer(&request, project, MemberRole::Viewer)?;
        let mut response = ResolvePortsResponse::default();
        let instances = if group.is_empty() {
            vec![self.find(&caller, "", Kind::Instance, instance).await?.id]
        } else {
            let ResourceRef { id, .. } = self.find(&caller, "", Kind::Group, group).await?;
            let group = self.editor.get::<GroupRecord>(Kind::Group, project, id).await?.record;
            response.group_id = id.to_string();
            response.group_name = group.name;
            group.members.into_keys().collect()
        };
        for id in instances {
            let instance = match self.editor.get::<InstanceRecord>(Kind::Instance, project, id).await {
                Err(EditError::Missing { .. }) if !group.is_empty() => continue,
                stored => stored?.record,
            };
            let first_nic = instance.nics.first().filter(|_| !instance.is_going);
            response.instances.extend(first_nic.map(|nic| (nic.port.to_string(), instance.name)));
        }
        Ok(Response::new(response))
    }
}

#[tonic::async_trait]
impl GroupReferences for Api {
    async fn set_group_user(
        &self,
        request: Request<SetGroupUserRequest>,
    ) -> Result<Response<SetGroupUserResponse>, Status> {
        let SetGroupUserRequest { project, group_id, pool_id, pool_name, is_used } = request.get_ref();
        let user = Holder::new("fiberlb", "pool", pool_id, pool_name);
        user.admit(photon_runtime::principal(&request)?)?;
        let id = group_id.parse().map_err(|_error| invalid_request("group_id", "group_id is not an ID"))?;
        let users = match self.editor.get::<GroupRecord>(Kind::Group, project, id).await {
            Err(EditError::Missing { .. }) => return Ok(Response::new(SetGroupUserResponse::default())),
            result => result?.record.users,
        };
        let stored = users.iter().find(|stored| stored.id == user.id);
        if stored == is_used.then_some(&user) {
            return Ok(Response::new(SetGroupUserResponse::default()));
        }
        if *is_used {
            self.editor.owners_gate().require("a user of a placement group").await?;
        }
        // An operator's change is not refused for the project's metadata budget.
        let author = Author { name: "service fiberlb".to_owned(), is_operator: true };
        match self.editor.edit(project, &author, &SetGroupUser { id, user: &user, is_used: *is_used }).await {
            Ok(_) | Err(EditError::Missing { .. }) => Ok(Response::new(SetGroupUserResponse::default())),
            Err(error) => Err(error.into()),
        }
    }

    async fn list_group_changes(
        &self,
        request: Request<ListGroupChangesRequest>,
    ) -> Result<Response<ListGroupChangesResponse>, Status> {
        Caller::admit_balancer(&request, "", MemberRole::Viewer)?;
        let (cursor, projects) = self.changed_projects.since(&request.get_ref().cursor);
        Ok(Response::new(ListGroupChangesResponse {
            cursor,
            is_complete: projects.is_some(),
            project_ids: projects.unwrap_or_default(),
        }))
    }
}
