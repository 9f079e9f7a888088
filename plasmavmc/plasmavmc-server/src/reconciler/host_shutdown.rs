//! Shuts guests down gracefully before their host shuts down. Their records are unchanged, so the next
//! process starts them again.
//!
//! `photon` requests the shutdown by creating a file in the data directory, and this process acknowledges it
//! by renaming the file. This works without the metadata store.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use photon_runtime::next_tick;
use tokio::sync::watch;

const REQUEST_FILE: &str = "stop-guests";
const ACK_FILE: &str = "stopping-guests";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Tracks whether guests must be stopped for a host shutdown.
#[derive(Debug)]
pub(super) struct HostShutdown {
    data_dir: PathBuf,
    is_requested: watch::Sender<bool>,
}

impl HostShutdown {
    /// Discards any request that was addressed to an earlier process.
    pub(super) fn new(data_dir: &Path) -> Self {
        [REQUEST_FILE, ACK_FILE].into_iter().for_each(|name| drop(fs::remove_file(data_dir.join(name))));
        Self { data_dir: data_dir.to_owned(), is_requested: watch::Sender::new(false) }
    }

    /// Polls the request files until cancelled.
    pub(super) async fn poll(&self) {
        let request_path = self.data_dir.join(REQUEST_FILE);
        let ack_path = self.data_dir.join(ACK_FILE);
        loop {
            let is_requested =
                request_path.exists() && fs::rename(&request_path, &ack_path).is_ok() || ack_path.exists();
            self.is_requested
                .send_if_modified(|current| std::mem::replace(current, is_requested) != is_requested);
            next_tick(POLL_INTERVAL).await;
        }
    }

    pub(super) fn is_requested(&self) -> bool {
        *self.is_requested.borrow()
    }

    /// Waits until a shutdown is requested or the request is withdrawn.
    pub(super) async fn changed(&self) {
        // Cannot fail, because `self` holds the sender.
        let _result = self.is_requested.subscribe().changed().await;
    }
}
