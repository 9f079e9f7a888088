//! Tells the operator about past damage, for as long as its files are kept.

use std::{sync::Arc, time::Duration};

use flaredb_raft::Group;
use photon_runtime::Condition;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{metrics::Metrics, quarantine::Quarantine};

/// How often to check whether the files were deleted.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Maintains the notice and the metric. Files are added only at start-up, so it returns once none is left.
pub(crate) async fn maintain(quarantine: Arc<Quarantine>, group: Group, metrics: Metrics, notice: Condition) {
    let mut is_pruned = false;
    loop {
        let archives = quarantine.repair().archives();
        let tails = quarantine.repair().raft_dir().discarded_tails();
        metrics.set_damaged_copies(archives.len() + tails.len());
        match (tails.last(), archives.last()) {
            (Some(tail), _) => notice.ok_with(format!(
                "the end of the Raft log was torn or damaged, and its writes may be lost; the bytes are in {}",
                tail.display()
            )),
            (None, Some(archive)) => {
                notice.ok_with(format!("a damaged replica was replaced; its files are in {}", archive.display()));
            }
            (None, None) => return notice.ok(),
        }
        if !is_pruned && group.read_index().await.is_ok() {
            is_pruned = true;
            let quarantine = Arc::clone(&quarantine);
            if let Ok(Err(error)) = spawn_blocking(move || quarantine.repair().prune_archives()).await {
                tracing::warn!(%error, "cannot delete the oldest damaged replicas");
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
