//! The control API: thin gRPC handlers over [`crate::editor`]. A handler authorizes, validates and commits a
//! request, and responds once this process's data plane serves the change.
//!
//! The handlers hold no business logic, and read only zone conditions and warnings from the data plane.

mod changes;
mod declarations;
mod dnssec;
mod dnssec_keys;
mod host_names;
mod imports;
mod interruptions;
mod lookups;
mod lost_names;
mod owned_names;
mod owners;
mod projects;
mod record_sets;
mod settings;
mod status;
mod subzones;
mod tsig_keys;
mod wire;
mod zones;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use flashdns_core::{Name, Zone};
use metadata_store::Version;
use photon_projects::Projects;
use photon_records::declarations::dry_run;
use photon_runtime::{
    Action, Principal, authorize_zone,
    feature_level::{APPLICATIONS, FeatureGate, OWNERS, PROJECT_ISOLATION},
    principal,
};
use tokio::sync::{Notify, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Response, Status};

pub(crate) use self::{record_sets::RecordSetsApi, zones::ZonesApi};
use crate::{
    clock,
    delegation::Delegations,
    dnssec::parent::Parents,
    editor::{Editor, ZoneName},
    plan::Author,
    primary::{Primary, lag::LagMonitor, notify::Notifier},
    project_locks::ProjectLocks,
    responder::Responder,
    secrets::Secrets,
    served_zones::Directory,
    serving_status::ServingStatus,
    text,
};

/// How long a handler waits for its change to be served. It then responds anyway, and the zone's condition
/// gives the reason.
const SERVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of concurrent imports; each may need ten times its file size in memory. Operators share one
/// pool of this size, and all project members another.
const IMPORTS_MAX: usize = 2;

const COMMENT_BYTES_MAX: usize = 1024;

type Reply<T> = Result<Response<T>, Status>;

/// The permits of a running import.
type ImportPermit = Arc<(Option<OwnedMutexGuard<()>>, OwnedSemaphorePermit)>;

/// The state shared by all RPC handlers.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) editor: Editor,
    pub(crate) serving_status: ServingStatus,
    responder: Responder,
    directory: Directory,
    secrets: Secrets,
    pub(crate) notifier: Notifier,
    pub(crate) lag_monitor: LagMonitor,
    /// Wakes the sweeper after an operation leaves unreferenced rows.
    pub(crate) sweep: Arc<Notify>,
    imports: Arc<Semaphore>,
    member_imports: Arc<Semaphore>,
    import_locks: ProjectLocks,
    name_counts: owned_names::NameCounts,
    projects: Projects,
    pub(crate) parents: Parents,
    pub(crate) delegations: Delegations,
    /// Opens for zones of projects.
    gate: FeatureGate,
    /// Opens for maintained delegations, imported keys and what else earlier nodes would serve differently.
    pub(crate) applications_gate: FeatureGate,
    /// Opens for refusing changes of owned records, and for names that members give to their resources.
    owners_gate: FeatureGate,
}

impl Api {
    /// `gate` creates the gate of a feature level.
    pub(crate) fn new(
        primary: Primary,
        projects: Projects,
        parental_agents: &[SocketAddr],
        gate: impl Fn(u32) -> FeatureGate,
    ) -> Api {
        let Primary { editor, status: serving_status, responder, directory, secrets, .. } = primary;
        let imports = Arc::new(Semaphore::new(IMPORTS_MAX));
        let parents = Parents {
            responder: responder.clone(),
            directory: directory.clone(),
            projects: projects.clone(),
            agents: parental_agents.into(),
        };
        Api {
            editor,
            serving_status,
            responder,
            directory,
            secrets,
            notifier: Notifier::default(),
            lag_monitor: LagMonitor::default(),
            sweep: Arc::default(),
            imports,
            member_imports: Arc::new(Semaphore::new(IMPORTS_MAX)),
            import_locks: ProjectLocks::default(),
            name_counts: owned_names::NameCounts::default(),
            projects,
            parents,
            delegations: Delegations::default(),
            gate: gate(PROJECT_ISOLATION),
            applications_gate: gate(APPLICATIONS),
            owners_gate: gate(OWNERS),
        }
    }

