//! The API for per-project budgets.

use lightningstor_proto::v1::{Budget, GetBudgetRequest, SetBudgetRequest, budgets_server::Budgets};
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, store_status, visibility::Caller};
use crate::accounting::budgets::{DEFAULT_RETENTION_DAYS, Limits};

impl Api {
    async fn budget(&self, project: &str, limits: Limits) -> Result<Response<Budget>, Status> {
        let budgets = &self.objects.budgets;
        let usage = budgets.measure(project).await.map_err(|error| store_status(&error))?;
        let default_requests = u64::from(budgets.defaults.request_capacity.div_ceil(2));
        Ok(Response::new(Budget {
            records: usage.records.unsigned_abs(),
            records_max: limits.records.unwrap_or(u64::MAX),
            record_bytes: usage.bytes.unsigned_abs(),
            record_bytes_max: limits.record_bytes.unwrap_or(u64::MAX),
            retention_days_max: limits.retention_days.unwrap_or(DEFAULT_RETENTION_DAYS),
            requests_max: limits.requests.unwrap_or(default_requests),
        }))
    }
}

#[tonic::async_trait]
impl Budgets for Api {
    async fn get_budget(&self, request: Request<GetBudgetRequest>) -> Result<Response<Budget>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.project(&caller, &request.get_ref().project).await?;
        let limits = self.objects.budgets.reload(&project.id).await.map_err(|error| store_status(&error))?;
        self.budget(&project.id, limits).await
    }

    async fn set_budget(&self, request: Request<SetBudgetRequest>) -> Result<Response<Budget>, Status> {
        let caller = Caller::admit(&request, Action::Admin)?;
        let request = request.into_inner();
        let project = self.project(&caller, &request.project).await?;
        let update = Limits {
            records: request.records_max,
            record_bytes: request.record_bytes_max,
            retention_days: request.retention_days_max,
            requests: request.requests_max,
        };
        let budgets = &self.objects.budgets;
        if update != Limits::default() {
            budgets.gate.require("a storage budget").await?;
        }
        let limits = budgets.set(&project.id, update).await.map_err(|error| store_status(&error))?;
        self.budget(&project.id, limits).await
    }
}
