//! Decides what a node does about damaged files.
//!
//! Damage is recorded in [`REPORT`] and repaired at the next opening of the data directory. A node with peers
//! moves its database and log into [`ARCHIVE`] and rejoins as an empty replica. A node without peers holds
//! the only copy, so it changes nothing and refuses to start.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::OnceLock,
    time::UNIX_EPOCH,
};

use flaredb_raft::RaftDir;

use crate::{host::OpenError, quarantine};

/// Describes damage that has not been repaired.
const REPORT: &str = "damage.txt";
/// Holds the files of damaged replicas, in one directory for each.
const ARCHIVE: &str = "damaged";
/// Hard links to the tables as they were before this start.
const PINNED_TABLES: &str = "tables-before-start";
/// Created by the operator of a node without peers. It applies to one start only.
const ACCEPT_LOSS: &str = "accept-data-loss";
/// Archived replicas that remain after a successful rebuild.
const ARCHIVES_MAX: usize = 3;

/// The data directory has damaged files.
#[derive(Debug, thiserror::Error)]
#[error("the replica is damaged: {description}. {remedy}")]
pub(crate) struct DamageError {
    description: String,
    remedy: String,
    has_peers: bool,
}

/// The damage handling of one data directory.
#[derive(Debug)]
pub(crate) struct Repair {
    dir: PathBuf,
    raft: RaftDir,
    damage: OnceLock<String>,
}

/// How much of the database is verified at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verification {
    /// As much as a short time allows.
    Brief,
    /// Everything, because an earlier run found damage.
    Full,
    /// Nothing, because the operator accepts damage.
    Waived,
}

/// Opens a node with `open`, and once more if it is damaged and can be rebuilt from its peers.
pub async fn open_or_rebuild<T, F>(open: impl Fn() -> F) -> Result<T, OpenError>
where
    F: Future<Output = Result<T, OpenError>>,
{
    match open().await {
        Err(OpenError::Engine(cause))
            if cause.downcast_ref::<DamageError>().is_some_and(|error| error.has_peers) => {}
        result => return result,
    }
    open().await
}

