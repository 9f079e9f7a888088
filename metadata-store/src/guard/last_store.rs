//! The file in which a process records the store that it opened last.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{ACCEPT_EMPTY_FILE, identity::Identity};
use crate::{MetadataConfig, location::resolve, state_file};

const FILE: &str = "metadata-store.json";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastStore {
    /// Contains paths of credentials, but no secrets.
    pub(super) metadata: MetadataConfig,
    /// Whether the store had resources when it was opened.
    pub(super) had_resources: bool,
    /// Missing in the files of earlier releases.
    pub(super) identity: Option<Identity>,
}

impl LastStore {
    pub(super) fn new(config: &MetadataConfig, had_resources: bool, identity: Option<Identity>) -> Self {
        let data_dir = config.data_dir.as_deref().map(resolve);
        Self { metadata: MetadataConfig { data_dir, ..config.clone() }, had_resources, identity }
    }

    /// Treats an unreadable file as missing. The guard's other checks still apply.
    pub(super) fn load(data_dir: &Path) -> Option<Self> {
        state_file::load(&data_dir.join(FILE))
    }

    /// Also removes the override file. A full or read-only disk does not stop the service.
    pub(super) async fn save(&self, data_dir: &Path) {
        if self.write(data_dir).await
            && let Err(error) = remove_override(data_dir)
        {
            tracing::warn!(%error, data_dir = %data_dir.display(), "cannot remove {ACCEPT_EMPTY_FILE}");
        }
    }

    /// Records each identity that a restore brings while the process runs.
    pub(super) async fn follow(
        mut self,
        mut identities: watch::Receiver<Option<Identity>>,
        data_dir: PathBuf,
    ) {
        while identities.changed().await.is_ok() {
            self.identity = identities.borrow_and_update().clone();
            self.write(&data_dir).await;
        }
    }

    async fn write(&self, data_dir: &Path) -> bool {
        let result = state_file::save(data_dir.join(FILE), self).await;
        if let Err(error) = &result {
            tracing::warn!(
                %error,
                data_dir = %data_dir.display(),
                "cannot record the metadata store in use; a change of database may go unnoticed"
            );
        }
        result.is_ok()
    }
}

/// Whether the process of this directory recognizes its database at any address.
pub fn remembers_identity(data_dir: &Path) -> bool {
    LastStore::load(data_dir).is_some_and(|last| last.identity.is_some())
}

fn remove_override(data_dir: &Path) -> io::Result<()> {
    let file = data_dir.join(ACCEPT_EMPTY_FILE);
    if !file.exists() {
        return Ok(());
    }
    fs::remove_file(file)?;
    File::open(data_dir)?.sync_all()
}
