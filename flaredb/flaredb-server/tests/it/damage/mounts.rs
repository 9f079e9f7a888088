//! Repairs of a voter whose directories are mount points.

use std::{fs, path::PathBuf, process::Command};

use photon_testkit::{disk::Disk, wait_until};

use super::{Cluster, MARKER, flush_often};
use crate::damaged_files::{files, overwrite};

/// A directory whose contents have moved to a disk that is mounted there.
struct Mount {
    dir: PathBuf,
    _disk: Disk,
}

impl Mount {
    fn at(dir: PathBuf) -> Self {
        let disk = Disk::of_mib(200);
        assert!(Command::new("cp").arg("-aT").arg(&dir).arg(disk.path()).status().unwrap().success());
        fs::create_dir(disk.path().join("lost+found")).unwrap();
        assert!(Command::new("mount").arg("--bind").arg(disk.path()).arg(&dir).status().unwrap().success());
        Self { dir, _disk: disk }
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        assert!(Command::new("umount").arg("--lazy").arg(&self.dir).status().unwrap().success());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn state_and_log_are_replaced_inside_their_mount_points() {
    let mut cluster = Cluster::start(3, flush_often).await;
    cluster.write(1, MARKER).await;
    // Damage in the final batch would count as a torn write.
    cluster.write(3, &"x".repeat(8_192)).await;
    cluster.wait_for_flush(0).await;
    cluster.kill(0).await;
    let _mounts = ["state", "raft"].map(|name| Mount::at(cluster.path(0, name)));
    let archives = cluster.path(0, "damaged");

    for (part, extension) in [("state", "sst"), ("raft", "raftlog")] {
        assert!(overwrite(&cluster.path(0, part), MARKER, 1));
        cluster.spawn(0);

        cluster.write(1, "meanwhile").await;
        cluster.assert_complete().await;
        wait_until("the damaged files are moved", || !cluster.path(0, "raft/log.replaced").exists()).await;
        cluster.kill(0).await;
        assert!(files(&archives).iter().any(|path| path.extension().is_some_and(|found| found == extension)));
    }

    assert!(cluster.path(0, "state/lost+found").exists());
    assert!(!cluster.path(0, "state.new").exists() && !cluster.path(0, "damage.txt").exists());
}