    /// Authorizes a read. The returned API finds only the zones that the caller may see.
    fn reader<T>(&self, request: &Request<T>) -> Result<Api, Status> {
        self.admit(principal(request)?, Action::Read)
    }

    /// Like [`Self::reader`] for a change, with its author for the log.
    fn writer<T>(&self, request: &Request<T>, comment: &str) -> Result<(Api, Author), Status> {
        let caller = principal(request)?;
        Ok((self.admit(caller, Action::Write)?, author(caller, comment)?))
    }

    fn admit(&self, caller: &Principal, action: Action) -> Result<Api, Status> {
        authorize_zone(caller, action, caller.project())?;
        Ok(Api { editor: self.editor.for_member(caller.project()), ..self.clone() })
    }

    /// The zone that the data plane currently serves, without signatures.
    fn served_zone(&self, name: &ZoneName) -> Option<Arc<Zone>> {
        let name = Name::from_wire(&name.wire).ok()?;
        self.directory
            .get(&name)
            .and_then(|zone| zone.unsigned.clone())
            .or_else(|| self.responder.zone(&name))
    }

    /// Waits for an import slot. The call's deadline bounds the wait.
    async fn acquire_import_permit(&self) -> Result<ImportPermit, Status> {
        let project = self.editor.member_project();
        let project_guard = self.import_locks.lock(project).await;
        let workers = if project.is_some() { &self.member_imports } else { &self.imports };
        let permit = Arc::clone(workers).acquire_owned().await;
        let permit = permit.map_err(|_closed| Status::unavailable("the server is shutting down"))?;
        Ok(Arc::new((project_guard, permit)))
    }

    async fn settle_delegations(&self) {
        if !dry_run::is_active() {
            self.delegations.settle(&self.directory).await;
        }
    }

    async fn wait_served(&self, zone: &ZoneName, version: Version) {
        self.wait_served_with_timeout(zone, version, SERVE_TIMEOUT).await;
    }

    async fn wait_served_with_timeout(&self, zone: &ZoneName, version: Version, timeout: Duration) {
        if !dry_run::is_active() && !self.serving_status.wait_for(zone, version, timeout).await {
            tracing::warn!(version = version.0, "change is committed but not served yet");
        }
    }
}

/// Authorizes a change that members may not make, even in their own zones.
fn authorize_operator<T>(request: &Request<T>, comment: &str, action: &str) -> Result<Author, Status> {
    let caller = principal(request)?;
    authorize_zone(caller, Action::Write, None).map_err(|denied| match caller.project() {
        Some(_) => Status::permission_denied(format!("only operators may {action}")),
        None => denied.into(),
    })?;
    author(caller, comment)
}

fn author(caller: &Principal, comment: &str) -> Result<Author, Status> {
    let actor = match caller {
        Principal::Operator { name, .. } | Principal::Member { name, .. } => name.clone(),
        Principal::Service { .. } => caller.to_string(),
    };
    if comment.len() > COMMENT_BYTES_MAX {
        let found = comment.len();
        return Err(status::invalid("comment", format!("{found} bytes"), "at most 1,024 bytes"));
    }
    Ok(Author { actor, comment: comment.to_owned(), at_unix_ms: clock::unix_ms() })
}

fn zone_name(name: &str) -> Result<ZoneName, Status> {
    text::zone_name(name).map_err(|error| status::bad_text("zone", &error))
}

/// Caps the requested page size at `max`. 0 selects the default.
fn page_size(requested: u32, default: usize, max: usize) -> usize {
    match usize::try_from(requested) {
        Ok(0) => default,
        Ok(requested) => requested.min(max),
        Err(_) => max,
    }
}

#[cfg(test)]
mod tests;
