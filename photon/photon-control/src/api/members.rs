//! The `Members` service, and the authorization of calls that members may make for their own project.

use photon_join_proto::cloud::{ListMembersRequest, ListMembersResponse, Member, members_server::Members};
use photon_projects::{DEFAULT_PROJECT, Project, users::Roles};
use photon_runtime::{Action, Principal, UserRef, principal};
use tonic::{Request, Response, Status};

use super::{Api, Reply, credential_sha256, roles::RoleView};
use crate::control::identity::edit_status;

/// A user who is no operator, in the project that the session selects.
pub(super) struct Membership {
    pub(super) user: UserRef,
    pub(super) roles: Roles,
    pub(super) project: Project,
}

impl Membership {
    /// Checks a request's project field. Other projects are reported as missing.
    pub(super) fn select(&self, id_or_name: &str) -> Result<String, Status> {
        let Project { id, name, .. } = &self.project;
        if ["", id, name].contains(&id_or_name) {
            return Ok(id.clone());
        }
        Err(Status::not_found(format!("there is no such project; the session has selected project {name}")))
    }
}

impl Api {
    /// Authorizes a member's session or an operator, and returns the message. An operator has no membership.
    pub(super) fn authorize_member<T>(
        &self,
        request: Request<T>,
        operator_action: Action,
    ) -> Result<(T, Option<Membership>), Status> {
        let session = credential_sha256(&request).and_then(|sha256| self.projects.session(&sha256));
        let project_id = principal(&request)?.project().filter(|id| *id != Principal::NO_PROJECT);
        let project = project_id.and_then(|id| self.projects.known(id));
        let Some(((user, roles), project)) = session.zip(project) else {
            return Ok((self.authorize_operator(request, operator_action)?, None));
        };
        let user = UserRef::new(user.id, user.name);
        Ok((request.into_inner(), Some(Membership { user, roles, project })))
    }

    /// Returns the ID of the project that a call is limited to, if any.
    pub(super) async fn project_filter(
        &self,
        membership: Option<&Membership>,
        id_or_name: &str,
    ) -> Result<Option<String>, Status> {
        match membership {
            Some(membership) => membership.select(id_or_name).map(Some),
            None if id_or_name.is_empty() => Ok(None),
            None => Ok(Some(self.editor()?.project(id_or_name).await.map_err(edit_status)?.id)),
        }
    }
}

#[tonic::async_trait]
impl Members for Api {
    async fn list_members(&self, request: Request<ListMembersRequest>) -> Reply<ListMembersResponse> {
        let (request, membership) = self.authorize_member(request, Action::Read)?;
        let project_id = self.project_filter(membership.as_ref(), &request.project).await?;
        let project_id = project_id.as_deref().unwrap_or(DEFAULT_PROJECT);
        let view = RoleView::read(self.editor()?).await?;
        let mut members = Vec::new();
        for user in self.editor()?.users().await.map_err(edit_status)? {
            let user = view.user(user);
            for role in user.roles.into_iter().filter(|role| role.project_id == project_id) {
                members.push(Member {
                    user: user.name.clone(),
                    role: Some(role),
                    is_disabled: user.is_disabled,
                });
            }
        }
        Ok(Response::new(ListMembersResponse { members }))
    }
}
