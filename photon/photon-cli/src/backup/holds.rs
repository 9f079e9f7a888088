//! The list of a cloud's backups, recorded as holds in the stores of LightningSTOR and PlasmaVMC.

use std::{collections::BTreeMap, sync::Arc};

use anyhow::Result;
use metadata_store::{FlareDbStore, MetadataStore};
use photon_records::{BackupHold, BackupHolds};
use photon_runtime::output::Row;
use photon_up::admin::Admin;
use serde::Serialize;

use super::{
    format_time,
    stores::{Store, Stores, describe, namespace_of},
};

const SERVICE_PREFIXES: [&str; 2] = ["/lightningstor/", "/plasmavmc/"];

/// A row of `photon backup list`.
#[derive(Debug, Serialize)]
pub(crate) struct BackupRow {
    pub(crate) name: String,
    pub(crate) created_unix_ms: u64,
    /// True if all deleted objects and volumes that the backup references are still retained.
    pub(crate) complete: bool,
    pub(crate) location: String,
}

impl Row for BackupRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "CREATED", "STATE", "LOCATION"];

    fn cells(&self) -> Vec<String> {
        let state = if self.complete { "complete" } else { "incomplete" };
        vec![self.name.clone(), format_time(self.created_unix_ms), state.to_owned(), self.location.clone()]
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

    /// Lists all backups, oldest first.
    pub(crate) async fn list(&self) -> Result<Vec<BackupRow>> {
        let mut intact = BTreeMap::<_, usize>::new();
        for holds in self.per_service() {
            for BackupHold { name, location, created_unix_ms, is_incomplete, .. } in holds.list().await?.0 {
                *intact.entry((created_unix_ms, name, location)).or_default() += usize::from(!is_incomplete);
            }
        }
        let row = |((created_unix_ms, name, location), intact)| BackupRow {
            name,
            created_unix_ms,
            complete: intact == SERVICE_PREFIXES.len(),
            location,
        };
        Ok(intact.into_iter().map(row).collect())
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
