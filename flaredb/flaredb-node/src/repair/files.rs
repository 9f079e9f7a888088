//! The files that a repair creates, moves and deletes in a data directory. All functions block.
//!
//! Each change is a sequence of renames that the next start can resume. Where a mount point prevents a rename,
//! the files are [copied](super::mounts).

use std::{
    collections::HashSet,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use flaredb_raft::RaftDir;

use super::{is_read_error, mounts, planted};
use crate::quarantine;

const STATE: &str = "state";
/// A copy that is being received, or a state that is being deleted.
const PARTIAL_STATE: &str = "state.partial";
/// A complete and verified copy, which the next start swaps in.
const NEW_STATE: &str = "state.new";
/// Hard links to the files that this node sends to a peer.
const OUTGOING: &str = "outgoing";
/// Describes damage of the state that has not been repaired.
const REPORT: &str = "damage.txt";
/// The last report of corruption that a verification did not confirm.
const DISMISSED_REPORT: &str = "damage.dismissed";
/// Holds damaged files that have been replaced, in one directory for each repair.
const ARCHIVE: &str = "damaged";
/// In an archive: its replacement was complete. Earlier releases archived first, and may have failed.
const REPLACED: &str = "replaced";
/// Hard links to the tables as they were before this start.
const PINNED_TABLES: &str = "tables-before-start";
/// Created by the operator of a node without peers. It applies to one start only.
const ACCEPT_LOSS: &str = "accept-data-loss";
/// The directories of an archive, which take nearly all of its space.
const ARCHIVED_DATA: [&str; 3] = [STATE, PINNED_TABLES, "raft"];
/// Archives that remain after a successful repair.
const ARCHIVES_MAX: usize = 3;

/// A data directory.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaFiles {
    dir: PathBuf,
    raft: RaftDir,
}

