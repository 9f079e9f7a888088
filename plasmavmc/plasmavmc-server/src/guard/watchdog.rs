//! The fencing watchdog: stops a guest whose node may have been declared failed. When in doubt, it stops the
//! guest.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    lease::{Lease, boot_id, since_boot},
    protocol::{INCOMING, RELEASED},
};

/// A guard's view of the node's lease.
#[derive(Debug)]
pub(super) struct Watchdog {
    file: PathBuf,
    boot_id: String,
    deadline: Duration,
    may_be_incoming: bool,
}

impl Watchdog {
    /// Watches the lease in `file`, which PlasmaVMC renews periodically.
    pub(super) fn new(file: &Path) -> io::Result<Self> {
        Ok(Self {
            file: file.to_owned(),
            boot_id: boot_id()?,
            deadline: Duration::ZERO,
            may_be_incoming: true,
        })
    }

    /// Whether the guest must be stopped.
    pub(super) fn is_expired(&mut self) -> bool {
        self.may_be_incoming = self.may_be_incoming && Path::new(INCOMING).exists();
        if self.may_be_incoming {
            return false;
        }
        // If the file cannot be read, the previous deadline applies.
        let stored = fs::read(&self.file).ok().and_then(|data| serde_json::from_slice::<Lease>(&data).ok());
        if let Some(lease) = stored.filter(|lease| lease.boot == self.boot_id) {
            self.deadline = Duration::from_millis(lease.until_ms);
        }
        let is_past_deadline = since_boot().map_or(true, |now| now >= self.deadline);
        // The guest may have been released from the lease in the meantime.
        is_past_deadline && !Path::new(RELEASED).exists()
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn guest_runs_until_last_written_deadline() {
        let dir = TempDir::new().unwrap();
        let file = dir.path().join("lease");
        let mut watchdog = Watchdog::new(&file).unwrap();
        assert!(watchdog.is_expired(), "there is no lease yet");
        let write = |boot: &str, deadline: Duration| {
            let until_ms = deadline.as_millis().try_into().unwrap();
            fs::write(&file, serde_json::to_vec(&Lease { boot: boot.to_owned(), until_ms }).unwrap())
                .unwrap();
        };
        let now = since_boot().unwrap();
        let hour = Duration::from_secs(3_600);
        write("another boot ID", now + hour);
        assert!(watchdog.is_expired());
        write(&boot_id().unwrap(), now + hour);
        assert!(!watchdog.is_expired());
        fs::write(&file, "{").unwrap();
        assert!(!watchdog.is_expired());
        write(&boot_id().unwrap(), now);
        assert!(watchdog.is_expired());
    }
}
