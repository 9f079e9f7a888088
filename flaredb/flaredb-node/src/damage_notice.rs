//! Tells the operator about past damage, for as long as its files are kept, and limits their space.

use std::{io, sync::Arc, time::Duration};

use flaredb_raft::Group;
use photon_runtime::Condition;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{metrics::Metrics, quarantine::Quarantine, repair::files::ReplicaFiles, space::Disk};

/// How often to check whether the files are still there.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval until the replica has caught up.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Looks after the files of past damage.
pub(crate) struct DamageNotice {
    pub(crate) quarantine: Arc<Quarantine>,
    pub(crate) group: Group,
    pub(crate) disk: Arc<Disk>,
    pub(crate) metrics: Metrics,
    pub(crate) notice: Condition,
}

impl DamageNotice {
    /// Maintains the notice and the metric. Files are set aside only at start-up, so it returns once none is
    /// left.
    pub(crate) async fn maintain(self) {
        let files = self.quarantine.repair().files();
        while self.publish(files) {
            if self.quarantine.is_active() || self.group.read_index().await.is_err() {
                sleep(CATCH_UP_POLL_INTERVAL).await;
                continue;
            }
            let replica_files = files.clone();
            let disk = Arc::clone(&self.disk);
            if let Ok(Err(error)) = spawn_blocking(move || tidy(&replica_files, &disk)).await {
                tracing::warn!(%error, "cannot archive or delete the files that were replaced");
            }
            self.publish(files);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether any files are left.
    fn publish(&self, files: &ReplicaFiles) -> bool {
        let raft = files.raft_dir();
        let archives = files.archives();
        let tails = raft.discarded_tails();
        let log = raft.damaged_log().or_else(|| raft.replaced_log());
        self.metrics.set_damaged_copies(archives.len() + tails.len());
        match (tails.last(), archives.last()) {
            (Some(tail), _) => self.notice.ok_with(format!(
                "the end of the Raft log was torn or damaged, and its writes may be lost; the bytes are in {}",
                tail.display()
            )),
            (None, Some(archive)) => self.notice.ok_with(format!(
                "a damaged replica was replaced; what remains of it is in {}",
                archive.display()
            )),
            (None, None) => self.notice.ok(),
        }
        log.is_some() || !archives.is_empty() || !tails.is_empty()
    }
}

/// Call it only when the replica has caught up with its cluster. Blocks.
fn tidy(files: &ReplicaFiles, disk: &Disk) -> io::Result<()> {
    files.archive_replaced_log()?;
    files.prune_archives()?;
    files.empty_archives(|| !disk.lacks_reserve())
}
