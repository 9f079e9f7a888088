//! The control API: thin gRPC shells over [`crate::editor`]. A request is authorized, validated, carried out,
//! and answered when the data plane of this process serves it.
//!
//! Nothing is decided here, and nothing is read from the data plane but its conditions and what is odd in its zones.

mod changes;
mod dnssec;
mod imports;
mod owned_names;
mod record_sets;
mod settings;
mod status;
mod tsig_keys;
mod wire;
mod zones;

use std::{sync::Arc, time::Duration};

use flashdns_core::{Name, Zone};
use metadata_store::Version;
use photon_projects::tenancy::{Caller, Dns};
use photon_runtime::Action;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tonic::{Request, Status};

pub(crate) use self::{record_sets::RecordSetsApi, zones::ZonesApi};
use crate::{
    clock,
    directory::Directory,
    editor::{Editor, ZoneName},
    plan::Author,
    primary::{Primary, notify::Notifier},
    responder::Responder,
    secrets::Secrets,
    serving_status::ServingStatus,
    text,
};

/// How long a change waits to be served before it answers all the same; the zone's condition then tells why.
const SERVED_WITHIN: Duration = Duration::from_secs(1);

/// Zone files that are read and written at a time; each may take ten times its size in memory.
const IMPORTS_MAX: usize = 2;

/// Bytes of a comment.
const COMMENT_BYTES_MAX: usize = 1024;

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
}

impl Api {
    pub(crate) fn new(primary: Primary, notifier: Notifier) -> Api {
        let Primary { editor, status: served, responder, directory, secrets, .. } = primary;
        let imports = Arc::new(Semaphore::new(IMPORTS_MAX));
        Api { editor, served, responder, directory, secrets, notifier, sweep: Arc::default(), imports }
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
    async fn import_turn(&self) -> Result<SemaphorePermit<'_>, Status> {
        self.imports.acquire().await.map_err(|_closed| Status::unavailable("the server is shutting down"))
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

/// Lets the caller read, or tells why not.
fn reader<T>(request: &Request<T>) -> Result<(), Status> {
    allow(request, Action::Read).map(|_principal| ())
}

/// Lets the caller write, and says who it is for the log.
fn writer<T>(request: &Request<T>, comment: &str) -> Result<Author, Status> {
    let actor = allow(request, Action::Write)?.author().name;
    if comment.len() > COMMENT_BYTES_MAX {
        let found = comment.len();
        return Err(status::invalid("comment", format!("{found} bytes"), "at most 1,024 bytes"));
    }
    Ok(Author { actor, comment: comment.to_owned(), at_unix_ms: clock::unix_ms() })
}

fn allow<T>(request: &Request<T>, action: Action) -> Result<Caller<Dns>, Status> {
    Caller::admit(request, action)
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
