//! Locates and locks the files of a stopped replica, and provides scratch space outside them.

use std::{
    ffi::OsString,
    fs::{self, File, TryLockError},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use flaredb_raft::RaftDir;
use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
    libc,
};

use super::{SalvageError, io_error};
use crate::{identity, quarantine};

/// A data directory, or an archive in its `damaged/`, that no node can open while this value exists.
#[derive(Debug)]
pub(super) struct StoppedReplica {
    pub(super) dir: PathBuf,
    pub(super) database: PathBuf,
    pub(super) log: PathBuf,
    /// For an archive without a log, this belongs to the node's own directory.
    pub(super) raft: RaftDir,
    service: &'static str,
    _locks: [Option<File>; 2],
}

impl StoppedReplica {
    pub(super) fn lock(dir: &Path, service: &'static str) -> Result<Self, SalvageError> {
        let dir = dir.canonicalize().map_err(io_error(dir))?;
        let archives = dir.parent().filter(|parent| parent.ends_with("damaged"));
        let is_archive = !dir.join(identity::FILE).exists();
        let node_dir = archives.and_then(Path::parent).filter(|_| is_archive).unwrap_or(&dir).to_owned();
        let log_owner = if dir.join("raft/log").exists() { &dir } else { &node_dir };
        let raft = RaftDir::new(log_owner.join("raft"));
        let locks = [
            lock_file(&dir.join("state/LOCK"), &dir, lock_like_rocksdb)?,
            lock_file(&raft.log().join("LOCK"), log_owner, File::try_lock_shared)?,
        ];
        // A repair may have received a new database, or set a damaged log aside.
        let existing = |path: PathBuf| path.exists().then_some(path);
        let database = existing(dir.join("state.new")).unwrap_or_else(|| dir.join("state"));
        let log = existing(log_owner.join("raft/log.damaged")).unwrap_or_else(|| raft.log());
        let replica = Self { dir, database, log, raft, service, _locks: locks };
        let label = fs::read(node_dir.join(identity::FILE)).unwrap_or_default();
        let label: serde_json::Value = serde_json::from_slice(&label).unwrap_or_default();
        if label["service"].as_str().is_some_and(|owner| owner != service) {
            return Err(replica.no_replica());
        }
        Ok(replica)
    }

    pub(super) fn is_quarantined(&self) -> bool {
        self.dir.join(quarantine::FILE).exists()
    }

    pub(super) fn no_replica(&self) -> SalvageError {
        SalvageError::NoReplica { dir: self.dir.clone(), service: self.service }
    }
}

/// Takes a shared lock, which needs no write access. A lock file that does not exist is not held.
fn lock_file(
    path: &Path,
    owner: &Path,
    lock: fn(&File) -> Result<(), TryLockError>,
) -> Result<Option<File>, SalvageError> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result.map_err(io_error(path))?,
    };
    match lock(&file) {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(SalvageError::InUse(owner.to_owned())),
        Err(TryLockError::Error(error)) => Err(io_error(path)(error)),
    }
}

/// RocksDB uses a record lock, which is independent of `flock`.
fn lock_like_rocksdb(file: &File) -> Result<(), TryLockError> {
    let l_type = libc::c_short::try_from(libc::F_RDLCK).unwrap_or_default();
    let whole_file = libc::flock { l_type, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    match fcntl(file, FcntlArg::F_OFD_SETLK(&whole_file)) {
        Ok(_) => Ok(()),
        Err(Errno::EAGAIN | Errno::EACCES) => Err(TryLockError::WouldBlock),
        Err(errno) => Err(TryLockError::Error(errno.into())),
    }
}

/// The private directory `.FILE.scratch` beside the output. It is deleted on drop.
#[derive(Debug)]
pub(super) struct ScratchDir {
    pub(super) path: PathBuf,
    _lock: File,
}

impl ScratchDir {
    /// Creates the directory, or empties the one that a killed command has left.
    pub(super) fn beside(output: &Path, replica: &StoppedReplica) -> Result<Self, SalvageError> {
        let output = std::path::absolute(output).map_err(io_error(output))?;
        let parent = output.parent().unwrap_or(&output);
        let parent = parent.canonicalize().map_err(io_error(parent))?;
        if parent.starts_with(&replica.dir) {
            return Err(SalvageError::OutputInside(replica.dir.clone()));
        }
        let mut name = OsString::from(".");
        name.push(output.file_name().unwrap_or_default());
        name.push(".scratch");
        let path = parent.join(name);
        let lock = create_locked(&path).map_err(io_error(&path))?;
        Ok(Self { path, _lock: lock })
    }
}

fn create_locked(path: &Path) -> io::Result<File> {
    let lock = || {
        let dir = File::open(path)?;
        dir.try_lock().map_err(|_held| io::Error::other("another command is saving into the same file"))?;
        io::Result::Ok(dir)
    };
    if path.exists() {
        let _old_lock = lock()?;
        fs::remove_dir_all(path)?;
    }
    fs::DirBuilder::new().mode(0o700).create(path)?;
    lock()
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            let path = self.path.display();
            photon_runtime::output::remark(&format!("{path} holds records, and was not removed: {error}"));
        }
    }
}
