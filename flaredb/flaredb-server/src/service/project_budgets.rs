//! `ProjectBudgets`: reads and writes the projects' budgets, which are among the cloud's shared records.

use bytes::Bytes;
use flaredb_proto::{
    split_project_namespace,
    v1::{
        CasCommit, CloseProjectRequest, CloseProjectResponse, Compare, CreateNamespaceRequest,
        GetProjectBudgetRequest, NamespaceMode, ProjectBudget, SetProjectBudgetRequest, Write,
        flare_request::Command, project_budgets_server::ProjectBudgets, write::Op,
    },
    validate::{self, InvalidField},
};
use photon_projects::{DatabaseBudget, NAMESPACE};
use photon_runtime::{Action, audit};
use tonic::{Request, Response, Status};

use super::{
    Api,
    project_namespaces::{ProjectCall, namespaces_of},
};
use crate::{
    region::{Region, WriteOutcome},
    status::RequestError,
    tenants::read_shared_record,
};

/// At a lower rate, one large value would block a project for many seconds.
const UNITS_PER_SECOND_MIN: u32 = 100;
/// How many namespaces an error names.
const NAMES_MAX: usize = 16;

#[tonic::async_trait]
impl ProjectBudgets for Api {
    async fn get_project_budget(
        &self,
        request: Request<GetProjectBudgetRequest>,
    ) -> Result<Response<ProjectBudget>, Status> {
        let call = self.begin_project_call(&request, Action::Read, &request.get_ref().project).await?;
        let (budget, _) = read_budget(call.region, &call.project_id).await?;
        Ok(Response::new(view(&call, budget)))
    }

    async fn set_project_budget(
        &self,
        request: Request<SetProjectBudgetRequest>,
    ) -> Result<Response<ProjectBudget>, Status> {
        let changes = request.get_ref();
        let call = self.begin_project_call(&request, Action::Admin, &changes.project).await?;
        call.region.check_quota_support()?;
        let (mut budget, version) = read_budget(call.region, &call.project_id).await?;
        budget.bytes_max = changes.bytes_max.unwrap_or(budget.bytes_max);
        budget.namespaces_max = changes.namespaces_max.unwrap_or(budget.namespaces_max);
        budget.watches_max = changes.watches_max.unwrap_or(budget.watches_max);
        budget.connections_max = changes.connections_max.unwrap_or(budget.connections_max);
        budget.units_per_second = changes.units_per_second.unwrap_or(budget.units_per_second);
        let response = view(&call, budget);
        check_limits(&response)?;
        let value = metadata_store::encode(&budget).map_err(|error| RequestError::Storage(error.into()))?;
        write_budget(&call, version, Op::Put(value)).await?;
        Ok(Response::new(response))
    }

    async fn close_project(
        &self,
        request: Request<CloseProjectRequest>,
    ) -> Result<Response<CloseProjectResponse>, Status> {
        let CloseProjectRequest { project_id, dry_run } = request.get_ref();
        // The project's record may be gone, so its ID is not looked up.
        let mut call = self.begin_project_call(&request, Action::Admin, "").await?;
        validate::namespace(project_id)
            .map_err(|invalid| RequestError::from(InvalidField { field: "project_id", ..invalid }))?;
        call.project_id.clone_from(project_id);
        audit::current().set_project(project_id);
        check_empty(&call)?;
        let (_, version) = read_budget(call.region, project_id).await?;
        if !dry_run && version > 0 {
            write_budget(&call, version, Op::Delete(true)).await?;
            // No namespace can be created from here on, but one may have been since the first check.
            call.region.read_index().await?;
            check_empty(&call)?;
        }
        Ok(Response::new(CloseProjectResponse {}))
    }
}

/// Reads a budget and its record's version, bypassing the cache.
pub(super) async fn read_budget(
    region: &Region,
    project_id: &str,
) -> Result<(DatabaseBudget, u64), RequestError> {
    let Some(record) = read_shared_record(region, &DatabaseBudget::key(project_id)).await? else {
        return Ok((DatabaseBudget::default(), 0));
    };
    let budget = record.decode().map_err(|error| RequestError::Storage(error.into()))?;
    Ok((budget, record.version.0))
}

async fn write_budget(call: &ProjectCall<'_>, version: u64, op: Op) -> Result<(), RequestError> {
    let region = call.region;
    let route = call.client.route(region).await?;
    // The default project exists before any shared record does.
    if region.state.namespace(NAMESPACE.name).is_none() {
        let request = CreateNamespaceRequest {
            name: NAMESPACE.name.to_owned(),
            mode: NamespaceMode::Strong.into(),
            key_prefix: NAMESPACE.prefix.into(),
            ..CreateNamespaceRequest::default()
        };
        region.propose_via(route, Command::CreateNamespace(request)).await?;
    }
    let key = Bytes::from(DatabaseBudget::key(&call.project_id));
    let command = |namespace_id| {
        Command::CasCommit(CasCommit {
            namespace_id,
            compares: vec![Compare { key: key.clone(), version, ..Compare::default() }],
            writes: vec![Write { key: key.clone(), op: Some(op.clone()) }],
            ..CasCommit::default()
        })
    };
    match region.write(route, NAMESPACE.name, NamespaceMode::Strong, command).await? {
        WriteOutcome::Done(_) => Ok(()),
        WriteOutcome::Conflicts(_) => {
            Err(RequestError::Unavailable("the project's budget has just changed; try again".to_owned()))
        }
    }
}

fn view(call: &ProjectCall<'_>, budget: DatabaseBudget) -> ProjectBudget {
    let namespaces = namespaces_of(call.region, &call.project_id);
    ProjectBudget {
        project_id: call.project_id.clone(),
        bytes_max: budget.bytes_max,
        namespaces_max: budget.namespaces_max,
        watches_max: budget.watches_max,
        connections_max: budget.connections_max,
        units_per_second: budget.units_per_second,
        bytes_reserved: namespaces.iter().map(|namespace| namespace.bytes_max).sum(),
        bytes: namespaces.iter().map(|namespace| namespace.bytes).sum(),
        namespaces: u32::try_from(namespaces.len()).unwrap_or(u32::MAX),
    }
}

fn check_limits(budget: &ProjectBudget) -> Result<(), RequestError> {
    if budget.connections_max == 0 {
        return Err(RequestError::invalid("connections_max", "0", "at least 1"));
    }
    if budget.units_per_second < UNITS_PER_SECOND_MIN {
        let accepted = format!("at least {UNITS_PER_SECOND_MIN}");
        return Err(RequestError::invalid("units_per_second", budget.units_per_second.to_string(), accepted));
    }
    if (1..budget.bytes_reserved).contains(&budget.bytes_max) {
        return Err(RequestError::FailedPrecondition(format!(
            "the project's namespaces reserve {} bytes; resize or delete some first, or withdraw the budget with 0",
            budget.bytes_reserved
        )));
    }
    Ok(())
}

fn check_empty(call: &ProjectCall<'_>) -> Result<(), RequestError> {
    let namespaces = namespaces_of(call.region, &call.project_id);
    if namespaces.is_empty() {
        return Ok(());
    }
    let names = namespaces.iter().filter_map(|namespace| split_project_namespace(&namespace.name));
    let names: Vec<_> = names.map(|(_, name)| name).take(NAMES_MAX).collect();
    Err(RequestError::FailedPrecondition(format!(
        "the project still has database namespaces: {}; delete them first",
        names.join(", ")
    )))
}
