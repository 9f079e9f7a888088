//! A small value in the data directory that the node can do without.

use std::{fs, io, path::PathBuf};

use photon_runtime::pki::write_private;
use serde::{Serialize, de::DeserializeOwned};

#[derive(Debug)]
pub(crate) struct JsonFile<T> {
    path: PathBuf,
    pub(crate) value: T,
    saved: T,
    has_logged_failure: bool,
}

impl<T: Clone + Default + PartialEq + Serialize + DeserializeOwned> JsonFile<T> {
    /// A missing or damaged file has the default value.
    pub(crate) fn load(path: PathBuf) -> Self {
        let result = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let value: T = result.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, file = %path.display(), "ignoring an unreadable file");
            }
            T::default()
        });
        Self { path, saved: value.clone(), value, has_logged_failure: false }
    }

    /// Writes the value if it has changed. The next call repeats a failed write.
    pub(crate) fn save(&mut self) {
        if self.saved == self.value {
            return;
        }
        let bytes = serde_json::to_vec(&self.value).map_err(io::Error::from);
        match bytes.and_then(|bytes| write_private(&self.path, &bytes)) {
            Ok(()) => self.saved = self.value.clone(),
            Err(_) if self.has_logged_failure => {}
            Err(error) => {
                self.has_logged_failure = true;
                tracing::warn!(%error, file = %self.path.display(), "could not save a file");
            }
        }
    }
}
