//! The API for project usage and quotas, and for the first step of project deletion.

use fiberlb_proto::v1::{
    CloseProjectRequest, CloseProjectResponse, GetProjectRequest, LimitProjectRequest, Project,
    projects_server::Projects,
};
use photon_records::{MetadataKind, validation::validate_deletable_project_id};
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Caller, wire};
use crate::{
    editor::{CloseProject, EditError, LimitProject},
    metadata::keys::Kind,
    quota::{DELETION_BLOCKERS, QuotaUsage},
};

impl Api {
    async fn usage_response(&self, project: String, usage: &QuotaUsage) -> Result<Response<Project>, Status> {
        let [records, bytes] = self
            .editor
            .metadata
            .quotas(self.editor.store(), &project, usage)
            .await
            .map_err(EditError::from)?;
        let name = self.projects.name(&project);
        Ok(Response::new(Project {
            metadata_records: records.used,
            metadata_records_max: records.limit,
            metadata_bytes: bytes.used,
            metadata_bytes_max: bytes.limit,
            ..wire::project(project, name, usage)
        }))
    }
}

#[tonic::async_trait]
impl Projects for Api {
    async fn get_project(&self, request: Request<GetProjectRequest>) -> Result<Response<Project>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.projects.resolve(&caller, &request.into_inner().project).await?;
        let usage = self.editor.quota_usage(&project).await.map_err(EditError::from)?;
        self.usage_response(project, &usage).await
    }

    async fn limit_project(
        &self,
        request: Request<LimitProjectRequest>,
    ) -> Result<Response<Project>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let LimitProjectRequest {
            project,
            load_balancers_max,
            listeners_max,
            pools_max,
            members_max,
            certificates_max,
            metadata_records_max,
            metadata_bytes_max,
        } = request.into_inner();
        let project = self.projects.resolve(&caller, &project).await?;
        let limits = [
            (Kind::Balancer, load_balancers_max),
            (Kind::Listener, listeners_max),
            (Kind::Pool, pools_max),
            (Kind::Member, members_max),
            (Kind::Certificate, certificates_max),
        ];
        let metadata_limits =
            vec![(MetadataKind::Records, metadata_records_max), (MetadataKind::Bytes, metadata_bytes_max)];
        let (usage, _) =
            self.editor.edit(&project, &caller.author(), &LimitProject { limits, metadata_limits }).await?;
        self.usage_response(project, &usage).await
    }

    async fn close_project(
        &self,
        request: Request<CloseProjectRequest>,
    ) -> Result<Response<CloseProjectResponse>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let CloseProjectRequest { id, is_trial } = request.into_inner();
        // Do not look the project up: closing must work even if this process has not seen it yet.
        validate_deletable_project_id(&id).map_err(EditError::from)?;
        if is_trial {
            let mut usage = self.editor.quota_usage(&id).await.map_err(EditError::from)?;
            usage.close(&DELETION_BLOCKERS).map_err(EditError::from)?;
        } else {
            self.editor.edit(&id, &caller.author(), &CloseProject).await?;
        }
        Ok(Response::new(CloseProjectResponse {}))
    }
}
