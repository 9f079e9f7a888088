//! The `ProjectZones` service.

use flashdns_proto::v1::{self, project_zones_server::ProjectZones};
use metadata_store::{StoreError, Version};
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::advice::not_found;
use tonic::{Request, Response, Status};

use super::{Api, Reply, authorize_operator, status, zone_name};
use crate::{
    editor::{ATTEMPTS_MAX, EditError, Scope, Stored, ZoneName, back_off, new_commit},
    metadata::{keys, projects::Account},
    plan::{self, Author},
};

/// The account record lists a project's zones, and must fit into one value.
const ZONES_LIMIT_MAX: u64 = 1_000;
const PROJECT_ID_BYTES_MAX: usize = 64;
/// Maximum number of zones named in an error message.
const LISTED_ZONES_MAX: usize = 5;

/// Validates a project ID that becomes part of a key.
pub(super) fn project_id(id: &str) -> Result<&str, Status> {
    if (1..=PROJECT_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Ok(id);
    }
    Err(status::invalid("project_id", status::quoted(id), "the ID of a project"))
}

impl Api {
    /// Resolves a project that is visible to the caller to its ID. An empty string means the caller's own
    /// project.
    pub(super) async fn resolve(&self, project: &str) -> Result<String, Status> {
        let member_project = self.editor.member_project();
        if project.is_empty() {
            return Ok(member_project.unwrap_or(DEFAULT_PROJECT).to_owned());
        }
        let record = self.projects.find(project).await.map_err(|error| status::store(&error))?;
        let id = record
            .map(|project| project.id)
            .filter(|id| member_project.is_none_or(|member_project| member_project == id));
        id.inspect(|id| photon_runtime::audit::current().set_project(id)).ok_or_else(|| {
            not_found(
                "project",
                format!("there is no project {}; see: photon project list", status::quoted(project)),
            )
        })
    }

    /// Rejects a project's first zone until all nodes are upgraded, because older nodes would neither count
    /// nor hide it.
    pub(super) async fn require_feature_level(&self, project: Option<&str>) -> Result<(), Status> {
        match project {
            Some(project) if !self.gate.is_open() && self.editor.account(project).await?.zones.is_empty() => {
                self.gate.require("a zone in a project").await
            }
            _ => Ok(()),
        }
    }

    /// Up to `count` of a project's zones whose names sort after `after`.
    pub(super) async fn project_zones(
        &self,
        project: &str,
        after: &str,
        count: usize,
    ) -> Result<Vec<(ZoneName, Stored)>, Status> {
        let editor = self.editor.scoped(Scope::Member(project.to_owned()));
        let mut zones = Vec::new();
        for name in editor.account(project).await?.zones.into_keys() {
            if name.as_str() > after && zones.len() < count {
                let name = zone_name(&name)?;
                let stored = editor.find(&name).await?;
                zones.extend(stored.map(|stored| (name, stored)));
            }
        }
        Ok(zones)
    }

    async fn quota(&self, project: &str) -> Reply<v1::Quota> {
        let account = self.editor.account(project).await?;
        let grants = self.editor.grants().await?;
        let project_grants = grants.iter().filter(|grant| grant.project == project);
        let usage = account.usage();
        Ok(Response::new(v1::Quota {
            zones: usage.zones,
            zones_max: account.limits.zones,
            record_sets: usage.record_sets,
            record_sets_max: account.limits.record_sets,
            bytes: usage.bytes,
            bytes_max: account.limits.bytes,
            domains: project_grants.map(|grant| grant.suffix.to_owned()).collect(),
        }))
    }

