//! The `Projects` and `ProjectDeletions` services.

use photon_client::operations::projects::{Deletion, to_proto};
use photon_join_proto::cloud::{self, project_deletions_server::ProjectDeletions, projects_server::Projects};
use photon_projects::Project;
use photon_runtime::{Action, audit};
use tonic::{Request, Response};

use super::{Api, Reply, credential_sha256};

#[tonic::async_trait]
impl Projects for Api {
    async fn create_project(&self, request: Request<cloud::CreateProjectRequest>) -> Reply<cloud::Project> {
        let name = self.authorize_operator(request, Action::Admin)?.name;
        let project = self.edit(async move |editor| editor.create_project(&name).await).await?;
        Ok(audited(project))
    }

    async fn list_projects(&self, request: Request<cloud::Empty>) -> Reply<cloud::ListProjectsResponse> {
        let session = credential_sha256(&request).and_then(|sha256| self.projects.session(&sha256));
        let projects = match session.filter(|(_, roles)| !roles.is_operator) {
            Some((_, roles)) => roles.projects.keys().filter_map(|id| self.projects.known(id)).collect(),
            None => {
                self.authorize_operator(request, Action::Read)?;
                self.edit(async |editor| editor.projects().await).await?
            }
        };
        Ok(Response::new(cloud::ListProjectsResponse {
            projects: projects.into_iter().map(to_proto).collect(),
        }))
    }

    async fn rename_project(&self, request: Request<cloud::RenameProjectRequest>) -> Reply<cloud::Project> {
        let cloud::RenameProjectRequest { project, name } =
            self.authorize_operator(request, Action::Admin)?;
        let project = self.edit(async move |editor| editor.rename_project(&project, &name).await).await?;
        Ok(audited(project))
    }

    async fn delete_project(&self, request: Request<cloud::DeleteProjectRequest>) -> Reply<cloud::Outcome> {
        let project = self.authorize_operator(request, Action::Admin)?.project;
        let call = audit::current();
        let deletion = self.run_operation(async move |access| {
            let deletion = Deletion::check(&access, &project).await?;
            call.set_project(&deletion.summary.project_id);
            deletion.run().await
        });
        Ok(Response::new(cloud::Outcome { message: deletion.await? }))
    }
}

#[tonic::async_trait]
impl ProjectDeletions for Api {
    async fn check_project_deletion(
        &self,
        request: Request<cloud::DeleteProjectRequest>,
    ) -> Reply<cloud::ProjectDeletion> {
        let project = self.authorize_operator(request, Action::Admin)?.project;
        let check =
            self.run_operation(async move |access| Ok(Deletion::check(&access, &project).await?.summary));
        Ok(Response::new(check.await?))
    }
}

/// Returns the response, and puts the call into the project's own audit log.
fn audited(project: Project) -> Response<cloud::Project> {
    let call = audit::current();
    call.add_resource("project", &project.name);
    call.set_project(&project.id);
    Response::new(to_proto(project))
}
