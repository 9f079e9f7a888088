//! Moves each service's records from the backend that they were backed up from to the store that the service
//! uses now.
//!
//! All records pass through the scratch FlareDB, so the rest of a restore deals with one backend.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use flaredb_proto::v1::{BeginImportRequest, EndImportRequest, ImportRequest, LeaveRequest, r#move::State};
use metadata_store::{
    Namespace, SERVICES,
    maintenance::{EmbeddedAdmin, GateState, RestoreTarget},
};
use photon_up::admin::{Admin, Workspace};
use serde::{Deserialize, Serialize};

use super::{Source, namespaces};
use crate::backup::{
    archive::Archive,
    dump,
    namespaces::Namespaces,
    stores::{Store, StoreMap, Stores, connect_chainfire},
};

const PREPARED_SNAPSHOT: &str = "prepared";
const REDUCED_SNAPSHOT: &str = "reduced";

/// The current stores, and the migration state that directs services to them. A restore preserves both.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Destinations {
    pub(super) stores: StoreMap,
    /// Services that were migrated to FlareDB.
    migrated: BTreeSet<String>,
    /// Services that were rolled back, with the endpoints that their FlareDB namespace redirects to.
    redirects: BTreeMap<String, Vec<String>>,
}

impl Destinations {
    /// Reads the current destinations. Fails during a migration, because the migrator would copy a partial
    /// restore.
    pub(super) async fn read(live: &Stores<'_>) -> Result<Self> {
        let mut destinations = Self { stores: live.map.clone(), ..Self::default() };
        for service in SERVICES {
            let name = service.name;
            let gate = connect_chainfire(live.admin, service).await?.gate_state().await?;
            let migration = live.migration(service).await?;
            let state = migration.as_ref().map(|migration| migration.state());
            ensure!(
                state.is_none_or(|state| state != State::Arriving && gate != GateState::Migrating),
                "{name} is being migrated, and nothing was changed; first complete the migration or roll it \
                 back, see: photon migrate status"
            );
            if let Some(migration) = migration.filter(|_| state == Some(State::Gone)) {
                destinations.redirects.insert(name.to_owned(), migration.endpoints);
            } else if state == Some(State::Here) || gate != GateState::Open {
                destinations.migrated.insert(name.to_owned());
            }
        }
        Ok(destinations)
    }
}

/// A transfer in three steps: `stage`, `split`, then `commit`.
pub(super) struct Transfer<'a> {
    pub(super) workspace: &'a Workspace,
    pub(super) live: &'a Stores<'a>,
    pub(super) scratch: &'a Stores<'a>,
    pub(super) destinations: &'a Destinations,
}

/// The stores other than FlareDB that get new records.
pub(super) type Targets = Vec<(Namespace, Box<dyn RestoreTarget>)>;
/// The services that keep their current records, with the reason.
pub(super) type Skipped = BTreeMap<&'static str, &'static str>;

/// Fills the source's scratch database with only some of the unpacked namespaces, none of them a service's.
pub(super) fn load_part(source: &Source<'_>, namespaces: &Namespaces) -> Result<()> {
    let file = source.workspace.path(REDUCED_SNAPSHOT);
    namespaces.save(File::open(&source.archive.flaredb)?, &file)?;
    source.records.admin.replace_records(&file)?;
    Ok(fs::remove_file(file)?)
}

/// Loads the backup into the source's scratch database, only to be read there. `unpacked` are the namespaces that
/// it was opened with.
pub(super) async fn load(source: &Source<'_>, unpacked: &Namespaces) -> Result<()> {
    let Source { workspace, archive, records, .. } = *source;
    records.admin.snapshot("flaredb", "restore", &archive.flaredb)?;
    let mut snapshot = None;
    for service in SERVICES.into_iter().filter(|service| unpacked.includes(service.name)) {
        let mut file = archive.dump(service);
        match archive.store_of(service, records).await? {
            Store::Flaredb => continue,
            Store::Chainfire => {
                file = workspace.path("chainfire.records");
                dump_chainfire(workspace, archive, &mut snapshot, service, &file).await?;
            }
            Store::Embedded(_) | Store::External => {}
        }
        records.delete_namespace(service).await?;
        if file.exists() {
            dump::load(&file, &*records.open(service.prefix).await?).await?;
        }
    }
    Ok(())
}

/// Dumps a service's records from the backup's ChainFire, which is started in `snapshot` on first use.
async fn dump_chainfire(
    workspace: &Workspace,
    archive: &Archive,
    snapshot: &mut Option<Admin>,
    service: Namespace,
    file: &Path,
) -> Result<()> {
    let admin = match snapshot {
        Some(admin) => admin,
        empty => empty.insert(workspace.scratch_chainfire(&archive.chainfire)?),
    };
    dump::save(&connect_chainfire(admin, service).await?.store(), service, file).await
}

