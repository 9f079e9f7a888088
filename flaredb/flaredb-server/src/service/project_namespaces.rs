//! `ProjectNamespaces`: creates, lists, resizes and deletes the namespaces of projects.

use std::collections::BTreeMap;

use flaredb_engine::NamespaceInfo;
use flaredb_proto::{
    project_namespace, split_project_namespace,
    v1::{
        CasCommit, Compare, CreateProjectNamespaceRequest, DeclaredNamespace, DeleteNamespaceRequest,
        DeleteProjectNamespaceRequest, DeleteProjectNamespaceResponse, GetProjectNamespaceRequest,
        ListDeclaredNamespacesResponse, ListProjectNamespacesRequest, ListProjectNamespacesResponse,
        Namespace, NamespaceChange, NamespaceChangeResponse, NamespaceMode, ProjectNamespace,
        ReserveNamespace, ResizeProjectNamespaceRequest, Write, flare_request::Command,
        flare_response::Outcome, project_namespaces_server::ProjectNamespaces, quota_command::Change,
        refused::Reason, write::Op,
    },
    validate::{self, InvalidField},
};
use metadata_store::{Entity, StoreError};
use photon_projects::{DEFAULT_PROJECT, DatabaseBudget, NAMESPACE, layout::DATABASE_DECLARATIONS};
use photon_runtime::{Action, audit, errors::chain, hide};
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status};

use super::{
    Api, caller::Caller, clients::ClientKind, namespaces::outcome_error, project_budgets::read_budget,
};
use crate::{
    region::{Region, WriteOutcome},
    status::RequestError,
    tenants::{Turn, Work, read_shared_record},
};

const SIZE_BYTES_MIN: u64 = 64 << 10;
/// A record takes space besides its key and value, so a size also limits their number.
const BYTES_PER_RECORD_MIN: u64 = 64;
/// No project has a longer name.
const QUOTED_CHARS_MAX: usize = 64;
const FILE_BYTES_MAX: usize = 255;

/// The project files that created a project's namespaces. An entry counts only while its namespace exists.
#[derive(Default, Serialize, Deserialize)]
struct Origins {
    /// By the namespace's full name.
    files: BTreeMap<String, String>,
}

impl Entity for Origins {
    const KIND: &'static str = "NamespaceOrigins";
    const SCHEMA: u32 = 1;
}

