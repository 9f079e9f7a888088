//! Monitors changes to interfaces.

use std::io;

use tokio::io::unix::AsyncFd;

use super::{links::LinkEvents, netlink::Netlink};

/// Hears what happens to the interfaces of a machine.
#[derive(Debug)]
pub(crate) struct LinkMonitor(AsyncFd<Netlink>);

impl LinkMonitor {
    pub(crate) fn open() -> io::Result<Self> {
        // SAFETY: the socket is the listener's own, which neither replaces nor closes it.
        Ok(Self(unsafe { AsyncFd::register(Netlink::listen()?) }?))
    }

    /// Waits until something has happened, and adds it to the news. One that is dropped loses nothing.
    pub(crate) async fn hear(&mut self, news: &mut LinkEvents) -> io::Result<()> {
        let mut ready = self.0.readable_mut().await?;
        news.hear(ready.get_inner_mut())?;
        ready.clear_ready();
        Ok(())
    }
}
