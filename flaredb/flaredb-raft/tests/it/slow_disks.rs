//! Slow syncs slow a cluster down, but do not stop it. All tests use the default timing.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    sync::Arc,
    time::Duration,
};

use flaredb_raft::{
    NodeConfig, Timing,
    simulation::{SimulatedDisk, SimulatedFile},
};
use futures::future::join;

use crate::cluster::{Cluster, wait_for};

/// Real files, with a fixed delay for each write of the log in place of a real sync.
#[derive(Debug)]
struct SlowDisk(Duration);

struct PlainFile(File);

impl SimulatedDisk for SlowDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn SimulatedFile>> {
        File::create(path)?;
        self.open(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn SimulatedFile>> {
        let file = File::options().read(true).write(true).open(path)?;
        Ok(Arc::new(PlainFile(file)))
    }

    fn delete(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn write_delay(&self) -> Duration {
        self.0
    }
}

impl SimulatedFile for PlainFile {
    fn read_at(&self, offset: usize, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(bytes, offset as u64)
    }

    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset as u64)
    }

    fn truncate(&self, length: usize) -> io::Result<()> {
        self.0.set_len(length as u64)
    }

    fn size(&self) -> io::Result<usize> {
        usize::try_from(self.0.metadata()?.len()).map_err(io::Error::other)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

fn set_sync_ms(config: &mut NodeConfig, sync_ms: u64) {
    config.timing = Timing::default();
    config.simulated = Some(Arc::new(SlowDisk(Duration::from_millis(sync_ms))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn cluster_with_500_ms_syncs_bootstraps_transfers_and_fails_over() {
    let mut cluster = Cluster::with_config("test", 1..=3, 10_000, |config| set_sync_ms(config, 500)).await;
    cluster.initialize().await;
    let first = cluster.leader().await;
    let second = first % 3 + 1;

    // The transfer starts while its target is still syncing an entry.
    let group = cluster.group(first);
    let log_end = group.status().last_log_index;
    let transfer = async {
        wait_for("the entry is appended", async || (group.status().last_log_index > log_end).then_some(()))
            .await;
        group.transfer_leader(Some(second)).await
    };
    let (write, transfer) = join(cluster.propose("before"), transfer).await;
    write.unwrap();
    assert_eq!(transfer, Ok(second));

    cluster.kill(second).await;
    cluster.propose("after").await.unwrap();
    assert_eq!(cluster.wait_for_convergence().await, ["before", "after"]);
    cluster.shutdown().await;
}
