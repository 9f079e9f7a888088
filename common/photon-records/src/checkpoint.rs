//! A local checkpoint of the desired state, so that a node can start without the metadata store.
//!
//! It is a cache: never the truth, replaced by the first list of the store, and as good as none when it cannot be read.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use metadata_store::{MetadataConfig, Namespace, StoreGuard, Version};
use photon_runtime::WholeFile;

use crate::DesiredState;

/// The guard of a service whose checkpoint in `data_dir` shows whether it has had records.
pub fn store_guard<W: DesiredState>(
    config: MetadataConfig,
    namespace: Namespace,
    data_dir: &Path,
) -> StoreGuard {
    let checkpoint = Checkpoint(data_dir.join(W::FILE));
    StoreGuard::new(config, namespace, data_dir).with_local_data(move || checkpoint.has_records::<W>())
}

/// Where the checkpoint of this machine is.
#[derive(Debug, Clone)]
pub(crate) struct Checkpoint(PathBuf);

impl Checkpoint {
    /// In `data_dir`, which is made if it is not there.
    pub(crate) fn open(data_dir: &Path, file: &str) -> io::Result<Self> {
        fs::create_dir_all(data_dir)?;
        Ok(Self(data_dir.join(file)))
    }

    /// The last checkpoint, if there is one.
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

    /// Writes a checkpoint in place of the last one.
    pub(crate) fn save<W: DesiredState>(&self, wanted: &W) -> io::Result<()> {
        let bytes = wanted.save()?;
        let file = WholeFile::create(&self.0)?;
        file.file()?.write_all(&bytes)?;
        file.finish()
    }
}
