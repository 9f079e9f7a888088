//! Waits for possible changes of the node's addresses and default route.
//!
//! Listing them costs more with every interface, and a node has one per guest. So they are listed only after the
//! kernel has announced a change (rtnetlink(7)).

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
    time::Duration,
};

use nix::{
    libc::{RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_ROUTE, RTMGRP_IPV6_IFADDR, RTMGRP_IPV6_ROUTE, RTMGRP_LINK},
    sys::socket::{
        AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, socket,
    },
};
use photon_runtime::next_tick;
use tokio::{io::unix::AsyncFd, time::timeout};

/// The minimum interval between two changes, because each renewal of a virtual IP is announced too.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The kernel removes some routes without an announcement.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// More than the socket's queue holds. It ends the reading during a flood of route changes.
const DISCARDS_MAX: usize = 4_096;
const GROUPS: i32 =
    RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR | RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_ROUTE;

/// A subscription to the kernel's announcements. Without a socket, every interval counts as a change.
#[derive(Debug)]
pub(crate) struct AddressChanges(Option<AsyncFd<OwnedFd>>);

impl AddressChanges {
    pub(crate) fn subscribe() -> Self {
        let socket = open_socket().inspect_err(|error| {
            tracing::warn!(%error, "could not subscribe to address changes; polling instead");
        });
        Self(socket.ok())
    }

    /// Waits until something may have changed since the last call returned, or since the subscription.
    pub(crate) async fn changed(&self) {
        let Some(socket) = &self.0 else { return next_tick(INTERVAL_MIN).await };
        let readiness = timeout(RESYNC_INTERVAL, socket.readable()).await;
        next_tick(INTERVAL_MIN).await;
        let Ok(Ok(mut readiness)) = readiness else { return };
        // The content is not needed. An overflow of the queue is an error, and means a change as well.
        let discard = |socket: &AsyncFd<OwnedFd>| Ok(recv(socket.as_raw_fd(), &mut [0], MsgFlags::empty())?);
        for _ in 0..DISCARDS_MAX {
            if readiness.try_io(discard).is_err() {
                break;
            }
        }
    }
}

fn open_socket() -> io::Result<AsyncFd<OwnedFd>> {
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, GROUPS.cast_unsigned()))?;
    // SAFETY: an `OwnedFd` is the same open file for as long as it lives.
    Ok(unsafe { AsyncFd::register(socket) }?)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[tokio::test]
    #[ignore = "needs root, ip"]
    async fn only_announced_changes_wake_the_caller() {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        let changes = AddressChanges::subscribe();

        let status = Command::new("ip").args(["address", "add", "192.0.2.1/32", "dev", "lo"]).status();
        assert!(status.unwrap().success());
        timeout(RESYNC_INTERVAL / 2, changes.changed()).await.unwrap();

        tokio::time::pause();
        timeout(RESYNC_INTERVAL / 2, changes.changed()).await.unwrap_err();
        changes.changed().await;
    }
}
