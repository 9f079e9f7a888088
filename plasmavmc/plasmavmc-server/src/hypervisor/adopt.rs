//! Adopts guests started by an earlier process.

use std::{io, sync::Arc};

use uuid::Uuid;

use super::{GUARD_EXIT_TIMEOUT, Guest, Hypervisor, HypervisorError, guest_dir::GuestDir};

impl Hypervisor {
    /// Adopts a guest that is still running or has exited unobserved. Returns `None` if there is no such
    /// guest, or the node has rebooted since.
    pub(crate) async fn adopt(&self, id: Uuid) -> Result<Option<Guest>, HypervisorError> {
        let Some(dir) = GuestDir::open(self.guest_path(id))?.map(Arc::new) else { return Ok(None) };
        if dir.is_quarantined()? {
            // The guest was still being prepared and was never handed out.
            dir.kill_processes().await?;
            return Ok(None);
        }
        let Some(record) = dir.record()? else {
            return if dir.has_process()? { Err(HypervisorError::IncompatibleVersion) } else { Ok(None) };
        };
        if dir.has_process()? {
            match Guest::connect(Arc::clone(&dir), record.clone(), &self.0.limits).await {
                // A process whose sockets are gone cannot be managed, so it is killed too.
                Err(HypervisorError::Exited) => dir.wait_then_kill(GUARD_EXIT_TIMEOUT).await?,
                connected => return connected.map(Some),
            }
        }
        self.0.limits.remove(id);
        Ok(dir.last_exit()?.map(|exit| Guest::already_exited(dir, record, exit)))
    }

    /// Kills a guest if it is running, even if QEMU is unresponsive.
    pub(crate) async fn kill(&self, id: Uuid) -> io::Result<()> {
        let Some(dir) = GuestDir::open(self.guest_path(id))? else { return Ok(()) };
        dir.kill_processes().await?;
        dir.clear_last_exit()
    }
}
