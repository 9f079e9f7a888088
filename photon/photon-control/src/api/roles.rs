//! Converts users and roles between their records and their messages.

use std::collections::HashMap;

use photon_join_proto::cloud::{self, RoleGrant};
use photon_projects::{
    DEFAULT_PROJECT, EditError, Editor, Projects,
    users::{Group, Roles, User, UserRole, role_name},
};
use photon_runtime::{MemberRole, audit};
use tonic::Status;

use crate::control::identity::edit_status;

/// The projects' names and the groups' roles at one moment.
pub(super) struct RoleView {
    project_names: HashMap<String, String>,
    groups: Vec<Group>,
}

impl RoleView {
    pub(super) async fn read(editor: &Editor) -> Result<Self, Status> {
        let projects = editor.projects().await.map_err(edit_status)?;
        Ok(Self {
            project_names: projects.into_iter().map(|project| (project.id, project.name)).collect(),
            groups: editor.groups().await.map_err(edit_status)?,
        })
    }

    /// Covers one user, whose effective roles are `roles`.
    pub(super) fn from_cache(projects: &Projects, user: &User, roles: &Roles) -> Self {
        Self {
            project_names: roles.projects.keys().map(|id| (id.clone(), projects.name(id))).collect(),
            groups: user.groups.iter().filter_map(|name| projects.group(name)).collect(),
        }
    }

    pub(super) fn user(&self, user: User) -> cloud::User {
        let groups = self.groups.iter().filter(|group| user.groups.contains(&group.name));
        let mut roles = self.grants(&user.roles, "");
        roles.extend(groups.flat_map(|group| self.grants(&group.roles, &group.name)));
        let (issuer, subject) =
            user.oidc.map(|identity| (identity.issuer, identity.subject)).unwrap_or_default();
        cloud::User {
            id: user.id,
            name: user.name,
            is_disabled: user.is_disabled,
            roles,
            issuer,
            subject,
            invited_email: user.invited_email.unwrap_or_default(),
            created_unix_ms: user.created_unix_ms,
            last_login_unix_ms: user.last_login_unix_ms,
        }
    }

    pub(super) fn group_roles(&self) -> Vec<RoleGrant> {
        self.groups.iter().flat_map(|group| self.grants(&group.roles, &group.name)).collect()
    }

    /// Omits the roles in projects that do not exist.
    fn grants(&self, roles: &Roles, group: &str) -> Vec<RoleGrant> {
        let grant =
            |role: &str| RoleGrant { role: role.to_owned(), group: group.to_owned(), ..RoleGrant::default() };
        let in_projects = roles.projects.iter().filter_map(|(id, role)| {
            let project_name = self.project_names.get(id)?.clone();
            Some(RoleGrant { project_id: id.clone(), project_name, ..grant(role_name(*role)) })
        });
        let mut grants: Vec<_> = in_projects.chain(roles.is_operator.then(|| grant("operator"))).collect();
        grants.sort_by(|a, b| a.project_name.cmp(&b.project_name));
        grants
    }
}

/// Resolves the `role` and `project` fields of a request.
pub(super) async fn parse_role(editor: &Editor, role: &str, project: &str) -> Result<UserRole, Status> {
    let role = match role.to_ascii_lowercase().as_str() {
        "viewer" => MemberRole::Viewer,
        "editor" => MemberRole::Editor,
        "operator" if project.is_empty() => return Ok(UserRole::Operator),
        _ => {
            let accepted = "viewer, editor, or operator without a project";
            return Err(edit_status(EditError::Invalid { field: "role", found: role.to_owned(), accepted }));
        }
    };
    let project = editor.project(if project.is_empty() { DEFAULT_PROJECT } else { project }).await;
    let project = project.map_err(edit_status)?.id;
    audit::current().set_project(&project);
    Ok(UserRole::Member(project, role))
}

/// Like [`edit_status`], with a clearer message for a role that `holder` does not have.
pub(super) fn revocation_status(holder: &str, error: EditError) -> Status {
    match error {
        EditError::Missing { what: "role", name } => Status::not_found(format!(
            "{holder:?} was not granted the role {name} there; list the roles with: photon role list"
        )),
        error => edit_status(error),
    }
}
