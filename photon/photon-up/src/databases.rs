//! Keeps a node from creating an empty database in place of one whose directory is lost or not mounted.
//!
//! A store with other voters copies its data from them, and never forms a new cluster. For any other change
//! of database, the processes compare identities themselves; see [`metadata_store::StoreGuard`].

#[cfg(test)]
mod tests;

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use metadata_store::{ACCEPT_EMPTY_FILE, SERVICES};
use photon_cluster::{backends::StoreSettings, problems::RefusedStore};
use photon_runtime::output::remark;

use crate::{
    exits,
    files::{PUBLIC_MODE, write},
    layout::{Layout, Process},
};

/// Exists while `photon up --accept-database` starts the stores.
const ACCEPT_FILE: &str = "accept-empty-databases";

/// Permission for the stores to start without their data. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Acceptance(PathBuf);

impl Acceptance {
    /// If `is_granted`, makes this start accept any database. Otherwise withdraws the permission that a killed
    /// command left.
    pub(crate) fn new(layout: &Layout, is_granted: bool) -> Result<Self> {
        let acceptance = Self(layout.folder.join(ACCEPT_FILE));
        if !is_granted {
            acceptance.withdraw()?;
            return Ok(acceptance);
        }
        write(&acceptance.0, "", PUBLIC_MODE)?;
        for dir in guard_dirs(layout) {
            write(&dir.join(ACCEPT_EMPTY_FILE), "", PUBLIC_MODE)?;
        }
        Ok(acceptance)
    }

    fn withdraw(&self) -> Result<()> {
        if self.0.exists() {
            fs::remove_file(&self.0).with_context(|| format!("{} cannot be removed", self.0.display()))?;
        }
        Ok(())
    }
}

impl Drop for Acceptance {
    fn drop(&mut self) {
        if let Err(error) = self.withdraw() {
            remark(&format!("{error:#}"));
        }
    }
}

/// The directories in which this node's processes remember their database.
fn guard_dirs(layout: &Layout) -> impl Iterator<Item = PathBuf> {
    let processes = SERVICES.iter().map(|service| service.name).chain(["photon-join"]);
    let dirs = processes.flat_map(|process| {
        let (data_dir, disks) = layout.data_dirs(process);
        disks.into_iter().take(1).chain([data_dir])
    });
    dirs.filter(|dir| dir.is_dir())
}

/// Whether a service of this node has its records in the cloud's ChainFire. An unreadable configuration
/// counts.
pub(crate) fn needs_chainfire(layout: &Layout) -> bool {
    SERVICES.iter().any(|service| match StoreSettings::read(&layout.config_folder, service.name) {
        Ok(settings) => settings.is_some_and(|settings| settings.uses_own_chainfire()),
        Err(_) => true,
    })
}

/// Returns the processes to start. A lost ChainFire stays stopped if no service needs it; any other lost
/// database is an error.
pub(crate) fn startable_processes(layout: &Layout) -> Result<Vec<Process>> {
    ensure_present(layout, "flaredb")?;
    let mut processes = layout.processes();
    if let Err(error) = ensure_present(layout, "chainfire") {
        if needs_chainfire(layout) {
            return Err(error);
        }
        remark(&format!("{error}. Meanwhile, the node runs without ChainFire"));
        processes.retain(|process| process.binary != "chainfire");
    }
    Ok(processes)
}

/// Fails if starting this program would replace its database by an empty one.
pub(crate) fn ensure_present(layout: &Layout, binary: &str) -> Result<()> {
    let may_be_empty =
        !layout.has_run() || !layout.voters.is_empty() || layout.folder.join(ACCEPT_FILE).exists();
    let Some(dir) = lost_dir(layout, binary).filter(|_| !may_be_empty) else {
        // A file that remains is ignored while the store answers.
        fs::remove_file(RefusedStore::file(&layout.folder, binary)).ok();
        return Ok(());
    };
    let store = if binary == "flaredb" { "FlareDB" } else { "ChainFire" };
    let refusal = RefusedStore::new(
        format!(
            "{store}'s directory {} is missing or empty, although this cloud has run before",
            dir.display()
        ),
        "Mount its disk or put it back, or restore a backup with `photon restore --rebuild`. To give up its \
         records and start with an empty database: photon up --accept-database",
    );
    record_refusal(layout, binary, &refusal);
    Err(refusal.into())
}

/// Leaves the cause for `photon doctor`, until the store's next start.
pub(crate) fn record_refusal(layout: &Layout, binary: &str, refusal: &RefusedStore) {
    let record = || {
        fs::create_dir_all(exits::history_dir(&layout.folder))?;
        write(&RefusedStore::file(&layout.folder, binary), &serde_json::to_string(refusal)?, PUBLIC_MODE)
    };
    if let Err(error) = record() {
        remark(&format!("cannot record why {binary} is stopped: {error:#}"));
    }
}

/// Returns a data directory of this store, if none of its local replicas has data.
pub(crate) fn lost_dir(layout: &Layout, binary: &str) -> Option<PathBuf> {
    let replicas = layout.processes().into_iter().filter(|process| process.binary == binary);
    let dirs: Vec<_> = replicas.map(|process| layout.data_dirs(&process.name).0).collect();
    dirs.first().filter(|_| dirs.iter().all(|dir| is_empty(dir))).cloned()
}

/// The store reports an unreadable directory itself.
fn is_empty(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}
