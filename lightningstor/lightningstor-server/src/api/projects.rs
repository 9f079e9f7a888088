//! The API for project usage and quotas, and for the first step of project deletion.

use lightningstor_proto::v1::{
    self, CloseProjectRequest, CloseProjectResponse, GetProjectRequest, GetProjectResponse,
    LimitProjectRequest, LimitProjectResponse, projects_server::Projects,
};
use metadata_store::MetadataStore as _;
use photon_projects::{Project, SYSTEM_PROJECT};
use photon_runtime::{Action, advice::invalid_field};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, buckets::object_status, commit_status, store_status, visibility::Caller};
use crate::{accounting::quotas::Quota, commits::CommitError, metadata::keys};

impl Api {
    /// Returns a project's current usage and quotas.
    async fn project_usage(&self, project: Project) -> Result<v1::Project, Status> {
        let counts = self
            .objects
            .quota_usage
            .project_usage(&project.id)
            .await
            .map_err(|error| store_status(&error))?;
        let quotas = &self.objects.commits.project_quotas;
        let result = tokio::try_join!(quotas.quota(&project.id), quotas.used(&project.id));
        let ((_, quota), usage) = result.map_err(|error| store_status(&error))?;
        Ok(v1::Project {
            bytes: usage.bytes.try_into().unwrap_or(0),
            objects: usage.objects.try_into().unwrap_or(0),
            quota: (quota != Quota::default())
                .then_some(v1::Quota { bytes: quota.bytes, objects: quota.objects }),
            id: project.id,
            name: project.name,
            buckets: counts.buckets.count,
            buckets_max: counts.buckets.limit(),
            access_keys: counts.access_keys.count,
            access_keys_max: counts.access_keys.limit(),
            is_closed: counts.is_closed,
        })
    }
}

/// Whether `text` is the ID of a deletable project, in its stored form.
fn is_project_id(text: &str) -> bool {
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
        Ok(Response::new(GetProjectResponse { project: Some(self.project_usage(project).await?) }))
    }

    async fn limit_project(
        &self,
        request: Request<LimitProjectRequest>,
    ) -> Result<Response<LimitProjectResponse>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let LimitProjectRequest { project, buckets_max, access_keys_max, bytes_max, objects_max } =
            request.into_inner();
        let project = self.project(&caller, &project).await?;
        let result = self.objects.quota_usage.set_limits(&project.id, buckets_max, access_keys_max).await;
        result.map_err(|error| commit_status(&error))?;
        let quota = Quota { bytes: bytes_max, objects: objects_max };
        self.objects
            .commits
            .project_quotas
            .set(&project.id, quota)
            .await
            .map_err(|error| store_status(&error))?;
        // The default record limit follows the quota.
        self.objects.budgets.reload(&project.id).await.map_err(|error| store_status(&error))?;
        Ok(Response::new(LimitProjectResponse { project: Some(self.project_usage(project).await?) }))
    }

    async fn close_project(
        &self,
        request: Request<CloseProjectRequest>,
    ) -> Result<Response<CloseProjectResponse>, Status> {
        Caller::admit(&request, Action::Admin)?;
        let CloseProjectRequest { id, is_trial } = request.into_inner();
        // The project is not looked up, because this process may not have seen it yet.
        if !is_project_id(&id) || id == SYSTEM_PROJECT {
            let description =
                format!("{id:?} is not accepted; accepted: the id of a project other than default");
            return Err(invalid_field("id", description));
        }
        let quota_usage = &self.objects.quota_usage;
        let result = match is_trial {
            true => match quota_usage.project_usage(&id).await {
                Ok(mut counts) => counts.close().map_err(CommitError::from),
                Err(error) => Err(error.into()),
            },
            false => quota_usage.close(&id).await.map(drop),
        };
        result.map_err(|error| commit_status(&error))?;
        if !is_trial {
            let result = self.objects.commits.project_quotas.delete(&id).await;
            result.map_err(|error| store_status(&error))?;
            self.objects.set_minio_defaults(&id, None).await.map_err(|error| object_status(&error))?;
            // A closed project has no buckets, so its webhooks have no subscriptions.
            let webhooks = self.objects.store.scan(&keys::webhooks(&id), 0, None).await;
            for webhook in webhooks.map_err(|error| store_status(&error))?.records {
                self.objects.delete_webhook(&webhook, true).await.map_err(|error| object_status(&error))?;
            }
        }
        Ok(Response::new(CloseProjectResponse {}))
    }
}
