//! The message channel between the old and the new process, which also passes sockets (`SCM_RIGHTS`,
//! unix(7)).
//!
//! Each message is one packet of JSON. Message names are part of the protocol, and changing their meaning
//! requires a new [`VERSION`].

use std::{
    io::{self, IoSlice, IoSliceMut},
    os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd},
    sync::Arc,
};

use nix::{
    cmsg_space,
    sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg},
};
use serde::{Deserialize, Serialize};
use tokio::{io::Interest, net::UnixStream};

/// The version of the takeover protocol.
pub(super) const VERSION: u32 = 1;
/// The maximum number of sockets per message. The kernel's limit is 253 (`SCM_MAX_FD`).
pub(super) const SOCKETS_MAX: usize = 250;
const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// The protocol's messages, in the order in which they are sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Message {
    /// The new process requests a takeover.
    Hello { version: u32 },
    /// The old process sends a batch of sockets, with one name per socket.
    Sockets { names: Vec<String> },
    /// The old process has sent all its sockets.
    Complete,
    /// The new process is ready for clients.
    Serving,
    /// The old process releases control and sends its final note.
    Yours { note: String },
}

/// A connection to the other process. It closes at the latest when that process exits.
#[derive(Debug)]
pub(super) struct Channel(UnixStream);

impl Channel {
    /// Wraps a `SOCK_SEQPACKET` socket, which preserves message boundaries.
    pub(super) fn new(stream: UnixStream) -> Self {
        Self(stream)
    }

    pub(super) fn peer_pid(&self) -> Option<i32> {
        self.0.peer_cred().ok()?.pid()
    }

    /// Sends a message with at most [`SOCKETS_MAX`] sockets.
    pub(super) async fn send(&self, message: &Message, sockets: &[Arc<OwnedFd>]) -> io::Result<()> {
        let payload = serde_json::to_vec(message)?;
        let sockets: Vec<RawFd> = sockets.iter().map(|socket| socket.as_raw_fd()).collect();
        let write = || {
            let rights = [ControlMessage::ScmRights(&sockets)];
            let rights: &[ControlMessage<'_>] = if sockets.is_empty() { &[] } else { &rights };
            let slices = [IoSlice::new(&payload)];
            let result = sendmsg::<()>(self.0.as_raw_fd(), &slices, rights, MsgFlags::MSG_NOSIGNAL, None);
            result.map_err(io::Error::from)
        };
        self.0.async_io(Interest::WRITABLE, write).await.map(drop)
    }

    /// Receives the next message and its sockets. Returns `None` if the peer has exited or closed the
    /// channel.
    pub(super) async fn receive(&self) -> io::Result<Option<(Message, Vec<OwnedFd>)>> {
        let mut payload = vec![0; MESSAGE_BYTES_MAX];
        let mut control_buffer = cmsg_space!([RawFd; SOCKETS_MAX]);
        let read = || receive_packet(self.0.as_raw_fd(), &mut payload, &mut control_buffer);
        let (len, sockets) = self.0.async_io(Interest::READABLE, read).await?;
        match len {
            0 => Ok(None),
            _ => Ok(Some((serde_json::from_slice(&payload[..len])?, sockets))),
        }
    }

    /// Waits until the channel closes, discarding any messages.
    pub(super) async fn closed(&self) {
        while let Ok(Some(_)) = self.receive().await {}
    }
}

fn receive_packet(
    socket: RawFd,
    payload: &mut [u8],
    control_buffer: &mut [u8],
) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut slices = [IoSliceMut::new(payload)];
    let message = recvmsg::<()>(socket, &mut slices, Some(control_buffer), MsgFlags::MSG_CMSG_CLOEXEC)?;
    let mut sockets = Vec::new();
    for control_message in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(fds) = control_message {
            // SAFETY: the kernel has just created these descriptors for this process, so they have no other
            // owner.
            sockets.extend(fds.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }));
        }
    }
    Ok((message.bytes, sockets))
}
