//! `ProjectNamespaces`: creates, lists, resizes and deletes the namespaces of projects.

use flaredb_engine::NamespaceInfo;
use flaredb_proto::{
    project_namespace, split_project_namespace,
    v1::{
        CreateProjectNamespaceRequest, DeleteNamespaceRequest, DeleteProjectNamespaceRequest,
        DeleteProjectNamespaceResponse, GetProjectNamespaceRequest, ListProjectNamespacesRequest,
        ListProjectNamespacesResponse, Namespace, ProjectNamespace, ReserveNamespace,
        ResizeProjectNamespaceRequest, flare_request::Command, flare_response::Outcome,
        project_namespaces_server::ProjectNamespaces, quota_command::Change, refused::Reason,
    },
    validate::{self, InvalidField},
};
use photon_projects::{DEFAULT_PROJECT, DatabaseBudget, NAMESPACE};
use photon_runtime::{Action, audit, errors::chain, hide};
use tonic::{Request, Response, Status};

use super::{
    Api, caller::Caller, clients::ClientKind, namespaces::outcome_error, project_budgets::read_budget,
};
use crate::{
    region::Region,
    status::RequestError,
    tenants::{Turn, Work},
};

const SIZE_BYTES_MIN: u64 = 64 << 10;
/// A record takes space besides its key and value, so a size also limits their number.
const BYTES_PER_RECORD_MIN: u64 = 64;
/// No project has a longer name.
const QUOTED_CHARS_MAX: usize = 64;

/// An authorized and admitted call about one project.
pub(super) struct ProjectCall<'a> {
    pub(super) project_id: String,
    /// Has applied a read index.
    pub(super) region: &'a Region,
    pub(super) client: ClientKind,
    _turn: Turn,
}

#[tonic::async_trait]
impl ProjectNamespaces for Api {
    async fn create_project_namespace(
        &self,
        request: Request<CreateProjectNamespaceRequest>,
    ) -> Result<Response<ProjectNamespace>, Status> {
        let CreateProjectNamespaceRequest { project, name, bytes_max } = request.get_ref();
        let call = self.begin_project_call(&request, Action::Write, project).await?;
        Ok(Response::new(self.project_view(call.reserve(name, *bytes_max, true).await?)))
    }

    async fn list_project_namespaces(
        &self,
        request: Request<ListProjectNamespacesRequest>,
    ) -> Result<Response<ListProjectNamespacesResponse>, Status> {
        let project = &request.get_ref().project;
        let call = self.begin_project_call(&request, Action::Read, project).await?;
        let spans_projects = project.is_empty() && Caller::of(&request)?.project().is_none();
        let mut namespaces = call.region.state.namespaces();
        namespaces.retain(|info| info.project().is_some_and(|id| spans_projects || id == call.project_id));
        namespaces.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        let namespaces = namespaces.into_iter().map(|info| self.project_view(info.into())).collect();
        Ok(Response::new(ListProjectNamespacesResponse { namespaces }))
    }

    async fn get_project_namespace(
        &self,
        request: Request<GetProjectNamespaceRequest>,
    ) -> Result<Response<ProjectNamespace>, Status> {
        let GetProjectNamespaceRequest { project, name } = request.get_ref();
        let call = self.begin_project_call(&request, Action::Read, project).await?;
        let namespace = call.region.local_namespace(&call.full_name(name)?)?;
        Ok(Response::new(self.project_view(namespace.into())))
    }

    async fn resize_project_namespace(
        &self,
        request: Request<ResizeProjectNamespaceRequest>,
    ) -> Result<Response<ProjectNamespace>, Status> {
        let ResizeProjectNamespaceRequest { project, name, bytes_max } = request.get_ref();
        let call = self.begin_project_call(&request, Action::Write, project).await?;
        Ok(Response::new(self.project_view(call.reserve(name, *bytes_max, false).await?)))
    }

    async fn delete_project_namespace(
        &self,
        request: Request<DeleteProjectNamespaceRequest>,
    ) -> Result<Response<DeleteProjectNamespaceResponse>, Status> {
        let DeleteProjectNamespaceRequest { project, name } = request.get_ref();
        let call = self.begin_project_call(&request, Action::Write, project).await?;
        // A deletion may use the disk's reserve, so one that frees nothing must not reach the log.
        let name = call.region.local_namespace(&call.full_name(name)?)?.name;
        let route = call.client.route(call.region).await?;
        let command = Command::DeleteNamespace(DeleteNamespaceRequest { name: name.clone() });
        match call.region.propose_via(route, command).await? {
            Outcome::Done(_) => Ok(Response::new(DeleteProjectNamespaceResponse {})),
            outcome => Err(outcome_error(&name, outcome).into()),
        }
    }
}

