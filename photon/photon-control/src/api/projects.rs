//! The `Projects` service.

use photon_join_proto::cloud::{self, projects_server::Projects};
use photon_projects::Project;
use photon_runtime::Action;
use tonic::{Request, Response};

use super::{Api, Reply};

#[tonic::async_trait]
impl Projects for Api {
    async fn create_project(&self, request: Request<cloud::CreateProjectRequest>) -> Reply<cloud::Project> {
        let name = self.authorize_operator(request, Action::Admin)?.name;
        let project = self.edit(async move |editor| editor.create_project(&name).await).await?;
        Ok(Response::new(to_proto(project)))
    }

    async fn list_projects(&self, request: Request<cloud::Empty>) -> Reply<cloud::ListProjectsResponse> {
        self.authorize_operator(request, Action::Read)?;
        let projects = self.edit(async |editor| editor.projects().await).await?;
        Ok(Response::new(cloud::ListProjectsResponse {
            projects: projects.into_iter().map(to_proto).collect(),
        }))
    }

    async fn rename_project(&self, request: Request<cloud::RenameProjectRequest>) -> Reply<cloud::Project> {
        let cloud::RenameProjectRequest { project, name } =
            self.authorize_operator(request, Action::Admin)?;
        let project = self.edit(async move |editor| editor.rename_project(&project, &name).await).await?;
        Ok(Response::new(to_proto(project)))
    }

    async fn delete_project(&self, request: Request<cloud::DeleteProjectRequest>) -> Reply<cloud::Outcome> {
        let project = self.authorize_operator(request, Action::Admin)?.project;
        self.run_subcommand(&["project", "delete", "--yes"], &project).await
    }
}

fn to_proto(Project { id, name, account }: Project) -> cloud::Project {
    cloud::Project { id, name, account }
}