impl ReplicaFiles {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), raft: RaftDir::new(dir.join("raft")) }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn raft_dir(&self) -> &RaftDir {
        &self.raft
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.dir.join(STATE)
    }

    pub(super) fn partial_state(&self) -> PathBuf {
        self.dir.join(PARTIAL_STATE)
    }

    pub(super) fn outgoing(&self) -> PathBuf {
        self.dir.join(OUTGOING)
    }

    pub(super) fn accept_loss_path(&self) -> PathBuf {
        self.dir.join(ACCEPT_LOSS)
    }

    /// The description of damage that an earlier run found in the state.
    pub(super) fn report(&self) -> Option<String> {
        let path = self.dir.join(REPORT);
        path.exists().then(|| fs::read_to_string(path).unwrap_or_default().trim_end().to_owned())
    }

    pub(super) fn write_report(&self, description: &str) -> io::Result<()> {
        if self.dir.join(REPORT).exists() {
            return Ok(());
        }
        // Written in place: on a full disk, even an empty report leads to the repair.
        let mut report = File::create(self.dir.join(REPORT))?;
        sync_dir(&self.dir)?;
        writeln!(report, "{description}")?;
        report.sync_all()
    }

    /// Withdraws the report, because a verification has passed.
    pub(crate) fn dismiss_report(&self) -> io::Result<()> {
        match self.report() {
            None => Ok(()),
            Some(description) if is_read_error(&description) => fs::remove_file(self.dir.join(REPORT)),
            Some(_) => fs::rename(self.dir.join(REPORT), self.dir.join(DISMISSED_REPORT)),
        }
    }

    /// Whether the same damage was dismissed before.
    pub(super) fn is_recurrent(&self, description: &str) -> bool {
        fs::read_to_string(self.dir.join(DISMISSED_REPORT)).is_ok_and(|text| text.trim_end() == description)
    }

    /// Finishes or undoes what the previous run left behind, before the database and the log are opened.
    pub(super) fn recover(&self) -> io::Result<()> {
        if self.raft.is_damaged_log_intact() || !self.raft.has_peers() {
            self.raft.put_log_back()?;
        }
        if ![PARTIAL_STATE, OUTGOING, NEW_STATE].iter().any(|name| self.dir.join(name).exists()) {
            return Ok(());
        }
        if planted::has(planted::DISCARD_LOG_WITH_STATE) && self.dir.join(NEW_STATE).exists() {
            self.raft.move_aside(&self.archive_for(&self.dir.join(REPORT))?.join("raft"))?;
        }
        let _lock = self.raft.lock()?;
        remove_tree(&self.partial_state())?;
        remove_tree(&self.outgoing())?;
        if self.dir.join(NEW_STATE).exists() {
            self.swap_state()?;
        }
        Ok(())
    }

    /// Has the next start use the verified copy in [`Self::partial_state`].
    pub(super) fn stage_state(&self, description: &str) -> io::Result<()> {
        self.write_report(description)?;
        fs::rename(self.partial_state(), self.dir.join(NEW_STATE))?;
        sync_dir(&self.dir)
    }

    fn swap_state(&self) -> io::Result<()> {
        let report = self.dir.join(REPORT);
        if report.exists() {
            let archive = self.archive_for(&report)?;
            self.archive_state(&archive)?;
            // The report moves last, because the archive is named after it.
            for name in [PINNED_TABLES, quarantine::FILE, DISMISSED_REPORT, REPORT] {
                if self.dir.join(name).exists() {
                    fs::rename(self.dir.join(name), archive.join(name))?;
                    sync_dir(&archive)?;
                    sync_dir(&self.dir)?;
                }
            }
        } else if self.state().exists() {
            // The copy is already in a mount point, or an earlier release has repaired the state since.
            return self.remove_new_state();
        }
        if self.state().exists() {
            self.remove_new_state()?;
        } else {
            fs::rename(self.dir.join(NEW_STATE), self.state())?;
        }
        tracing::warn!("replaced the damaged state with the leader's copy");
        sync_dir(&self.dir)
    }

    /// Moves the state into `archive`. A mount point cannot move, so it gets the new state's files instead.
    fn archive_state(&self, archive: &Path) -> io::Result<()> {
        let state = self.state();
        if !state.exists() || mounts::try_rename(&state, &archive.join(STATE))? {
            sync_dir(archive)?;
            return sync_dir(&self.dir);
        }
        mounts::archive_files(&state, &archive.join(STATE))?;
        mounts::replace_database(&self.dir.join(NEW_STATE), &state).map_err(|error| {
            let message = format!("cannot copy {NEW_STATE} to the mount point {}: {error}", state.display());
            io::Error::new(error.kind(), message)
        })
    }

    fn remove_new_state(&self) -> io::Result<()> {
        // A half-deleted copy could pass for a complete one.
        fs::rename(self.dir.join(NEW_STATE), self.partial_state())?;
        sync_dir(&self.dir)?;
        remove_tree(&self.partial_state())
    }

    /// Creates the archive that is named after the modification time of `path`.
    fn archive_for(&self, path: &Path) -> io::Result<PathBuf> {
        let modified = fs::metadata(path)?.modified()?;
        let modified_ms = modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let archive = self.dir.join(ARCHIVE).join(modified_ms.to_string());
        fs::create_dir_all(&archive)?;
        File::create(archive.join(REPLACED))?;
        sync_dir(&self.dir.join(ARCHIVE))?;
        Ok(archive)
    }

    /// Archives the damaged log of a replica that has rejoined its peers, if there is one.
    pub(crate) fn archive_replaced_log(&self) -> io::Result<()> {
        let Some(log) = self.raft.replaced_log() else { return Ok(()) };
        let archive = self.archive_for(&log)?;
        fs::write(archive.join(REPORT), "the Raft log was damaged\n")?;
        fs::create_dir_all(archive.join("raft"))?;
        let destination = archive.join("raft/log");
        if mounts::try_rename(&log, &destination)? {
            return Ok(());
        }
        mounts::archive_files(&log, &destination)?;
        remove_tree(&log)
    }

    /// Archives the log that an earlier repair replaced, even if the replica has yet to catch up.
    pub(super) fn archive_earlier_log(&self) -> io::Result<()> {
        let Some(log) = self.raft.replaced_log() else { return Ok(()) };
        let archive = self.archive_for(&log)?;
        self.archive_replaced_log()?;
        fs::remove_file(archive.join(REPLACED))
    }

    /// Archives a damaged snapshot, which this node had not acknowledged.
    pub(super) fn archive_snapshots(&self, description: &str) -> io::Result<()> {
        let archive = self.archive_for(&self.dir.join("raft/incoming"))?;
        fs::write(archive.join(REPORT), description)?;
        self.raft.move_snapshots_aside(&archive.join("raft"))
    }

    /// Hard-links the tables until startup has succeeded. RocksDB treats a truncated manifest as a torn
    /// write, and deletes the tables that the remainder does not list.
    pub(crate) fn pin_tables(&self) {
        let pinned = self.dir.join(PINNED_TABLES);
        for entry in fs::read_dir(self.state()).into_iter().flatten().flatten() {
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

    /// Releases the pinned tables, unless the state is damaged.
    pub(crate) fn unpin_tables(&self) {
        if !self.dir.join(REPORT).exists()
            && let Err(error) = remove_tree(&self.dir.join(PINNED_TABLES))
        {
            tracing::warn!(%error, "cannot delete {PINNED_TABLES}");
        }
    }

    /// The archives, oldest first.
    pub(crate) fn archives(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.dir.join(ARCHIVE)).into_iter().flatten().flatten();
        let mut archives: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        archives.retain(|archive| archive.join(REPORT).exists());
        archives.sort();
        archives
    }

    /// The archives that may be deleted while the cluster is healthy, oldest first.
    fn replaced_archives(&self) -> Vec<PathBuf> {
        let mut archives = self.archives();
        archives.retain(|archive| archive.join(REPLACED).exists());
        archives
    }

    /// Deletes the oldest archives. Call it only when the replica has caught up with its cluster.
    pub(crate) fn prune_archives(&self) -> io::Result<()> {
        self.replaced_archives().iter().rev().skip(ARCHIVES_MAX).try_for_each(fs::remove_dir_all)
    }

    /// Deletes the data of archives, oldest first, until `has_space`. Their reports stay.
    pub(crate) fn empty_archives(&self, has_space: impl Fn() -> bool) -> io::Result<()> {
        for data in self.archived_data().iter().filter(|data| data.exists()) {
            if has_space() {
                break;
            }
            tracing::warn!(files = %data.display(), "deleting damaged files that were replaced, to free space");
            remove_tree(data)?;
        }
        Ok(())
    }

    fn archived_data(&self) -> Vec<PathBuf> {
        let archives = self.replaced_archives();
        archives.iter().flat_map(|archive| ARCHIVED_DATA.map(|name| archive.join(name))).collect()
    }

    /// The space that [`Self::empty_archives`] and [`Self::drop_state`] would free on the data directory's disk.
    pub(super) fn reclaimable_bytes(&self) -> u64 {
        let mut dirs = self.archived_data();
        dirs.extend([self.state(), self.dir.join(PINNED_TABLES)]);
        let device = fs::metadata(&self.dir).map(|metadata| metadata.dev()).ok();
        let mut inodes = HashSet::new();
        let mut bytes = 0;
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                match entry.metadata() {
                    Ok(metadata) if Some(metadata.dev()) != device => {}
                    Ok(metadata) if metadata.is_dir() => dirs.push(entry.path()),
                    Ok(metadata) if inodes.insert(metadata.ino()) => bytes += metadata.blocks() * 512,
                    _ => {}
                }
            }
        }
        bytes
    }

    /// Deletes the damaged state, which must not be open. The report stays.
    pub(super) fn drop_state(&self) -> io::Result<()> {
        remove_tree(&self.partial_state())?;
        // A half-deleted database could pass for an older one.
        if self.state().exists() && !mounts::try_rename(&self.state(), &self.partial_state())? {
            mounts::remove_database(&self.state())?;
        }
        sync_dir(&self.dir)?;
        remove_tree(&self.partial_state())?;
        remove_tree(&self.dir.join(PINNED_TABLES))
    }
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Removes a directory with its contents, if it exists.
pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    if path.exists() { fs::remove_dir_all(path) } else { Ok(()) }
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

    fn replica(files: &[&str]) -> (TempDir, ReplicaFiles) {
        let dir = TempDir::new().unwrap();
        for name in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        let files = ReplicaFiles::new(dir.path());
        (dir, files)
    }

    #[test]
    fn swap_resumes_after_a_crash_at_any_step() {
        let steps: [&[&str]; 3] = [&["state/old", REPORT], &[REPORT], &[]];
        for remaining in steps {
            let (dir, files) = replica(&[remaining, &["state.new/new", "raft/log/votes"]].concat());

            files.recover().unwrap();

            assert!(files.state().join("new").exists() && !files.state().join("old").exists());
            assert!(dir.path().join("raft/log/votes").exists());
            assert_eq!(files.report(), None);
        }
    }

    #[test]
    fn files_of_a_running_node_are_not_swapped() {
        let (dir, files) = replica(&["state/old", "state.new/new", REPORT, "raft/log/LOCK"]);
        let lock = File::open(dir.path().join("raft/log/LOCK")).unwrap();
        lock.lock().unwrap();
        files.recover().unwrap_err();
        assert!(files.state().join("old").exists());

        lock.unlock().unwrap();
        files.recover().unwrap();
        assert!(files.archives()[0].join("state/old").exists());
    }

    #[test]
    fn unverified_or_outdated_copy_is_discarded() {
        let (dir, files) = replica(&["state/current", "state.new/outdated", "state.partial/unverified"]);

        files.recover().unwrap();

        assert!(files.state().join("current").exists());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn survivor_of_a_lost_quorum_gets_its_log_back() {
        let (dir, files) = replica(&["raft/has-peers", "raft/force-new-cluster", "raft/log.damaged/votes"]);
        files.recover().unwrap();
        assert!(dir.path().join("raft/log/votes").exists());
    }

    #[test]
    fn only_replaced_archives_are_deleted() {
        let (dir, files) = replica(&["damaged/0/damage.txt", "damaged/0/state/last-copy"]);
        let archives = ["0", "1", "2", "3", "4"].map(|name| dir.path().join(ARCHIVE).join(name));
        for archive in &archives[1..] {
            fs::create_dir_all(archive.join(STATE)).unwrap();
            fs::write(archive.join(REPORT), "").unwrap();
            fs::write(archive.join(REPLACED), "").unwrap();
        }

        files.prune_archives().unwrap();
        files.empty_archives(|| false).unwrap();

        assert_eq!(files.archives(), [&archives[..1], &archives[2..]].concat());
        assert!(archives[0].join("state/last-copy").exists());
        assert!(!archives[4].join(STATE).exists());
    }
}