    /// Returns false if the account has changed since `version`.
    async fn replace_account(
        &self,
        project: &str,
        version: Version,
        account: &Account,
    ) -> Result<bool, EditError> {
        let mut commit = new_commit(Vec::new(), Vec::new());
        plan::replace(&mut commit, keys::account(project), version, account)?;
        match self.editor.commit(commit).await {
            Ok(_) => Ok(true),
            Err(StoreError::Conflict(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

fn contended() -> Status {
    Status::aborted("the project's zones keep changing; try again")
}

#[tonic::async_trait]
impl ProjectZones for Api {
    async fn create_project_zone(&self, request: Request<v1::CreateProjectZoneRequest>) -> Reply<v1::Zone> {
        let comment = request.get_ref().zone.as_ref().map_or("", |zone| &zone.comment);
        let (mut api, author) = self.writer(&request, comment)?;
        let request = request.into_inner();
        let project = api.resolve(&request.project).await?;
        api.require_feature_level(Some(&project)).await?;
        if api.editor.member_project().is_none() {
            api.editor = api.editor.scoped(Scope::OperatorIn(project));
        }
        api.create(request.zone.unwrap_or_default(), &author).await.map(Response::new)
    }

    async fn assign_zone(&self, request: Request<v1::AssignZoneRequest>) -> Reply<v1::Zone> {
        let author = authorize_operator(&request, "", "assign zones")?;
        let request = request.into_inner();
        let name = zone_name(&request.name)?;
        let (project, comment) = match request.project.as_str() {
            "" => (None, "returned to the operator".to_owned()),
            project => (Some(self.resolve(project).await?), format!("assigned to project {project}")),
        };
        self.require_feature_level(project.as_deref()).await?;
        let (_, before) = self.read_settings(&request.name).await?;
        let version = self.editor.assign(&name, project.as_deref(), &Author { comment, ..author }).await?;
        self.wait_served(&name, version).await;
        self.settle_delegations().await;
        let mut zone = self.describe_zone_with_notes(&name, self.editor.zone(&name).await?).await?;
        if before.dnssec.is_some() && before.owner.is_some_and(|owner| Some(owner.project) != project) {
            let note = "the former project may have copies of the DNSSEC keys; replace both with: photon dns \
                        dnssec rollover";
            zone.notes.push(note.to_owned());
        }
        Ok(Response::new(zone))
    }

    async fn get_quota(&self, request: Request<v1::GetQuotaRequest>) -> Reply<v1::Quota> {
        let api = self.reader(&request)?;
        api.quota(&api.resolve(&request.get_ref().project).await?).await
    }

    async fn set_quota(&self, request: Request<v1::SetQuotaRequest>) -> Reply<v1::Quota> {
        authorize_operator(&request, "", "set quotas")?;
        let request = request.into_inner();
        if let Some(zones) = request.zones_max.filter(|zones| *zones > ZONES_LIMIT_MAX) {
            return Err(status::invalid("zones_max", zones, "at most 1,000"));
        }
        let project = self.resolve(&request.project).await?;
        for attempt in 1..=ATTEMPTS_MAX {
            let (mut account, version) = self.editor.read::<Account>(&keys::account(&project)).await?;
            let limits = &mut account.limits;
            limits.zones = request.zones_max.unwrap_or(limits.zones);
            limits.record_sets = request.record_sets_max.unwrap_or(limits.record_sets);
            limits.bytes = request.bytes_max.unwrap_or(limits.bytes);
            if self.replace_account(&project, version, &account).await? {
                return self.quota(&project).await;
            }
            back_off(attempt).await;
        }
        Err(contended())
    }

    async fn close_project(
        &self,
        request: Request<v1::CloseProjectRequest>,
    ) -> Reply<v1::CloseProjectResponse> {
        authorize_operator(&request, "", "delete projects")?;
        let request = request.into_inner();
        let project = project_id(&request.project_id)?;
        if project == DEFAULT_PROJECT {
            return Err(status::invalid("project_id", project, "any other project"));
        }
        for attempt in 1..=ATTEMPTS_MAX {
            let (mut account, version) = self.editor.read::<Account>(&keys::account(project)).await?;
            let zones = self.project_zones(project, "", LISTED_ZONES_MAX).await?;
            if !zones.is_empty() {
                let names: Vec<String> = zones.into_iter().map(|(name, _)| name.text).collect();
                return Err(Status::failed_precondition(format!(
                    "the project still has DNS zones ({}); delete or unassign them, see: photon dns zone list --project {}",
                    names.join(", "),
                    self.projects.name(project),
                )));
            }
            account.is_closed = true;
            if request.dry_run || self.replace_account(project, version, &account).await? {
                return Ok(Response::new(v1::CloseProjectResponse {}));
            }
            back_off(attempt).await;
        }
        Err(contended())
    }
}
