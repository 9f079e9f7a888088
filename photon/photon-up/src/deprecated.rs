//! Deprecated aliases for names from earlier releases.

use std::path::Path;

use anyhow::Result;

use crate::{
    exits::{ExitHistory, read_local_histories},
    process::Process,
};

/// Former name of [`read_local_histories`].
#[deprecated(note = "use `read_local_histories`")]
pub fn of_cloud(ca: &Path) -> Vec<ExitHistory> {
    read_local_histories(ca)
}

impl ExitHistory {
    /// Former name of [`Self::summary`].
    #[deprecated(note = "use `summary`")]
    pub fn words(&self) -> String {
        self.summary()
    }
}

impl Process {
    /// Former name of [`Self::send_sigterm`].
    #[deprecated(note = "use `send_sigterm`")]
    pub fn ask_to_end(&self) -> Result<()> {
        self.send_sigterm()
    }

    /// Former name of [`Self::log_tail`].
    #[deprecated(note = "use `log_tail`")]
    pub fn last_words(&self) -> String {
        self.log_tail()
    }
}
