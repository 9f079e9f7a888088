//! What can be learned about, and done to, a QEMU process without its monitor.

use std::{fs, io, path::Path, time::Duration};

use tokio::time::timeout;
use uuid::Uuid;

use super::{Hypervisor, guest_dir::GuestDir};

/// How long a killed guest gets to exit and release its memory.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

/// A QEMU process's use of storage, as the kernel reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StorageActivity {
    /// The bytes that it has read from and written to storage.
    pub(crate) transferred_bytes: u64,
    /// Whether a thread is in an uninterruptible wait, as for a drive or an NFS server.
    pub(crate) is_waiting: bool,
}

impl Hypervisor {
    /// Returns `None` if the guest's process cannot be inspected, usually because it has exited. Blocking.
    pub(crate) fn storage_activity(&self, id: Uuid) -> Option<StorageActivity> {
        let pid = GuestDir::open(self.guest_path(id)).ok()??.guest_pid().ok()??;
        Some(read_activity(Path::new(&format!("/proc/{}", pid.as_raw_nonzero()))))
    }

    /// Ensures that a guest executes nothing more. Its process may remain for as long as a drive hangs.
    pub(crate) async fn fence(&self, id: Uuid) -> io::Result<()> {
        let Some(dir) = GuestDir::open(self.guest_path(id))? else { return Ok(()) };
        dir.signal_guest()?;
        timeout(EXIT_TIMEOUT, dir.kill_processes()).await.unwrap_or(Ok(()))
    }

    /// Sends a guest's processes the kill signal, without waiting for them to exit.
    pub(crate) fn signal_kill(&self, id: Uuid) -> io::Result<()> {
        GuestDir::open(self.guest_path(id))?.map_or(Ok(()), |dir| dir.signal_kill())
    }
}

/// Reads a process's directory in `/proc`. A kernel without I/O accounting yields no bytes.
fn read_activity(process: &Path) -> StorageActivity {
    let counters = fs::read_to_string(process.join("io")).unwrap_or_default();
    let threads = fs::read_dir(process.join("task")).into_iter().flatten().flatten();
    let mut stats = threads.filter_map(|thread| fs::read(thread.path().join("stat")).ok());
    StorageActivity {
        transferred_bytes: parse_transferred_bytes(&counters),
        is_waiting: stats.any(|stat| is_uninterruptible(&String::from_utf8_lossy(&stat))),
    }
}

/// See proc_pid_io(5).
fn parse_transferred_bytes(counters: &str) -> u64 {
    let values = counters.lines().filter_map(|line| line.split_once(": "));
    let transfers = values.filter(|(name, _)| ["read_bytes", "write_bytes"].contains(name));
    transfers.filter_map(|(_, bytes)| bytes.parse().ok()).fold(0, u64::wrapping_add)
}

/// See proc_pid_stat(5). The state follows the name, which may contain parentheses.
fn is_uninterruptible(stat: &str) -> bool {
    stat.rsplit_once(')').is_some_and(|(_, fields)| fields.trim_start().starts_with('D'))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn activity_counts_only_storage_and_any_waiting_thread() {
        let process = TempDir::new().unwrap();
        let add_thread = |id: &str, stat: &str| {
            let dir = process.path().join("task").join(id);
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("stat"), stat).unwrap();
        };
        let counters = "rchar: 900\nwchar: 800\nread_bytes: 20\nwrite_bytes: 3\ncancelled_write_bytes: 7\n";
        fs::write(process.path().join("io"), counters).unwrap();
        add_thread("1", "1 (a) D (b) T 1 1");
        assert_eq!(
            read_activity(process.path()),
            StorageActivity { transferred_bytes: 23, is_waiting: false }
        );

        add_thread("2", "2 (worker) D 1 1");
        assert!(read_activity(process.path()).is_waiting);
    }
}