impl Api {
    /// `project` is the request's field. A project that the caller may not see is reported as not found.
    pub(super) async fn begin_project_call<T: Sync>(
        &self,
        request: &Request<T>,
        action: Action,
        project: &str,
    ) -> Result<ProjectCall<'_>, Status> {
        let caller = Caller::of(request)?;
        let own_project = caller.project().unwrap_or(DEFAULT_PROJECT);
        caller.authorize_project(action, own_project)?;
        self.quarantine.check().map_err(RequestError::from)?;
        let work = if action == Action::Read { Work::inspection() } else { Work::namespace_change() };
        let turn = self.tenants.admit(caller.project(), || work).await?;
        let region = self.regions.first()?;
        region.read_index().await?;
        let project_id = match project.is_empty() {
            true => Some(own_project.to_owned()),
            false => self.find_project(region, project).await?,
        };
        let project_id = project_id
            .filter(|id| caller.authorize_project(action, id).is_ok())
            .ok_or_else(|| RequestError::NoProject(hide(project).chars().take(QUOTED_CHARS_MAX).collect()))?;
        audit::current().set_project(&project_id);
        Ok(ProjectCall { project_id, region, client: ClientKind::from_request(request), _turn: turn })
    }

    /// Also accepts the ID of a project that a restore has removed, while it has namespaces.
    async fn find_project(&self, region: &Region, id_or_name: &str) -> Result<Option<String>, RequestError> {
        match self.tenants.projects.find(id_or_name).await {
            Ok(Some(project)) => Ok(Some(project.id)),
            Ok(None) => Ok((!namespaces_of(region, id_or_name).is_empty()).then(|| id_or_name.to_owned())),
            Err(error) => Err(RequestError::Unavailable(chain(&error).to_string())),
        }
    }

    fn project_view(&self, namespace: Namespace) -> ProjectNamespace {
        let (project_id, name) = split_project_namespace(&namespace.name).unwrap_or_default();
        let project = self.tenants.projects.known(project_id);
        ProjectNamespace {
            name: name.to_owned(),
            project_id: project_id.to_owned(),
            project_name: project.map(|project| project.name).unwrap_or_default(),
            full_name: namespace.name,
            bytes: namespace.bytes,
            bytes_max: namespace.bytes_max,
            keys: namespace.keys,
            keys_max: namespace.keys_max,
            history_bytes: namespace.history_bytes,
            revision: namespace.revision,
            oldest_revision: namespace.oldest_revision,
        }
    }
}

impl ProjectCall<'_> {
    fn full_name(&self, name: &str) -> Result<String, RequestError> {
        validate::namespace(name).map_err(|invalid| InvalidField { field: "name", ..invalid })?;
        Ok(project_namespace(&self.project_id, name))
    }

    async fn reserve(&self, name: &str, bytes_max: u64, create: bool) -> Result<Namespace, RequestError> {
        let name = self.full_name(name)?;
        let size_max = self.region.budget.namespace_bytes_max;
        if !(SIZE_BYTES_MIN..=size_max).contains(&bytes_max) {
            let accepted = format!("{SIZE_BYTES_MIN} to {size_max} bytes");
            return Err(RequestError::invalid("bytes_max", bytes_max.to_string(), accepted));
        }
        let (budget, budget_version) = read_budget(self.region, &self.project_id).await?;
        if !budget.is_granted() {
            return Err(RequestError::no_budget());
        }
        let change = Change::Reserve(ReserveNamespace {
            name: name.clone(),
            create,
            keys_max: bytes_max / BYTES_PER_RECORD_MIN,
            bytes_max,
            project_bytes_max: budget.bytes_max,
            project_namespaces_max: budget.namespaces_max,
            budget_namespace: NAMESPACE.name.to_owned(),
            budget_key: DatabaseBudget::key(&self.project_id).into(),
            budget_version,
        });
        let route = self.client.route(self.region).await?;
        match self.region.change_quota(route, change).await? {
            Outcome::Namespace(namespace) => Ok(namespace),
            Outcome::Refused(refused) if refused.reason() == Reason::Fenced => {
                Err(RequestError::Unavailable(refused.message))
            }
            Outcome::Refused(refused) if refused.reason() == Reason::QuotaExceeded => {
                Err(budget_error(&budget, refused.message))
            }
            outcome => Err(outcome_error(&name, outcome)),
        }
    }
}

/// The state machine's message starts with the name of the limit, if it is one of the project's.
fn budget_error(budget: &DatabaseBudget, message: String) -> RequestError {
    let (quota, limit) = match message.split_once(':') {
        Some(("bytes", _)) => ("project_bytes", budget.bytes_max),
        Some(("namespaces", _)) => ("project_namespaces", budget.namespaces_max.into()),
        _ => return RequestError::FailedPrecondition(message),
    };
    RequestError::OverBudget { message, quota, limit }
}

/// Returns a project's namespaces in the local replica.
pub(super) fn namespaces_of(region: &Region, project_id: &str) -> Vec<NamespaceInfo> {
    let mut namespaces = region.state.namespaces();
    namespaces.retain(|namespace| namespace.project() == Some(project_id));
    namespaces
}