impl Transfer<'_> {
    /// Loads the whole backup into the scratch database.
    pub(super) async fn stage(&self, archive: &Archive) -> Result<Skipped> {
        self.scratch.admin.snapshot("flaredb", "restore", &archive.flaredb)?;
        let mut skipped = Skipped::new();
        let mut snapshot = None;
        for service in SERVICES {
            let origin = archive.store_of(service, self.scratch).await?;
            let is_migrated = self.destinations.migrated.contains(service.name);
            let mut file = self.dump_file(service);
            if let Some(reason) = self.skip_reason(archive, service, &origin)? {
                skipped.insert(service.name, reason);
                dump::save(&*self.live.open(service.prefix).await?, service, &file).await?;
            } else if origin.needs_dump() {
                file = archive.dump(service);
            } else if origin == Store::Chainfire {
                dump_chainfire(self.workspace, archive, &mut snapshot, service, &file).await?;
            } else if is_migrated && self.scratch.migration(service).await?.is_none() {
                dump::save(&*self.scratch.open(service.prefix).await?, service, &file).await?;
            } else {
                continue;
            }
            self.scratch.delete_namespace(service).await?;
            if is_migrated {
                self.create_migrated_namespace(service).await?;
            }
            dump::load(&file, &*self.scratch.open(service.prefix).await?).await?;
        }
        Ok(skipped)
    }

    /// Splits the scratch database into a FlareDB snapshot and dumps, and connects to the dumps' stores.
    pub(super) async fn split(&self, skipped: &Skipped) -> Result<Targets> {
        let mut targets = Targets::new();
        for service in SERVICES {
            match self.live.store_for(service) {
                Store::Flaredb => continue,
                _ if skipped.contains_key(service.name) => {}
                Store::Chainfire => {
                    targets.push((service, Box::new(connect_chainfire(self.live.admin, service).await?)))
                }
                Store::Embedded(dir) => {
                    let store = Box::pin(EmbeddedAdmin::connect(dir, service)).await?;
                    targets.push((service, Box::new(store)));
                }
                Store::External => {}
            }
            dump::save(&*self.scratch.open(service.prefix).await?, service, &self.dump_file(service)).await?;
            self.scratch.delete_namespace(service).await?;
            if let Some(endpoints) = self.destinations.redirects.get(service.name).cloned() {
                self.scratch.open(service.prefix).await?;
                let request = LeaveRequest { namespace: service.name.to_owned(), epoch: 0, endpoints };
                self.scratch.flaredb.moves().leave(request).await?;
            }
        }
        namespaces::exclude(self.scratch).await?;
        self.scratch.admin.snapshot("flaredb", "save", &self.workspace.path(PREPARED_SNAPSHOT))?;
        Ok(targets)
    }

    /// Replaces the live records. No store serves restored records while another still serves the old ones.
    pub(super) async fn commit(&self, targets: Targets) -> Result<()> {
        for (service, target) in &targets {
            // Together with a redirect, the fence would look like an interrupted rollback.
            self.live.delete_namespace(*service).await?;
            target.fence().await?;
        }
        for (service, target) in &targets {
            let result = dump::apply(&self.dump_file(*service), target.as_ref()).await;
            result.with_context(|| format!("the records of {} were not written", service.name))?;
        }
        self.live.admin.delete_namespaces(namespaces::is_system)?;
        for (_, target) in targets {
            target.release().await?;
        }
        self.live.admin.snapshot("flaredb", "restore", &self.workspace.path(PREPARED_SNAPSHOT))
    }

    fn skip_reason(
        &self,
        archive: &Archive,
        service: Namespace,
        origin: &Store,
    ) -> Result<Option<&'static str>> {
        let destination = self.live.store_for(service);
        if origin.needs_dump() && !archive.dump(service).exists() {
            ensure!(
                *destination != Store::Flaredb,
                "it has no records of {}: the release that wrote it saved only the cloud's own databases",
                service.name
            );
            return Ok(Some("the backup does not have its records"));
        }
        Ok((*destination == Store::External).then_some("its records are in an external cluster"))
    }

    /// Creates an empty namespace that matches the gate that a completed migration left in ChainFire.
    async fn create_migrated_namespace(&self, service: Namespace) -> Result<()> {
        let moves = self.scratch.flaredb.moves();
        let namespace = service.name.to_owned();
        let begin = BeginImportRequest {
            namespace: namespace.clone(),
            key_prefix: service.prefix.into(),
            endpoints: self.live.admin.layout.member_urls(),
            ..BeginImportRequest::default()
        };
        moves.begin_import(begin).await?;
        moves
            .import(ImportRequest { namespace: namespace.clone(), copied: true, ..ImportRequest::default() })
            .await?;
        moves.end_import(EndImportRequest { namespace, ..EndImportRequest::default() }).await?;
        Ok(())
    }

    fn dump_file(&self, service: Namespace) -> PathBuf {
        self.workspace.path(&format!("restored-{}", dump::file_name(service)))
    }
}
