//! The API for project usage and quotas, and for the first step of project deletion.

use lightningstor_proto::v1::{
    self, CloseProjectRequest, CloseProjectResponse, GetProjectRequest, GetProjectResponse,
    LimitProjectRequest, LimitProjectResponse, projects_server::Projects,
};
use photon_projects::{Project, SYSTEM_PROJECT};
use photon_runtime::Action;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, owned::Caller, refused, store_failed};
use crate::{commits::Refused, quotas::Quota};

impl Api {
    /// What a project has and may have now.
    async fn held(&self, project: Project) -> Result<v1::Project, Status> {
        let held = self.objects.quota_usage.of(&project.id).await.map_err(|error| store_failed(&error))?;
        let quotas = &self.objects.commits.project_quotas;
        let read = tokio::try_join!(quotas.quota(&project.id), quotas.used(&project.id));
        let ((_, quota), used) = read.map_err(|error| store_failed(&error))?;
        Ok(v1::Project {
            bytes: used.bytes.try_into().unwrap_or(0),
            objects: used.objects.try_into().unwrap_or(0),
            quota: (quota != Quota::default())
                .then_some(v1::Quota { bytes: quota.bytes, objects: quota.objects }),
            id: project.id,
            name: project.name,
            buckets: held.buckets.count,
            buckets_max: held.buckets.limit(),
            access_keys: held.access_keys.count,
            access_keys_max: held.access_keys.limit(),
            is_closed: held.is_closed,
        })
    }
}

/// Whether it is the id of a project that can be deleted, as it stands in records.
fn is_id(text: &str) -> bool {
    Uuid::try_parse(text).is_ok_and(|id| id.simple().to_string() == text)
}

#[tonic::async_trait]
impl Projects for Api {
    async fn get_project(
        &self,
        request: Request<GetProjectRequest>,
    ) -> Result<Response<GetProjectResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.project(&caller, &request.into_inner().project).await?;
        Ok(Response::new(GetProjectResponse { project: Some(self.held(project).await?) }))
    }

    async fn limit_project(
        &self,
        request: Request<LimitProjectRequest>,
    ) -> Result<Response<LimitProjectResponse>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let LimitProjectRequest { project, buckets_max, access_keys_max, bytes_max, objects_max } =
            request.into_inner();
        let project = self.project(&caller, &project).await?;
        let limited = self.objects.quota_usage.limit(&project.id, buckets_max, access_keys_max).await;
        limited.map_err(|error| refused(&error))?;
        let quota = Quota { bytes: bytes_max, objects: objects_max };
        self.objects
            .commits
            .project_quotas
            .set(&project.id, quota)
            .await
            .map_err(|error| store_failed(&error))?;
        // The default record limit follows the quota.
        self.objects.budgets.reload(&project.id).await.map_err(|error| store_failed(&error))?;
        Ok(Response::new(LimitProjectResponse { project: Some(self.held(project).await?) }))
    }

    async fn close_project(
        &self,
        request: Request<CloseProjectRequest>,
    ) -> Result<Response<CloseProjectResponse>, Status> {
        Caller::admit(&request, Action::Admin)?;
        let CloseProjectRequest { id, is_trial } = request.into_inner();
        // The project is not looked up: whether this process knows it already makes no difference.
        if !is_id(&id) || id == SYSTEM_PROJECT {
            let words =
                format!("id: {id:?} is not accepted; accepted: the id of a project other than default");
            return Err(Status::invalid_argument(words));
        }
        let quota_usage = &self.objects.quota_usage;
        let closed = match is_trial {
            true => match quota_usage.of(&id).await {
                Ok(mut held) => held.close().map_err(Refused::from),
                Err(error) => Err(error.into()),
            },
            false => quota_usage.close(&id).await.map(drop),
        };
        closed.map_err(|error| refused(&error))?;
        Ok(Response::new(CloseProjectResponse {}))
    }
}
