//! The list of a cloud's backups, recorded as holds in the stores of LightningSTOR and PlasmaVMC.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use anyhow::Result;
use metadata_store::{FlareDbStore, MetadataStore};
use photon_records::{BackupHold, BackupHolds};
use photon_runtime::output::Row;
use photon_up::admin::Admin;
use serde::Serialize;

use super::{
    archive::Manifest,
    format_time,
    repository::Snapshot,
    scope::Scope,
    stores::{Store, Stores, describe, namespace_of},
};

/// Precedes the target's name in the location of a hold for a backup in a repository.
const TARGET_PREFIX: &str = "target:";
const SERVICE_PREFIXES: [&str; 2] =
    [lightningstor_records::layout::PREFIX, plasmavmc_records::layout::PREFIX];

/// A row of `photon backup list`.
#[derive(Debug, Serialize)]
pub(crate) struct BackupRow {
    pub(crate) name: String,
    pub(crate) created_unix_ms: u64,
    /// True if the state is [`State::Complete`].
    pub(crate) complete: bool,
    pub(crate) location: String,
    state: State,
    /// The scope, as text.
    contents: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    total_bytes: Option<u64>,
    /// The bytes that the backup added to its repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    added_bytes: Option<u64>,
}

/// The state of a backup, as far as a listing can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    /// It has all data in its scope. For an archive, the deleted data that it references is still retained.
    Complete,
    Incomplete,
    /// An archive whose file is gone.
    Missing,
    /// An archive that is known only by its file name.
    Present,
}

impl BackupRow {
    /// Returns the row of an archive.
    pub(super) fn new(name: String, created_unix_ms: u64, location: String, state: State) -> Self {
        let complete = state == State::Complete;
        let contents = Scope::metadata().to_string();
        Self {
            name,
            created_unix_ms,
            complete,
            location,
            state,
            contents,
            total_bytes: None,
            added_bytes: None,
        }
    }

    pub(super) fn from_snapshot(snapshot: &Snapshot, location: &str) -> Self {
        let label = &snapshot.label;
        let state = if label.complete { State::Complete } else { State::Incomplete };
        Self {
            contents: label.scope.clone(),
            total_bytes: Some(snapshot.total_bytes),
            added_bytes: Some(snapshot.added_bytes),
            ..Self::new(label.name.clone(), label.created_unix_ms, location.to_owned(), state)
        }
    }

    pub(super) fn set_state(&mut self, state: State) {
        self.state = state;
        self.complete = state == State::Complete;
    }
}

impl Row for BackupRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "CREATED", "STATE", "LOCATION", "CONTENTS", "ADDED"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            format_time(self.created_unix_ms),
            format!("{:?}", self.state).to_lowercase(),
            self.location.clone(),
            self.contents.clone(),
            self.added_bytes.map(|bytes| indicatif::HumanBytes(bytes).to_string()).unwrap_or_default(),
        ]
    }
}

/// Opens a service's store and moves misplaced holds into it. Earlier releases wrote holds to FlareDB
/// regardless of the backend, where they protected nothing and blocked migration.
async fn open_service_store(stores: &Stores<'_>, prefix: &str) -> Result<Arc<dyn MetadataStore>> {
    let service = namespace_of(prefix)?;
    let store = stores.open(prefix).await?;
    if *stores.store_for(service) == Store::Flaredb {
        return Ok(store);
    }
    let namespace = describe(&stores.flaredb, service).await?;
    if namespace.is_none_or(|namespace| namespace.r#move.is_some()) {
        return Ok(store);
    }
    let flaredb_store = FlareDbStore::over(stores.flaredb.clone(), service, false).await?;
    let misplaced = BackupHolds::new(&flaredb_store, prefix);
    let holds = BackupHolds::new(store.as_ref(), prefix);
    let (existing, _) = holds.list().await?;
    for hold in misplaced.list().await?.0 {
        if !existing.iter().any(|existing| existing.name == hold.name) {
            holds.create(&hold.name, &hold.location, hold.created_unix_ms).await?;
            holds.mark_incomplete(&hold.name).await?;
        }
        misplaced.remove(&hold.name).await?;
    }
    Ok(store)
}

/// The holds of both services.
#[derive(Debug)]
pub(crate) struct Holds([Arc<dyn MetadataStore>; 2]);

impl Holds {
    pub(crate) async fn open(admin: &Admin) -> Result<Self> {
        let stores = Box::pin(Stores::locate(admin)).await?;
        Box::pin(Self::from_stores(&stores)).await
    }

    pub(crate) async fn from_stores(stores: &Stores<'_>) -> Result<Self> {
        Ok(Self([
            open_service_store(stores, SERVICE_PREFIXES[0]).await?,
            open_service_store(stores, SERVICE_PREFIXES[1]).await?,
        ]))
    }

    fn per_service(&self) -> impl Iterator<Item = BackupHolds<'_>> {
        self.0.iter().zip(SERVICE_PREFIXES).map(|(store, prefix)| BackupHolds::new(store.as_ref(), prefix))
    }

    /// Lists the backups that have holds, oldest first.
    pub(crate) async fn list(&self) -> Result<Vec<BackupRow>> {
        let mut intact = BTreeMap::<_, usize>::new();
        for holds in self.per_service() {
            for BackupHold { name, location, created_unix_ms, is_incomplete, .. } in holds.list().await?.0 {
                *intact.entry((created_unix_ms, name, location)).or_default() += usize::from(!is_incomplete);
            }
        }
        let row = |((created_unix_ms, name, location), intact)| {
            let state = if intact == SERVICE_PREFIXES.len() { State::Complete } else { State::Incomplete };
            BackupRow::new(name, created_unix_ms, location, state)
        };
        Ok(intact.into_iter().map(row).collect())
    }

    pub(super) async fn archives(&self) -> Result<Vec<BackupRow>> {
        let mut backups = self.list().await?;
        backups.retain(|backup| !backup.location.starts_with(TARGET_PREFIX));
        Ok(backups)
    }

    pub(super) async fn create_for_target(&self, target: &str, manifest: &Manifest) -> Result<()> {
        let location = format!("{TARGET_PREFIX}{target}");
        self.create(&BackupRow::new(
            manifest.name.clone(),
            manifest.created_unix_ms,
            location,
            State::Complete,
        ))
        .await
    }

    /// Removes the holds of a target's backups, except those of `remaining`.
    pub(super) async fn release_target(&self, target: &str, remaining: &[Snapshot]) -> Result<()> {
        let remaining: BTreeSet<_> = remaining.iter().map(|snapshot| &snapshot.label.name).collect();
        for backup in self.list().await? {
            if backup.location.strip_prefix(TARGET_PREFIX) == Some(target)
                && !remaining.contains(&backup.name)
            {
                self.remove(&backup.name).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn create(&self, backup: &BackupRow) -> Result<()> {
        for holds in self.per_service() {
            holds.create(&backup.name, &backup.location, backup.created_unix_ms).await?;
        }
        Ok(())
    }

    pub(super) async fn remove(&self, name: &str) -> Result<()> {
        for holds in self.per_service() {
            holds.remove(name).await?;
        }
        Ok(())
    }
}
