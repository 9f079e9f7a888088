//! `photon project`: manages projects, which isolate one team's resources from those of others.

mod limits;

use anyhow::Result;
use clap::Subcommand;
use photon_client::operations::projects::{Deletion, to_proto};
use photon_cluster::cloud::{
    CreateProjectRequest, DeleteProjectRequest, Empty, Project, ProjectDeletion, RenameProjectRequest,
    project_deletions_client::ProjectDeletionsClient, projects_client::ProjectsClient,
};
use photon_projects::EditError;
use photon_runtime::operator::{NonInteractive, confirm};
use serde::Serialize;

use crate::{
    connect::{AuthChannel, if_supported},
    context,
    outcome::report,
    output::{Output, Row},
    route::{Route, full_as_conflict},
    selection,
    user::Voter,
};

/// Subcommands for projects.
#[derive(Debug, Subcommand)]
pub(crate) enum ProjectCommand {
    /// Create a project, e.g. `photon project create shop`.
    Create {
        /// Project name: up to 64 letters, digits, '-', '_' and '.'.
        name: String,
    },
    /// List projects. The `default` project always exists.
    List,
    /// Show a project's usage, quotas and resources.
    Show {
        /// Project name or ID. Default: the selected project, else yours; for operators, `default`.
        #[arg(id = "subject", value_name = "PROJECT")]
        project: Option<String>,
    },
    /// Set a project's quotas and budgets; see `photon project show`. Existing resources over quota are kept.
    Limit(Box<limits::Limit>),
    /// Delete a project with its tokens, roles and domain grants. It must have no buckets, access keys, load
    /// balancers, networks, routers, floating IPs, instances, volumes, images, instance backups, DNS zones or
    /// database namespaces.
    Delete {
        /// Project name or ID.
        #[arg(id = "subject", value_name = "PROJECT")]
        project: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Rename a project. Its ID and account number do not change.
    Rename {
        /// Project name or ID.
        #[arg(id = "subject", value_name = "PROJECT")]
        project: String,
        /// The new name.
        name: String,
    },
}

#[derive(Debug, Serialize)]
struct ProjectRow {
    id: String,
    name: String,
    account: String,
}

impl From<Project> for ProjectRow {
    fn from(Project { id, name, account }: Project) -> Self {
        Self { id, name, account }
    }
}

impl Row for ProjectRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "ID", "ACCOUNT"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.id.clone(), self.account.clone()]
    }
}

/// Runs a `photon project` subcommand.
pub(crate) async fn run(
    command: ProjectCommand,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let context = context::load(context)?;
    let route = async || Route::select(context.clone(), timeout_s).await;
    match command {
        ProjectCommand::Create { name } => {
            Ok(output.row(&ProjectRow::from(create(&route().await?, name).await?))?)
        }
        ProjectCommand::List => {
            let rows: Vec<_> = list(&route().await?).await?.into_iter().map(ProjectRow::from).collect();
            Ok(output.rows(&rows)?)
        }
        ProjectCommand::Rename { project, name } => {
            let renamed = rename(&route().await?, RenameProjectRequest { project, name }).await?;
            Ok(output.row(&ProjectRow::from(renamed))?)
        }
        ProjectCommand::Show { project } => {
            limits::show(
                &project.or_else(selection::project).unwrap_or_default(),
                &context,
                timeout_s,
                output,
            )
            .await
        }
        ProjectCommand::Limit(limit) => limits::limit(*limit, &context, timeout_s, output).await,
        ProjectCommand::Delete { project, yes } => Ok(report(&delete(&route().await?, project, yes).await?)?),
    }
}

fn client(voter: &Voter) -> ProjectsClient<AuthChannel> {
    ProjectsClient::new(voter.channel.clone())
}

async fn create(route: &Route, name: String) -> Result<Project> {
    match route {
        Route::Api(voter) => {
            let response = client(voter).create_project(voter.request(CreateProjectRequest { name })).await;
            Ok(response.map_err(full_as_conflict)?.into_inner())
        }
        Route::Direct(access) => Ok(to_proto(access.open_or_create().await?.create_project(&name).await?)),
    }
}

pub(crate) async fn list(route: &Route) -> Result<Vec<Project>> {
    match route {
        Route::Api(voter) => {
            Ok(client(voter).list_projects(voter.request(Empty {})).await?.into_inner().projects)
        }
        Route::Direct(access) => match access.open().await? {
            Some(editor) => Ok(editor.projects().await?.into_iter().map(to_proto).collect()),
            None => Ok(vec![to_proto(photon_projects::Project::default())]),
        },
    }
}

async fn rename(route: &Route, request: RenameProjectRequest) -> Result<Project> {
    match route {
        Route::Api(voter) => Ok(client(voter).rename_project(voter.request(request)).await?.into_inner()),
        Route::Direct(access) => {
            let missing = || EditError::Missing { what: "project", name: request.project.clone() };
            let editor = access.open().await?.ok_or_else(missing)?;
            Ok(to_proto(editor.rename_project(&request.project, &request.name).await?))
        }
    }
}

/// Deletes an empty project after confirmation, and returns the message to print.
async fn delete(route: &Route, project: String, yes: bool) -> Result<String> {
    let ask = |summary: &ProjectDeletion| {
        confirm(&format!("This deletes {}.", summary.description), yes, NonInteractive::Done)
    };
    match route {
        // These calls have no deadline, because the voter limits each of its calls to the five services.
        Route::Api(voter) => {
            let mut deletions = ProjectDeletionsClient::new(voter.channel.clone());
            let check =
                deletions.check_project_deletion(DeleteProjectRequest { project: project.clone() }).await;
            let summary = if_supported(check)?.unwrap_or_else(|| ProjectDeletion {
                description: format!("project {project} with its tokens and roles"),
                project_id: project,
            });
            ask(&summary)?;
            let request = DeleteProjectRequest { project: summary.project_id };
            Ok(client(voter).delete_project(request).await?.into_inner().message)
        }
        Route::Direct(access) => {
            let deletion = Deletion::check(access, &project).await?;
            ask(&deletion.summary)?;
            deletion.run().await
        }
    }
}
