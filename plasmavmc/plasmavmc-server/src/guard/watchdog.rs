//! The fencing watchdog: stops a guest whose node may have been declared failed. Whoever is not sure ends it.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    lease::{Lease, boot, since_boot},
    protocol::{INCOMING, RELEASED},
};

/// What a guard knows of the lease of its guest.
#[derive(Debug)]
pub(super) struct Watchdog {
    file: PathBuf,
    boot: String,
    until: Duration,
    may_be_incoming: bool,
}

impl Watchdog {
    /// `file`: where the lease is written again and again.
    pub(super) fn new(file: &Path) -> io::Result<Self> {
        Ok(Self { file: file.to_owned(), boot: boot()?, until: Duration::ZERO, may_be_incoming: true })
    }

    /// Whether the guest may not run any more.
    pub(super) fn is_over(&mut self) -> bool {
        self.may_be_incoming = self.may_be_incoming && Path::new(INCOMING).exists();
        if self.may_be_incoming {
            return false;
        }
        // What was read last counts on while the file cannot be read.
        let read = fs::read(&self.file).ok().and_then(|data| serde_json::from_slice::<Lease>(&data).ok());
        if let Some(lease) = read.filter(|lease| lease.boot == self.boot) {
            self.until = Duration::from_millis(lease.until_ms);
        }
        let is_late = since_boot().map_or(true, |now| now >= self.until);
        // Somebody may have said meanwhile that it runs without a lease.
        is_late && !Path::new(RELEASED).exists()
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn guest_may_run_until_the_time_that_was_written_last() {
        let folder = TempDir::new().unwrap();
        let file = folder.path().join("lease");
        let mut watchdog = Watchdog::new(&file).unwrap();
        assert!(watchdog.is_over(), "nobody has said that it may run");
        let write = |boot: &str, until: Duration| {
            let until_ms = until.as_millis().try_into().unwrap();
            fs::write(&file, serde_json::to_vec(&Lease { boot: boot.to_owned(), until_ms }).unwrap())
                .unwrap();
        };
        let (now, hour) = (since_boot().unwrap(), Duration::from_secs(3_600));
        write("another start of the machine", now + hour);
        assert!(watchdog.is_over());
        write(&boot().unwrap(), now + hour);
        assert!(!watchdog.is_over());
        fs::write(&file, "{").unwrap();
        assert!(!watchdog.is_over());
        write(&boot().unwrap(), now);
        assert!(watchdog.is_over());
    }
}
