//! Before its host shuts down, a node asks its guests to switch themselves off. Their records stay, so the next process starts them again.
//!
//! `photon` requests that with a file in the data folder, which this process renames to say that it has noticed. It needs no database.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{sync::watch, time::sleep};

const REQUESTED: &str = "stop-guests";
const NOTICED: &str = "stopping-guests";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Whether guests are to be off.
#[derive(Debug)]
pub(super) struct HostShutdown {
    data_dir: PathBuf,
    is_requested: watch::Sender<bool>,
}

impl HostShutdown {
    /// Forgets a request to an earlier process.
    pub(super) fn new(data_dir: &Path) -> Self {
        [REQUESTED, NOTICED].into_iter().for_each(|name| drop(fs::remove_file(data_dir.join(name))));
        Self { data_dir: data_dir.to_owned(), is_requested: watch::Sender::new(false) }
    }

    /// Follows the files for as long as it is polled.
    pub(super) async fn poll(&self) {
        let (requested, noticed) = (self.data_dir.join(REQUESTED), self.data_dir.join(NOTICED));
        loop {
            let is_requested =
                requested.exists() && fs::rename(&requested, &noticed).is_ok() || noticed.exists();
            self.is_requested
                .send_if_modified(|known| std::mem::replace(known, is_requested) != is_requested);
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) fn is_requested(&self) -> bool {
        *self.is_requested.borrow()
    }

    /// Waits until it is requested, or cancelled.
    pub(super) async fn changed(&self) {
        // The sender is right here.
        let _open = self.is_requested.subscribe().changed().await;
    }
}
