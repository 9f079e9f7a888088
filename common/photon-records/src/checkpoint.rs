//! A local checkpoint of the desired state, so that a node can start without the metadata store.
//!
//! The checkpoint is only a cache. The first list from the store replaces it, and an unreadable checkpoint is
//! treated as absent.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use metadata_store::{MetadataConfig, Namespace, StoreGuard, Version};
use photon_runtime::WholeFile;

use crate::DesiredState;

/// Returns a [`StoreGuard`] that uses the checkpoint in `data_dir` to detect whether the service has had
/// records before.
pub fn store_guard<W: DesiredState>(
    config: MetadataConfig,
    namespace: Namespace,
    data_dir: &Path,
) -> StoreGuard {
    let checkpoint = Checkpoint(data_dir.join(W::FILE));
    StoreGuard::new(config, namespace, data_dir).with_local_data(move || checkpoint.has_records::<W>())
}

/// The path of this node's checkpoint file.
#[derive(Debug, Clone)]
pub(crate) struct Checkpoint(PathBuf);

impl Checkpoint {
    /// Creates `data_dir` if it does not exist.
    pub(crate) fn open(data_dir: &Path, file: &str) -> io::Result<Self> {
        fs::create_dir_all(data_dir)?;
        Ok(Self(data_dir.join(file)))
    }

    /// Loads the checkpoint, if it exists.
    pub(crate) fn load<W: DesiredState>(&self) -> io::Result<Option<W>> {
        match fs::read(&self.0) {
            Ok(bytes) => W::load(&bytes).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn has_records<W: DesiredState>(&self) -> bool {
        let Ok(Some(mut state)) = self.load::<W>() else { return false };
        state.set_version(Version::ABSENT);
        state.save().ok() != W::default().save().ok()
    }

    /// Atomically replaces the checkpoint.
    pub(crate) fn save<W: DesiredState>(&self, desired: &W) -> io::Result<()> {
        let bytes = desired.save()?;
        let file = WholeFile::create(&self.0)?;
        file.file()?.write_all(&bytes)?;
        file.finish()
    }
}
