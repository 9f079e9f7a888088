//! Monitors changes to interfaces.

use std::io;

use tokio::io::unix::AsyncFd;

use super::{links::LinkEvents, netlink::Netlink};

/// An asynchronous subscription to link events.
#[derive(Debug)]
pub(crate) struct LinkMonitor(AsyncFd<Netlink>);

impl LinkMonitor {
    pub(crate) fn open() -> io::Result<Self> {
        // SAFETY: `Netlink` owns the socket, and neither replaces nor closes it while it is registered.
        Ok(Self(unsafe { AsyncFd::register(Netlink::listen()?) }?))
    }

    /// Waits for link events and adds them to `events`. Cancel-safe.
    pub(crate) async fn receive(&mut self, events: &mut LinkEvents) -> io::Result<()> {
        let mut ready = self.0.readable_mut().await?;
        events.read_pending(ready.get_inner_mut())?;
        ready.clear_ready();
        Ok(())
    }
}
