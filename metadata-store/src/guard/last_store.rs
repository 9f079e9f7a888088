//! The file in which a process records the store that it opened last.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::Path,
};

use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::ACCEPT_EMPTY_FILE;
use crate::{MetadataConfig, location::resolve};

const FILE: &str = "metadata-store.json";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastStore {
    /// Contains paths of credentials, but no secrets.
    pub(super) metadata: MetadataConfig,
    /// Whether the store had resources when it was opened.
    pub(super) had_resources: bool,
}

impl LastStore {
    pub(super) fn new(config: &MetadataConfig, had_resources: bool) -> Self {
        let data_dir = config.data_dir.as_deref().map(resolve);
        Self { metadata: MetadataConfig { data_dir, ..config.clone() }, had_resources }
    }

    /// Treats an unreadable file as missing. The guard's other checks still apply.
    pub(super) fn load(data_dir: &Path) -> Option<Self> {
        let path = data_dir.join(FILE);
        let result = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        match result {
            Ok(last) => Some(last),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "ignoring the record of the last store");
                None
            }
        }
    }

    /// Also removes the override file. A full or read-only disk does not stop the service.
    pub(super) async fn save(self, data_dir: &Path) {
        let dir = data_dir.to_owned();
        let result = spawn_blocking(move || self.write(&dir)).await;
        if let Err(error) = result.unwrap_or_else(|error| Err(io::Error::other(error))) {
            tracing::warn!(
                %error,
                data_dir = %data_dir.display(),
                "cannot record the metadata store in use; a change of backend may go unnoticed"
            );
        }
    }

    fn write(&self, dir: &Path) -> io::Result<()> {
        let override_file = dir.join(ACCEPT_EMPTY_FILE);
        let is_overridden = override_file.exists();
        if !is_overridden && Self::load(dir).as_ref() == Some(self) {
            return Ok(());
        }
        fs::create_dir_all(dir)?;
        let path = dir.join(FILE);
        let temporary = path.with_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        if is_overridden {
            fs::remove_file(override_file)?;
        }
        File::open(dir)?.sync_all()
    }
}
