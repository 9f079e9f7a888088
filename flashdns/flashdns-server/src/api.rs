//! The control API: thin gRPC shells over [`crate::editor`]. A request is authorized, validated, carried out,
//! and answered when the data plane of this process serves it.
//!
//! Nothing is decided here, and nothing is read from the data plane but its conditions and what is odd in its zones.

mod changes;
mod dnssec;
mod host_names;
mod imports;
mod owned_names;
mod projects;
mod record_sets;
mod settings;
mod status;
mod tsig_keys;
mod wire;
mod zones;

use std::{sync::Arc, time::Duration};

use flashdns_core::{Name, Zone};
use metadata_store::Version;
use photon_projects::Projects;
use photon_runtime::{Action, Principal, authorize_zone, feature_level::FeatureGate, principal};
use tokio::sync::{Notify, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Response, Status};

pub(crate) use self::{record_sets::RecordSetsApi, zones::ZonesApi};
use crate::{
    clock,
    directory::Directory,
    editor::{Editor, ZoneName},
    plan::Author,
    primary::{Primary, notify::Notifier},
    project_locks::ProjectLocks,
    responder::Responder,
    secrets::Secrets,
    serving_status::ServingStatus,
    text,
};

/// How long a change waits to be served before it answers all the same; the zone's condition then tells why.
const SERVED_WITHIN: Duration = Duration::from_secs(1);

/// Zone files that are read and written at a time; each may take ten times its size in memory.
/// Operators have this many, and all members together as many again.
const IMPORTS_MAX: usize = 2;

/// Bytes of a comment.
const COMMENT_BYTES_MAX: usize = 1024;

type Reply<T> = Result<Response<T>, Status>;

/// The permits of a running import.
type ImportTurn = Arc<(Option<OwnedMutexGuard<()>>, OwnedSemaphorePermit)>;

/// What every RPC works with.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) editor: Editor,
    pub(crate) served: ServingStatus,
    responder: Responder,
    directory: Directory,
    secrets: Secrets,
    pub(crate) notifier: Notifier,
    /// Wakes the sweeper after something was left behind.
    pub(crate) sweep: Arc<Notify>,
    imports: Arc<Semaphore>,
    member_imports: Arc<Semaphore>,
    import_locks: ProjectLocks,
    projects: Projects,
    gate: FeatureGate,
}

impl Api {
    pub(crate) fn new(primary: Primary, notifier: Notifier, projects: Projects, gate: FeatureGate) -> Api {
        let Primary { editor, status: served, responder, directory, secrets, .. } = primary;
        let imports = Arc::new(Semaphore::new(IMPORTS_MAX));
        Api {
            editor,
            served,
            responder,
            directory,
            secrets,
            notifier,
            sweep: Arc::default(),
            imports,
            member_imports: Arc::new(Semaphore::new(IMPORTS_MAX)),
            import_locks: ProjectLocks::default(),
            projects,
            gate,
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

    /// The zone as the data plane has it, without signatures.
    fn served_zone(&self, name: &ZoneName) -> Option<Arc<Zone>> {
        let name = Name::from_wire(&name.wire).ok()?;
        self.directory
            .get(&name)
            .and_then(|zone| zone.unsigned.clone())
            .or_else(|| self.responder.zone(&name))
    }

    /// Waits until this import may begin; the call's deadline bounds it.
    async fn import_turn(&self) -> Result<ImportTurn, Status> {
        let project = self.editor.member_project();
        let project_turn = self.import_locks.lock(project).await;
        let workers = if project.is_some() { &self.member_imports } else { &self.imports };
        let permit = Arc::clone(workers).acquire_owned().await;
        let permit = permit.map_err(|_closed| Status::unavailable("the server is shutting down"))?;
        Ok(Arc::new((project_turn, permit)))
    }

    async fn wait_served(&self, zone: &ZoneName, version: Version) {
        self.wait_served_within(zone, version, SERVED_WITHIN).await;
    }

    async fn wait_served_within(&self, zone: &ZoneName, version: Version, limit: Duration) {
        if !self.served.wait_for(zone, version, limit).await {
            tracing::warn!(version = version.0, "change is committed but not served yet");
        }
    }
}

/// Authorizes a change that members may not make, even in their own zones.
fn operator<T>(request: &Request<T>, comment: &str, action: &str) -> Result<Author, Status> {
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

/// The asked page size within the bounds; 0 is the default.
fn page_size(asked: u32, default: usize, most: usize) -> usize {
    match usize::try_from(asked) {
        Ok(0) => default,
        Ok(asked) => asked.min(most),
        Err(_) => most,
    }
}

#[cfg(test)]
mod tests;