#[derive(Clone, Copy)]
enum Reservation<'a> {
    /// `file` is empty unless a project file creates the namespace.
    Create {
        file: &'a str,
    },
    Resize,
}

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
        let namespace = call.reserve(name, *bytes_max, Reservation::Create { file: "" }).await?;
        Ok(Response::new(self.project_view(namespace)))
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
        Ok(Response::new(self.project_view(call.reserve(name, *bytes_max, Reservation::Resize).await?)))
    }

    async fn delete_project_namespace(
        &self,
        request: Request<DeleteProjectNamespaceRequest>,
    ) -> Result<Response<DeleteProjectNamespaceResponse>, Status> {
        let DeleteProjectNamespaceRequest { project, name } = request.get_ref();
        let call = self.begin_project_call(&request, Action::Write, project).await?;
        call.delete(name).await?;
        Ok(Response::new(DeleteProjectNamespaceResponse {}))
    }

    async fn list_declared_namespaces(
        &self,
        request: Request<ListProjectNamespacesRequest>,
    ) -> Result<Response<ListDeclaredNamespacesResponse>, Status> {
        let call = self.begin_project_call(&request, Action::Read, &request.get_ref().project).await?;
        // In this order, the origin is never that of an earlier namespace with the same name.
        let mut existing = namespaces_of(call.region, &call.project_id);
        let mut origins = call.read_origins().await?.unwrap_or_default();
        existing.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        let describe = |info: NamespaceInfo| DeclaredNamespace {
            name: split_project_namespace(&info.name).unwrap_or_default().1.to_owned(),
            id: info.id.0.into(),
            bytes_max: info.bytes_max,
            file: origins.files.remove(&info.name).unwrap_or_default(),
        };
        let namespaces = existing.into_iter().map(describe).collect();
        Ok(Response::new(ListDeclaredNamespacesResponse { namespaces }))
    }

    async fn check_declared_namespace(
        &self,
        request: Request<NamespaceChange>,
    ) -> Result<Response<NamespaceChangeResponse>, Status> {
        let change = request.get_ref();
        let call = self.begin_project_call(&request, Action::Write, &change.project).await?;
        if call.validate_change(change)?.is_some() {
            call.budget_for(change.bytes_max).await?;
        }
        Ok(Response::new(NamespaceChangeResponse {}))
    }

    async fn change_declared_namespace(
        &self,
        request: Request<NamespaceChange>,
    ) -> Result<Response<NamespaceChangeResponse>, Status> {
        let change = request.get_ref();
        let call = self.begin_project_call(&request, Action::Write, &change.project).await?;
        let is_takeover = change.bytes_max == change.expected_bytes_max && !change.file.is_empty();
        match call.validate_change(change)? {
            Some(Reservation::Resize) if is_takeover => Box::pin(call.take_over(change)).await?,
            Some(reservation) => drop(call.reserve(&change.name, change.bytes_max, reservation).await?),
            None => call.delete(&change.name).await?,
        }
        Ok(Response::new(NamespaceChangeResponse {}))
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

    fn ensure_absent(&self, full_name: &str) -> Result<(), RequestError> {
        match self.region.state.namespace(full_name) {
            Some(_) => Err(RequestError::NamespaceExists(full_name.to_owned())),
            None => Ok(()),
        }
    }

    /// Checks the names and the precondition. Returns `None` for a deletion.
    fn validate_change<'c>(&self, change: &'c NamespaceChange) -> Result<Option<Reservation<'c>>, Status> {
        let name = self.full_name(&change.name)?;
        if change.file.len() > FILE_BYTES_MAX {
            let found = format!("{} bytes", change.file.len());
            return Err(
                RequestError::invalid("file", found, format!("at most {FILE_BYTES_MAX} bytes")).into()
            );
        }
        if change.expected_id == 0 {
            self.ensure_absent(&name)?;
            return Ok(Some(Reservation::Create { file: &change.file }));
        }
        let current = self.region.local_namespace(&name)?;
        if u64::from(current.id.0) != change.expected_id || current.bytes_max != change.expected_bytes_max {
            return Err(Status::aborted(format!("namespace {} was replaced or resized", change.name)));
        }
        Ok((change.bytes_max > 0).then_some(Reservation::Resize))
    }

    async fn delete(&self, name: &str) -> Result<(), RequestError> {
        // A deletion may use the disk's reserve, so one that frees nothing must not reach the log.
        let name = self.region.local_namespace(&self.full_name(name)?)?.name;
        let route = self.client.route(self.region).await?;
        let command = Command::DeleteNamespace(DeleteNamespaceRequest { name: name.clone() });
        match self.region.propose_via(route, command).await? {
            Outcome::Done(_) => Ok(()),
            outcome => Err(outcome_error(&name, outcome)),
        }
    }

    /// Checks a namespace's size, and returns the project's budget with its version.
    async fn budget_for(&self, bytes_max: u64) -> Result<(DatabaseBudget, u64), RequestError> {
        let size_max = self.region.budget.namespace_bytes_max;
        if !(SIZE_BYTES_MIN..=size_max).contains(&bytes_max) {
            let accepted = format!("{SIZE_BYTES_MIN} to {size_max} bytes");
            return Err(RequestError::invalid("bytes_max", bytes_max.to_string(), accepted));
        }
        let (budget, budget_version) = read_budget(self.region, &self.project_id).await?;
        if !budget.is_granted() {
            return Err(RequestError::no_budget());
        }
        Ok((budget, budget_version))
    }

    fn origins_key(&self) -> String {
        format!("{DATABASE_DECLARATIONS}{}", self.project_id)
    }

    async fn read_origins(&self) -> Result<Option<Origins>, RequestError> {
        let record = read_shared_record(self.region, &self.origins_key()).await?;
        record.map(|record| record.decode().map_err(storage_error)).transpose()
    }

    /// Records the origin of a namespace that is about to be created, and returns the budget's new version.
    ///
    /// No command writes both a record and a namespace. But a creation is conditional on the budget's version, so
    /// it succeeds only while its own origin is the recorded one.
    async fn record_origin(&self, name: &str, file: &str, budget_version: u64) -> Result<u64, RequestError> {
        let origins = self.read_origins().await?;
        if origins.is_none() && file.is_empty() {
            return Ok(budget_version);
        }
        let mut origins = origins.unwrap_or_default();
        // The first write fences the creations in flight, so no namespace appears before the second.
        let budget_version = self.write_origins(&origins, budget_version).await?;
        self.region.read_index().await?;
        self.ensure_absent(name)?;
        origins.files.retain(|name, _| self.region.state.namespace(name).is_some());
        origins.files.insert(name.to_owned(), file.to_owned());
        self.write_origins(&origins, budget_version).await
    }

    /// Gives an existing namespace to another file.
    async fn take_over(&self, change: &NamespaceChange) -> Result<(), RequestError> {
        let (_, budget_version) = self.budget_for(change.bytes_max).await?;
        let mut origins = self.read_origins().await?.unwrap_or_default();
        origins.files.insert(self.full_name(&change.name)?, change.file.clone());
        self.write_origins(&origins, budget_version).await.map(drop)
    }

    /// Also rewrites the budget, which must be at `budget_version`.
    async fn write_origins(&self, origins: &Origins, budget_version: u64) -> Result<u64, RequestError> {
        let conflict = || {
            RequestError::Unavailable(
                "the project's namespaces or budget have just changed; try again".to_owned(),
            )
        };
        let budget = read_shared_record(self.region, &DatabaseBudget::key(&self.project_id)).await?;
        let budget = budget.ok_or_else(conflict)?;
        let value = metadata_store::encode(origins).map_err(storage_error)?;
        let commit = CasCommit {
            compares: vec![Compare {
                key: budget.key.clone().into(),
                version: budget_version,
                ..Compare::default()
            }],
            writes: vec![
                Write { key: budget.key.into(), op: Some(Op::Put(budget.value)) },
                Write { key: self.origins_key().into(), op: Some(Op::Put(value)) },
            ],
            ..CasCommit::default()
        };
        let command = |namespace_id| Command::CasCommit(CasCommit { namespace_id, ..commit.clone() });
        let route = self.client.route(self.region).await?;
        match self.region.write(route, NAMESPACE.name, NamespaceMode::Strong, command).await? {
            WriteOutcome::Done(version) => Ok(version),
            WriteOutcome::Conflicts(_) => Err(conflict()),
        }
    }

    async fn reserve(
        &self,
        name: &str,
        bytes_max: u64,
        reservation: Reservation<'_>,
    ) -> Result<Namespace, RequestError> {
        let name = self.full_name(name)?;
        let (budget, mut budget_version) = self.budget_for(bytes_max).await?;
        if let Reservation::Create { file } = reservation {
            budget_version = Box::pin(self.record_origin(&name, file, budget_version)).await?;
        }
        let change = Change::Reserve(ReserveNamespace {
            name: name.clone(),
            create: matches!(reservation, Reservation::Create { .. }),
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

fn storage_error(error: StoreError) -> RequestError {
    RequestError::Storage(error.into())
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
