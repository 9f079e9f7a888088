//! The backups that a cloud knows: their holds in the namespaces of LightningSTOR and PlasmaVMC.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Context as _, Result};
use metadata_store::{Credentials, FlareDbStore, Namespace, SERVICES};
use photon_records::{BackupHold, BackupHolds};
use photon_runtime::output::Row;
use photon_up::admin::Admin;
use serde::Serialize;

use super::shown_time;

const HOLDERS: [&str; 2] = ["/lightningstor/", "/plasmavmc/"];
const TIMEOUT: Duration = Duration::from_secs(20);

/// A backup.
#[derive(Debug, Serialize)]
pub(crate) struct BackupRow {
    pub(crate) name: String,
    pub(crate) created_unix_ms: u64,
    /// The deleted objects and volumes that it refers to are still kept.
    pub(crate) complete: bool,
    pub(crate) location: String,
}

impl Row for BackupRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "CREATED", "STATE", "LOCATION"];

    fn cells(&self) -> Vec<String> {
        let state = if self.complete { "complete" } else { "incomplete" };
        vec![self.name.clone(), shown_time(self.created_unix_ms), state.to_owned(), self.location.clone()]
    }
}

/// The namespace that has this key, opened as the operator.
pub(crate) async fn store_of(admin: &Admin, key: &str) -> Result<FlareDbStore> {
    let mut known = SERVICES.into_iter().chain([photon_projects::NAMESPACE]);
    let namespace: Namespace = known
        .find(|namespace| key.starts_with(namespace.prefix))
        .with_context(|| format!("no service has {key}"))?;
    let token = fs::read_to_string(admin.layout.admin_token())?.trim().to_owned();
    let credentials = Credentials {
        ca_pem: Some(fs::read(admin.layout.ca())?),
        token: Some(token),
        ..Credentials::default()
    };
    let opened =
        FlareDbStore::open(admin.layout.database_endpoints(), TIMEOUT, credentials, namespace, true).await;
    opened.context("FlareDB cannot be used; see: photon status")
}

/// The holds of both services.
#[derive(Debug)]
pub(crate) struct Holds([FlareDbStore; 2]);

impl Holds {
    pub(crate) async fn open(admin: &Admin) -> Result<Self> {
        Ok(Self([store_of(admin, HOLDERS[0]).await?, store_of(admin, HOLDERS[1]).await?]))
    }

    fn each(&self) -> impl Iterator<Item = BackupHolds<'_>> {
        self.0.iter().zip(HOLDERS).map(|(store, prefix)| BackupHolds::new(store, prefix))
    }

    /// All backups, the oldest first.
    pub(crate) async fn list(&self) -> Result<Vec<BackupRow>> {
        let mut intact = BTreeMap::<_, usize>::new();
        for holds in self.each() {
            for BackupHold { name, location, created_unix_ms, is_incomplete, .. } in holds.list().await?.0 {
                *intact.entry((created_unix_ms, name, location)).or_default() += usize::from(!is_incomplete);
            }
        }
        let row = |((created_unix_ms, name, location), intact)| BackupRow {
            name,
            created_unix_ms,
            complete: intact == HOLDERS.len(),
            location,
        };
        Ok(intact.into_iter().map(row).collect())
    }

    pub(super) async fn create(&self, backup: &BackupRow) -> Result<()> {
        for holds in self.each() {
            holds.create(&backup.name, &backup.location, backup.created_unix_ms).await?;
        }
        Ok(())
    }

    pub(super) async fn remove(&self, name: &str) -> Result<()> {
        for holds in self.each() {
            holds.remove(name).await?;
        }
        Ok(())
    }
}
