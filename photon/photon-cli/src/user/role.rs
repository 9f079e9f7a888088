//! `photon role`: the roles of users, and of the OIDC provider's groups.

use std::fmt;

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use photon_cluster::cloud::{
    Empty, GroupRoleRequest, ListMembersRequest, Member, RoleGrant, UserRoleRequest,
    members_client::MembersClient,
};
use photon_projects::DEFAULT_PROJECT;
use serde::Serialize;

use super::{Voter, non_empty};
use crate::{
    context,
    convention::json,
    login::session,
    outcome::report,
    output::{Output, Row},
    selection,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon role grant editor --user ada@example.org --project shop
  photon role grant viewer --group support --project shop
  photon role grant operator --user bob
  photon role list
  photon role revoke operator --user bob";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Give a role to a user or group, in place of an earlier one in that project.
    Grant(Assignment),
    /// Take a role from a user or group. Takes effect in open sessions and credentials within seconds.
    Revoke(Assignment),
    /// List the roles that were granted to users and groups. A member sees the users of the project.
    List,
}

/// A role and its holder.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("holder").required(true)))]
pub(crate) struct Assignment {
    /// The role.
    #[arg(value_enum)]
    role: Role,
    /// User name or ID.
    #[arg(long, value_name = "NAME", group = "holder")]
    user: Option<String>,
    /// A group of the OIDC provider, exactly as in its claim.
    #[arg(long, value_name = "NAME", group = "holder")]
    group: Option<String>,
    /// Project name or ID. Default: the selected project, else `default`.
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Role {
    /// Read-only access to the project.
    Viewer,
    /// Read and write access to the project.
    Editor,
    /// Full access to the cloud: all projects, users, tokens and nodes.
    Operator,
}

/// A role, as commands print it.
#[derive(Debug, Serialize)]
pub(super) struct Grant {
    role: String,
    /// The project's ID.
    #[serde(flatten, serialize_with = "json::project_id")]
    pub(super) project: Option<String>,
    pub(super) project_name: Option<String>,
    group: Option<String>,
}

impl From<RoleGrant> for Grant {
    fn from(RoleGrant { role, project_id, project_name, group }: RoleGrant) -> Self {
        Self {
            role,
            project: non_empty(project_id),
            project_name: non_empty(project_name),
            group: non_empty(group),
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.role)?;
        self.project_name.iter().try_for_each(|project| write!(f, " of {project}"))?;
        self.group.iter().try_for_each(|group| write!(f, " (group {group})"))
    }
}

#[derive(Debug, Serialize)]
struct RoleRow {
    user: Option<String>,
    #[serde(flatten)]
    grant: Grant,
}

impl Row for RoleRow {
    const COLUMNS: &'static [&'static str] = &["USER", "GROUP", "ROLE", "PROJECT"];

    fn cells(&self) -> Vec<String> {
        let cell = |text: &Option<String>, absent: &str| text.as_deref().unwrap_or(absent).to_owned();
        let Grant { role, project_name, group, .. } = &self.grant;
        vec![cell(&self.user, "-"), cell(group, "-"), role.clone(), cell(project_name, "all")]
    }
}

pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let voter = Voter::connect(context::load(context)?, timeout_s)?;
    match command {
        Command::Grant(assignment) => change(&voter, assignment, true).await,
        Command::Revoke(assignment) => change(&voter, assignment, false).await,
        Command::List => Ok(output.rows(&list(&voter).await?)?),
    }
}

async fn change(voter: &Voter, assignment: Assignment, is_granted: bool) -> Result<()> {
    let Assignment { role, user, group, project } = assignment;
    let project = project.or_else(selection::project);
    let place = match role {
        Role::Operator => "the cloud".to_owned(),
        Role::Viewer | Role::Editor => format!("project {}", project.as_deref().unwrap_or(DEFAULT_PROJECT)),
    };
    let role = role.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
    let result = format!("is {} {role} of {place}", if is_granted { "now" } else { "no longer" });
    let project = project.unwrap_or_default();
    let Some(user) = user else {
        let group = group.unwrap_or_default();
        let request = voter.request(GroupRoleRequest { group: group.clone(), role, project });
        if is_granted {
            voter.single_sign_on().grant_group_role(request).await?;
        } else {
            voter.single_sign_on().revoke_group_role(request).await?;
        }
        return Ok(report(&format!("group {group} {result}"))?);
    };
    let request = voter.request(UserRoleRequest { user, role, project });
    let response = if is_granted {
        voter.users().grant_role(request).await
    } else {
        voter.users().revoke_role(request).await
    };
    // Groups may still give the user the role that was revoked.
    let user = response?.into_inner();
    let roles: Vec<_> = user.roles.into_iter().map(|grant| Grant::from(grant).to_string()).collect();
    let roles = if roles.is_empty() { "none".to_owned() } else { roles.join(", ") };
    Ok(report(&format!("the roles of {} are now: {roles}", user.name))?)
}

/// Whether the context has the session of a user who is no operator.
pub(crate) async fn is_member(voter: &Voter) -> Result<bool> {
    if session::read(&voter.context).is_none() {
        return Ok(false);
    }
    let user = voter.sessions().get_current_user(voter.request(Empty {})).await?.into_inner();
    Ok(user.roles.iter().all(|grant| !grant.project_id.is_empty()))
}

async fn list_members(voter: &Voter) -> Result<Vec<RoleRow>> {
    let request = voter.request(ListMembersRequest::default());
    let members = MembersClient::new(voter.channel.clone()).list_members(request).await?.into_inner().members;
    let to_row =
        |member: Member| RoleRow { user: Some(member.user), grant: member.role.unwrap_or_default().into() };
    Ok(members.into_iter().map(to_row).collect())
}

async fn list(voter: &Voter) -> Result<Vec<RoleRow>> {
    if is_member(voter).await? {
        return list_members(voter).await;
    }
    let mut rows = Vec::new();
    for user in voter.list_users().await? {
        let direct = user.roles.into_iter().filter(|grant| grant.group.is_empty());
        rows.extend(direct.map(|grant| RoleRow { user: Some(user.name.clone()), grant: grant.into() }));
    }
    let settings = voter.single_sign_on().get_provider(voter.request(Empty {})).await?.into_inner();
    rows.extend(settings.group_roles.into_iter().map(|grant| RoleRow { user: None, grant: grant.into() }));
    rows.retain(|row| {
        let id = row.grant.project.as_deref().unwrap_or_default();
        selection::includes(id, row.grant.project_name.as_deref().unwrap_or_default())
    });
    Ok(rows)
}
