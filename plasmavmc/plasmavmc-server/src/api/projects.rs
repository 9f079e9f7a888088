//! The API for project usage and quotas, and for the first step of project deletion.

use std::time::Duration;

use photon_records::{Countable as _, validation::validate_deletable_project_id};
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    CloseProjectRequest, CloseProjectResponse, GetProjectRequest, LimitProjectRequest, Project, Stock,
    projects_server::Projects,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{Api, Caller};
use crate::{
    backups::LOCAL,
    editor::{CloseProject, EditError, LimitProject},
    quota::{Quota, QuotaUsage},
};

/// Quotas must stay readable while object storage is down.
const BACKUP_USAGE_TIMEOUT: Duration = Duration::from_secs(2);

impl Api {
    async fn describe_project(&self, id: String, usage: &QuotaUsage) -> Result<Response<Project>, Status> {
        let backup_mib = timeout(BACKUP_USAGE_TIMEOUT, self.local_backup_mib(&id)).await;
        let backup_mib = backup_mib.ok().and_then(Result::ok);
        let to_proto = |quota: Quota| {
            let (recorded, limit) = usage.usage_and_limit(quota);
            // An unknown usage is omitted rather than shown as zero.
            let used = if quota == Quota::BackupMib { backup_mib? } else { recorded };
            Some(Stock { resource: quota.name().to_owned(), used, limit })
        };
        let mut quotas: Vec<_> = Quota::ALL.into_iter().filter_map(to_proto).collect();
        quotas.extend(Quota::IO_CAPS.into_iter().filter_map(to_proto).filter(|cap| cap.limit != u64::MAX));
        for quota in self.editor.metadata_quotas(&id, usage).await? {
            quotas.push(Stock {
                resource: quota.kind.name().to_owned(),
                used: quota.used,
                limit: quota.limit,
            });
        }
        let name = self.projects.name(&id);
        Ok(Response::new(Project { id, name, stocks: quotas, is_closed: usage.is_closed() }))
    }

    async fn local_backup_mib(&self, project: &str) -> Result<u64, Status> {
        self.backups.open(LOCAL).await?.used_mib(project).await
    }

    /// Fails if any target has backups of the project, or cannot be checked.
    async fn require_no_backups(&self, project: &str, is_dry_run: bool) -> Result<(), Status> {
        let local = self.backups.has_local().then(|| LOCAL.to_owned());
        for target in local.into_iter().chain(self.backups.all().await?.into_keys()) {
            let message = match Box::pin(self.backup_blocker(&target, project, is_dry_run)).await {
                Ok(None) => continue,
                Ok(Some(blocker)) => blocker,
                Err(status) if target == LOCAL => return Err(status),
                Err(status) => format!(
                    "the project may have backups at target {target}: {}; repair the target, or run: \
                     photon vm backup target remove {target}",
                    status.message()
                ),
            };
            return Err(Status::failed_precondition(message));
        }
        Ok(())
    }

    /// Describes the project's backups at a target. Deletes unfinished ones, except in a dry run.
    async fn backup_blocker(
        &self,
        target: &str,
        project: &str,
        is_dry_run: bool,
    ) -> Result<Option<String>, Status> {
        let repository = self.backups.open(target).await?;
        let count = repository.manifest_keys(&format!("{project}/")).await?.len();
        if count > 0 {
            let plural = if count == 1 { "" } else { "s" };
            let name = self.projects.name(project);
            return Ok(Some(format!(
                "the project has {count} backup{plural} at target {target}, which must be deleted first; see: \
                 photon vm backup list --project {name} --target {target}"
            )));
        }
        if is_dry_run {
            return Ok(None);
        }
        repository.prune_unfinished(project).await?;
        let is_locked = repository.used_mib(project).await? > 0;
        Ok(is_locked.then(|| {
            format!("an interrupted backup is still locked at target {target}; try again in ten minutes")
        }))
    }
}

#[tonic::async_trait]
impl Projects for Api {
    async fn get_project(&self, request: Request<GetProjectRequest>) -> Result<Response<Project>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.projects.resolve(&caller, &request.into_inner().project).await?;
        let usage = self.editor.quota_usage(&project).await.map_err(EditError::from)?;
        self.describe_project(project, &usage).await
    }

    async fn limit_project(
        &self,
        request: Request<LimitProjectRequest>,
    ) -> Result<Response<Project>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let LimitProjectRequest { project, limits } = request.into_inner();
        let project = self.projects.resolve(&caller, &project).await?;
        if limits.contains_key(Quota::BackupMib.name()) {
            self.isolation.require("a backup quota").await?;
        }
        let change = LimitProject { limits: &limits };
        let (usage, _) = self.editor.edit(&project, &caller.author(), &change).await?;
        self.describe_project(project, &usage).await
    }

    async fn close_project(
        &self,
        request: Request<CloseProjectRequest>,
    ) -> Result<Response<CloseProjectResponse>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let CloseProjectRequest { id, is_trial: is_dry_run } = request.into_inner();
        // Skip the lookup, because this process may not have seen the project yet.
        validate_deletable_project_id(&id).map_err(EditError::from)?;
        let author = caller.author();
        let change = CloseProject { is_dry_run };
        // Instances come first: while one exists, new backups can appear.
        self.editor.edit(&id, &author, &CloseProject { is_dry_run: true }).await?;
        self.require_no_backups(&id, is_dry_run).await?;
        // Deleting the project's remaining records may take several commits.
        while !self.editor.edit(&id, &author, &change).await?.0 {}
        Ok(Response::new(CloseProjectResponse {}))
    }
}
