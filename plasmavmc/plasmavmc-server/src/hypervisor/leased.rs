//! Guests that end when their machine may be taken for lost. Their guards do that, whatever has become of this process; and this process ends those
//! whose guards do nothing.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::task::spawn_blocking;

use super::{
    Hypervisor,
    folder::{Folder, private, write},
    guest::Guest,
    lease::{Lease, boot},
    protocol::INCOMING,
};

/// Where files are that are nowhere but in memory. Everybody may make some there.
const MEMORY: &str = "/dev/shm/plasmavmc";

/// Where it is written until when the guests of a data folder may run. If that were on a disk, all of them would end when it is slow or full.
pub(super) fn place(data_dir: &Path) -> PathBuf {
    in_memory(data_dir).unwrap_or_else(|error| {
        tracing::warn!(folder = MEMORY, %error, "a slow or full disk will stop recoverable guests, because their lease is stored on it");
        data_dir.join("lease")
    })
}

fn in_memory(data_dir: &Path) -> io::Result<PathBuf> {
    let folder = Path::new(MEMORY);
    private(folder)?;
    let (about, own) = (fs::symlink_metadata(folder)?, fs::metadata(data_dir)?);
    if !about.is_dir() || about.uid() != 0 || about.mode() & 0o077 != 0 {
        return Err(io::Error::other("another user owns this folder"));
    }
    // Another process finds the same, whatever it calls the data folder.
    Ok(folder.join(format!("{}-{}", own.dev(), own.ino())))
}

impl Hypervisor {
    /// Lets guests that are leased run until then, counted from the start of the machine.
    pub(crate) async fn lease(&self, until: Duration) -> io::Result<()> {
        let parts = Arc::clone(&self.0);
        let written = move || {
            let until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
            write(&parts.lease, &Lease { boot: boot()?, until_ms })
        };
        spawn_blocking(written).await?
    }

    /// Nothing here is leased any more.
    pub(crate) fn forget_lease(&self) {
        let _gone = fs::remove_file(&self.0.lease);
    }

    /// Ends all guests that are leased. On return, none of them runs.
    pub(crate) async fn end_leased(&self) -> io::Result<()> {
        for id in self.present().await? {
            let Some(folder) = Folder::find(self.place(id))? else { continue };
            // Nobody could say whether one without a record is leased.
            let was_leased = folder.record()?.is_none_or(|record| record.order.is_leased);
            if was_leased && !folder.has_mark(INCOMING)? && !folder.is_released()? && folder.is_inhabited()? {
                tracing::warn!(instance = %id, "stopping a guest, because it may have been started elsewhere");
                folder.clear().await?;
            }
        }
        Ok(())
    }
}

impl Guest {
    /// Lets it run whatever becomes of its machine's lease.
    pub(crate) fn release(&self) -> io::Result<()> {
        self.folder().release()
    }

    /// Ends it if its guard could not, because somebody has stopped that.
    pub(crate) async fn ensure_is_guarded(&self) -> io::Result<()> {
        let (order, folder) = (self.order(), self.folder());
        if order.is_leased && folder.is_guard_stopped()? && !folder.is_released()? {
            tracing::warn!(instance = %order.id, "stopping a guest, because its guard was stopped");
            folder.clear().await?;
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
    #[ignore = "needs root"]
    fn lease_is_in_memory_and_that_of_one_data_folder() {
        let [one, other] = [(); 2].map(|()| TempDir::new().unwrap());
        assert!(geteuid().is_root(), "leases in shared memory need root");
        let found = place(one.path());
        assert!(found.starts_with(MEMORY), "{}", found.display());
        assert_eq!(found, place(&one.path().join(".")));
        assert_ne!(found, place(other.path()));
    }
}
