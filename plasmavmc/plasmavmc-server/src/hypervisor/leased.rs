//! Leased guests, which must stop when the node's lease expires. Their guards enforce this independently of
//! this process, and this process kills guests whose guards are stalled.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::task::spawn_blocking;

use super::{
    Hypervisor,
    guest::Guest,
    guest_dir::{GuestDir, create_private_dir, write_json},
    lease::{Lease, boot_id},
    protocol::INCOMING,
};

/// A directory on tmpfs. Its parent is world-writable, so its owner must be checked.
const SHM_DIR: &str = "/dev/shm/plasmavmc";
/// The lease file in the data directory, used if [`SHM_DIR`] is not.
const FALLBACK_FILE: &str = "lease";
const STARTUP_EXTENSION: &str = "starting";

/// Returns the path of a data directory's lease file. It is kept in memory, because a slow or full disk would
/// otherwise stop all leased guests.
pub(super) fn lease_path(data_dir: &Path) -> PathBuf {
    shm_lease_path(data_dir).unwrap_or_else(|error| {
        tracing::warn!(folder = SHM_DIR, %error, "a slow or full disk will stop recoverable guests, because their lease is stored on it");
        data_dir.join(FALLBACK_FILE)
    })
}

fn shm_lease_path(data_dir: &Path) -> io::Result<PathBuf> {
    let dir = Path::new(SHM_DIR);
    create_private_dir(dir)?;
    let metadata = fs::symlink_metadata(dir)?;
    let data_metadata = fs::metadata(data_dir)?;
    if !metadata.is_dir() || metadata.uid() != 0 || metadata.mode() & 0o077 != 0 {
        return Err(io::Error::other("another user owns this directory"));
    }
    // Use the inode, so that every path to the data directory yields the same file.
    Ok(dir.join(format!("{}-{}", data_metadata.dev(), data_metadata.ino())))
}

/// The file from which the guards of leased guests read their deadline.
#[derive(Debug)]
pub(crate) struct LeaseFile(PathBuf);

impl LeaseFile {
    /// Returns the file that an earlier process has left, if any.
    pub(crate) fn inherited(data_dir: &Path) -> Option<Self> {
        let path = shm_lease_path(data_dir).unwrap_or_else(|_unusable| data_dir.join(FALLBACK_FILE));
        path.exists().then_some(Self(path))
    }

    /// Lets leased guests run until `deadline`, measured from the node's boot.
    pub(crate) async fn write(&self, deadline: Duration) -> io::Result<()> {
        let path = self.0.clone();
        let write_file = move || {
            let until_ms = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
            write_json(&path, &Lease { boot: boot_id()?, until_ms })
        };
        spawn_blocking(write_file).await?
    }

    /// Removes the file once no guest on this node is leased.
    pub(crate) fn remove(&self) {
        let _removed = fs::remove_file(&self.0);
    }

    /// Records that a process is starting. Returns false if the previous start never finished.
    pub(crate) fn begin_startup(&self) -> bool {
        fs::File::create_new(self.0.with_extension(STARTUP_EXTENSION)).is_ok()
    }

    pub(crate) fn finish_startup(&self) {
        let _removed = fs::remove_file(self.0.with_extension(STARTUP_EXTENSION));
    }
}

impl Hypervisor {
    pub(crate) fn lease_file(&self) -> LeaseFile {
        LeaseFile(self.0.lease_path.clone())
    }

    /// Kills all leased guests and waits for them to exit.
    pub(crate) async fn kill_leased_guests(&self) -> io::Result<()> {
        for id in self.guest_ids().await? {
            let Some(dir) = GuestDir::open(self.guest_path(id))? else { continue };
            // A guest without a record may be leased, so assume that it is.
            let was_leased = dir.record()?.is_none_or(|record| record.order.is_leased);
            if was_leased && !dir.has_mark(INCOMING)? && !dir.is_released()? && dir.has_process()? {
                tracing::warn!(instance = %id, "stopping a guest, because it may have been started elsewhere");
                dir.kill_processes().await?;
            }
        }
        Ok(())
    }
}

impl Guest {
    /// Lets the guest run regardless of the node's lease.
    pub(crate) fn release_from_lease(&self) -> io::Result<()> {
        self.dir().release_from_lease()
    }

    /// Kills a leased guest whose guard is stopped and therefore cannot enforce the lease.
    pub(crate) async fn ensure_is_guarded(&self) -> io::Result<()> {
        let spec = self.spec();
        let dir = self.dir();
        if spec.is_leased && dir.is_guard_stopped()? && !dir.is_released()? {
            tracing::warn!(instance = %spec.id, "stopping a guest, because its guard was stopped");
            dir.kill_processes().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use nix::unistd::geteuid;
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn unfinished_startup_is_remembered_until_one_finishes() {
        let dir = TempDir::new().unwrap();
        let file = LeaseFile(dir.path().join(FALLBACK_FILE));
        assert!(file.begin_startup());
        assert!(!file.begin_startup());
        file.finish_startup();
        assert!(file.begin_startup());
    }

    #[test]
    #[ignore = "needs root"]
    fn lease_is_in_memory_and_unique_per_data_dir() {
        let data_dir = TempDir::new().unwrap();
        let other_dir = TempDir::new().unwrap();
        assert!(geteuid().is_root(), "leases in shared memory need root");
        let path = lease_path(data_dir.path());
        assert!(path.starts_with(SHM_DIR), "{}", path.display());
        assert_eq!(path, lease_path(&data_dir.path().join(".")));
        assert_ne!(path, lease_path(other_dir.path()));
    }
}
