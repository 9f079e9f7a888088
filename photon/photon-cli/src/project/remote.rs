//! Manages projects through a voter, for operators who are users. FlareDB does not accept their sessions.

use std::time::Duration;

use anyhow::Result;
use photon_cluster::cloud::{
    self, CreateProjectRequest, DeleteProjectRequest, Empty, RenameProjectRequest,
    projects_client::ProjectsClient,
};
use photon_runtime::operator::{NonInteractive, confirm};

use super::{ProjectCommand, ProjectRow, run_directly};
use crate::{connect::request, context::Context, outcome::report, output::Output, user::Voter};

/// A deletion closes the project in five services.
const DELETION_TIME: Duration = Duration::from_secs(60);

impl From<cloud::Project> for ProjectRow {
    fn from(cloud::Project { id, name, account }: cloud::Project) -> Self {
        Self { id, name, account }
    }
}

pub(super) async fn run(
    command: ProjectCommand,
    context: Context,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let voter = Voter::connect(context, timeout_s)?;
    let mut client = ProjectsClient::new(voter.channel.clone());
    let project = match command {
        ProjectCommand::Create { name } => {
            client.create_project(voter.request(CreateProjectRequest { name })).await?
        }
        ProjectCommand::Rename { project, name } => {
            client.rename_project(voter.request(RenameProjectRequest { project, name })).await?
        }
        ProjectCommand::List => {
            let projects = client.list_projects(voter.request(Empty {})).await?.into_inner().projects;
            return Ok(output.rows(&projects.into_iter().map(ProjectRow::from).collect::<Vec<_>>())?);
        }
        ProjectCommand::Delete { project, yes } => {
            confirm(
                &format!("This deletes project {project} with its tokens and roles."),
                yes,
                NonInteractive::Done,
            )?;
            let outcome =
                client.delete_project(request(DeleteProjectRequest { project }, DELETION_TIME)).await?;
            return Ok(report(&outcome.into_inner().message)?);
        }
        command @ (ProjectCommand::Show { .. } | ProjectCommand::Limit(_)) => {
            return run_directly(command, voter.context, output, timeout_s).await;
        }
    };
    Ok(output.row(&ProjectRow::from(project.into_inner()))?)
}