impl Repair {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), raft: RaftDir::new(dir.join("raft")), damage: OnceLock::new() }
    }

    pub(crate) fn raft_dir(&self) -> &RaftDir {
        &self.raft
    }

    /// Acts on earlier damage, before the database and the log are opened.
    pub(crate) fn prepare(&self) -> io::Result<Verification> {
        let is_damaged = self.dir.join(REPORT).exists();
        let accepts_loss = remove_if_present(&self.dir.join(ACCEPT_LOSS))?;
        if self.raft.has_peers() {
            if is_damaged {
                self.archive()?;
            }
            return Ok(Verification::Brief);
        }
        if accepts_loss {
            tracing::warn!("{ACCEPT_LOSS} exists: starting with the data that is intact");
            self.raft.accept_data_loss()?;
            return Ok(Verification::Waived);
        }
        Ok(if is_damaged { Verification::Full } else { Verification::Brief })
    }

    /// Moves the replica's files to an archive named after the report's modification time. The report moves
    /// last, so the next start resumes an interrupted move.
    fn archive(&self) -> io::Result<()> {
        let reported_at = fs::metadata(self.dir.join(REPORT))?.modified()?;
        let reported_ms = reported_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let archive = self.dir.join(ARCHIVE).join(reported_ms.to_string());
        self.raft.move_aside(&archive.join("raft"))?;
        for name in ["state", PINNED_TABLES, quarantine::FILE, REPORT] {
            if self.dir.join(name).exists() {
                fs::rename(self.dir.join(name), archive.join(name))?;
                File::open(&self.dir)?.sync_all()?;
            }
        }
        tracing::warn!(files = %archive.display(), "rebuilding the damaged replica from its peers");
        Ok(())
    }

    /// Hard-links the tables until startup has succeeded. RocksDB treats a truncated manifest as a torn
    /// write, and deletes the tables that the remainder does not list.
    pub(crate) fn pin_tables(&self) {
        let pinned = self.dir.join(PINNED_TABLES);
        for entry in fs::read_dir(self.dir.join("state")).into_iter().flatten().flatten() {
            let table = entry.path();
            let link = pinned.join(entry.file_name());
            if table.extension().is_none_or(|extension| extension != "sst") || link.exists() {
                continue;
            }
            if let Err(error) = fs::create_dir_all(&pinned).and_then(|()| fs::hard_link(table, link)) {
                tracing::warn!(%error, "cannot link the tables; starting without that safeguard");
                return;
            }
        }
    }

    /// Releases the pinned tables, unless there is damage.
    pub(crate) fn unpin_tables(&self) {
        let pinned = self.dir.join(PINNED_TABLES);
        if pinned.exists()
            && !self.dir.join(REPORT).exists()
            && let Err(error) = fs::remove_dir_all(pinned)
        {
            tracing::warn!(%error, "cannot delete {PINNED_TABLES}");
        }
    }

    /// Records the first damage of this run durably, and returns the error that describes it.
    pub(crate) fn record(&self, description: &str) -> DamageError {
        let description = self.damage.get_or_init(|| {
            tracing::error!(description, "the replica is damaged");
            if let Err(error) = self.write_report(description) {
                tracing::error!(%error, "cannot write {REPORT}");
            }
            description.to_owned()
        });
        self.error(description)
    }

    fn write_report(&self, description: &str) -> io::Result<()> {
        // Written in place: on a full disk, even an empty report leads to the repair.
        let mut report = File::create(self.dir.join(REPORT))?;
        File::open(&self.dir)?.sync_all()?;
        writeln!(report, "{description}")?;
        report.sync_all()
    }

    /// Removes the report of damage that a full verification no longer finds.
    pub(crate) fn clear_report(&self) -> io::Result<()> {
        remove_if_present(&self.dir.join(REPORT)).map(drop)
    }

    /// The damage that this run has found.
    pub(crate) fn damage(&self) -> Option<DamageError> {
        self.damage.get().map(|description| self.error(description))
    }

    fn error(&self, description: &str) -> DamageError {
        let has_peers = self.raft.has_peers();
        let remedy = if has_peers {
            "The node restarts and rebuilds it as soon as enough other voters are running".to_owned()
        } else {
            format!(
                "This node knows of no other voter to repair it from. Restore a backup (`photon restore --rebuild`, or \
                 `snapshot restore` with a new data directory), or create the file {} and restart to continue with the \
                 data that is intact. If other voters do exist, move the data directory away and restart",
                self.dir.join(ACCEPT_LOSS).display()
            )
        };
        DamageError { description: description.to_owned(), remedy, has_peers }
    }

    /// The directories of archived replicas, oldest first.
    pub(crate) fn archives(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.dir.join(ARCHIVE)).into_iter().flatten().flatten();
        let mut archives: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        archives.retain(|archive| archive.join(REPORT).exists());
        archives.sort();
        archives
    }

    /// Deletes the oldest archives. Call it only when the replica has caught up with its cluster.
    pub(crate) fn prune_archives(&self) -> io::Result<()> {
        self.archives().iter().rev().skip(ARCHIVES_MAX).try_for_each(fs::remove_dir_all)
    }
}

/// Removes a file, and returns whether it existed.
pub(crate) fn remove_if_present(path: &Path) -> io::Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn damaged_replica(raft_files: &[&str]) -> (TempDir, Repair) {
        let dir = TempDir::new().unwrap();
        fs::create_dir_all(dir.path().join("raft/log")).unwrap();
        fs::create_dir(dir.path().join("state")).unwrap();
        for name in raft_files {
            fs::write(dir.path().join("raft").join(name), "").unwrap();
        }
        let repair = Repair::new(dir.path());
        repair.record("bad block");
        (dir, repair)
    }

    #[test]
    fn survivor_of_a_lost_quorum_keeps_its_files_in_place() {
        let (dir, repair) = damaged_replica(&["has-peers", "force-new-cluster"]);
        assert_eq!(repair.prepare().unwrap(), Verification::Full);
        assert!(dir.path().join("state").exists());
    }

    #[test]
    fn files_of_a_running_node_are_not_archived() {
        let (dir, repair) = damaged_replica(&["has-peers", "log/LOCK"]);
        let lock = File::open(dir.path().join("raft/log/LOCK")).unwrap();
        lock.lock().unwrap();
        repair.prepare().unwrap_err();
        assert!(dir.path().join("state").exists());

        lock.unlock().unwrap();
        repair.prepare().unwrap();
        assert!(repair.archives()[0].join("state").exists());
        assert!(repair.raft.has_peers());
    }

    #[test]
    fn pruning_keeps_the_newest_archives() {
        let (dir, repair) = damaged_replica(&[]);
        let archives = ["1", "2", "3", "4"].map(|name| dir.path().join(ARCHIVE).join(name));
        for archive in &archives {
            fs::create_dir_all(archive).unwrap();
            fs::write(archive.join(REPORT), "").unwrap();
        }
        repair.prune_archives().unwrap();
        assert_eq!(repair.archives(), archives[1..]);
    }
}
