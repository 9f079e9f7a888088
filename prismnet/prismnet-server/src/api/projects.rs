//! The API for project usage and quotas, and for the first step of project deletion.

use photon_records::validation::validate_deletable_project_id;
use photon_runtime::Action;
use prismnet_proto::v1::{
    CloseProjectRequest, CloseProjectResponse, GetProjectRequest, LimitProjectRequest, Project, Quota,
    projects_server::Projects,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, wire};
use crate::{
    budget::{Budget, EXTERNAL_ADDRESS},
    editor::{CloseProject, EditError, LimitProject},
    metadata::{isolation::BudgetsRecord, keys},
    quota::QuotaUsage,
    spec::{self, LimitKind},
};

impl Api {
    async fn describe_project(
        &self,
        project: String,
        quota_usage: &QuotaUsage,
    ) -> Result<Response<Project>, EditError> {
        let store = self.editor.store();
        let stored = photon_records::read::<BudgetsRecord>(store, &keys::budgets(&project)).await?;
        let (_, mut record) = stored.unwrap_or_default();
        if self.editor.is_legacy(&project).await? {
            record.fill_legacy_limits();
        }
        let nodes = self.nodes.living().await?;
        let quota = |name: &str, used, limit| Quota { resource: name.to_owned(), used, limit };
        let mut budgets = Vec::new();
        for budget in Budget::ALL {
            let usage = nodes.values().filter_map(|node| node.usage.get(&project)?.get(budget.name()));
            let limit = budget.limit(Some(&record));
            if budget != Budget::Bandwidth || limit > 0 {
                budgets.push(quota(budget.name(), usage.copied().max().unwrap_or(0), limit));
            }
        }
        let external = self.editor.external_usage(&project, &record).await?;
        budgets.extend(external.map(|(used, limit)| quota(EXTERNAL_ADDRESS, used, limit)));
        let metadata = self.editor.metadata.quotas(store, &project, quota_usage).await?;
        budgets.extend(metadata.map(|entry| quota(entry.kind.name(), entry.used, entry.limit)));
        let name = self.projects.name(&project);
        Ok(Response::new(wire::project(project, name, quota_usage, budgets)))
    }
}

#[tonic::async_trait]
impl Projects for Api {
    async fn get_project(&self, request: Request<GetProjectRequest>) -> Result<Response<Project>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.projects.resolve(&caller, &request.into_inner().project).await?;
        let quota_usage = self.editor.quota_usage(&project).await.map_err(EditError::from)?;
        Ok(self.describe_project(project, &quota_usage).await?)
    }

    async fn limit_project(
        &self,
        request: Request<LimitProjectRequest>,
    ) -> Result<Response<Project>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let LimitProjectRequest { project, limits } = request.into_inner();
        let project = self.projects.resolve(&caller, &project).await?;
        let parsed = spec::limits(&limits).map_err(EditError::from)?;
        let has_budgets = parsed.iter().any(|(subject, _)| matches!(subject, LimitKind::Budget(_)));
        if has_budgets {
            self.isolation.require("a network budget").await?;
        }
        let change = LimitProject { limits: &limits };
        let (quota_usage, _) = self.editor.edit(&project, &caller.author(), &change).await?;
        if has_budgets {
            let stored =
                photon_records::read::<BudgetsRecord>(self.editor.store(), &keys::budgets(&project)).await;
            let (version, _) = stored.map_err(EditError::from)?.unwrap_or_default();
            self.wait_until_applied(version).await;
        }
        Ok(self.describe_project(project, &quota_usage).await?)
    }

    async fn close_project(
        &self,
        request: Request<CloseProjectRequest>,
    ) -> Result<Response<CloseProjectResponse>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let CloseProjectRequest { id, is_trial } = request.into_inner();
        // Do not look the project up: closing must work even if this process has not seen it yet.
        validate_deletable_project_id(&id).map_err(EditError::from)?;
        self.delete_all(&id, &caller, &CloseProject { is_dry_run: is_trial }).await?;
        Ok(Response::new(CloseProjectResponse {}))
    }
}
