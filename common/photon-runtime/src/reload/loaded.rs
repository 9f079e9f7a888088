//! Compares the credentials that a process uses with its files.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use crate::{Authenticator, Tls};

/// The credentials that the process's file watcher reloads, each with its file.
#[derive(Debug, Clone)]
pub(crate) struct LoadedCredentials {
    pub(crate) certificate: Option<(Arc<Tls>, PathBuf)>,
    pub(crate) tokens: Option<(Authenticator, PathBuf)>,
}

impl LoadedCredentials {
    /// Returns the watched and followed files whose present contents are not in use. Blocks.
    pub(crate) fn lagging_files(self) -> BTreeSet<PathBuf> {
        let mut files = BTreeSet::from_iter(photon_dial::unloadable_files());
        if let Some((tls, file)) = self.certificate
            && !tls.has_loaded(&file)
        {
            files.insert(file);
        }
        if let Some((authenticator, file)) = self.tokens
            && !authenticator.has_loaded(&file)
        {
            files.insert(file);
        }
        files
    }
}
