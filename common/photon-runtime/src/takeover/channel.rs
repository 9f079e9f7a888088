//! The message channel between both processes, which also passes sockets (`SCM_RIGHTS`, unix(7)).
//!
//! Each message is one packet of JSON. What a message is called stays; another meaning gets another [`VERSION`].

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

/// What this program speaks.
pub(super) const VERSION: u32 = 1;
/// Sockets in one message. The kernel takes 253 (`SCM_MAX_FD`).
pub(super) const SOCKETS_MAX: usize = 250;
const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// In the order in which they are sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Message {
    /// The new process wants to take over.
    Hello { version: u32 },
    /// The old one gives it sockets; here is what each is for.
    Sockets { names: Vec<String> },
    /// These were all.
    Complete,
    /// The new one is ready for clients.
    Serving,
    /// The old one says nothing any more, but this.
    Yours { note: String },
}

/// A connection to the other process. It ends with that process at the latest.
#[derive(Debug)]
pub(super) struct Channel(UnixStream);

impl Channel {
    /// Over a socket that keeps packets apart.
    pub(super) fn new(stream: UnixStream) -> Self {
        Self(stream)
    }

    /// The other process's id.
    pub(super) fn peer(&self) -> Option<i32> {
        self.0.peer_cred().ok()?.pid()
    }

    /// Sends a message with at most [`SOCKETS_MAX`] sockets.
    pub(super) async fn send(&self, message: &Message, sockets: &[Arc<OwnedFd>]) -> io::Result<()> {
        let text = serde_json::to_vec(message)?;
        let sockets: Vec<RawFd> = sockets.iter().map(|socket| socket.as_raw_fd()).collect();
        let write = || {
            let rights = [ControlMessage::ScmRights(&sockets)];
            let rights: &[ControlMessage<'_>] = if sockets.is_empty() { &[] } else { &rights };
            let pieces = [IoSlice::new(&text)];
            let sent = sendmsg::<()>(self.0.as_raw_fd(), &pieces, rights, MsgFlags::MSG_NOSIGNAL, None);
            sent.map_err(io::Error::from)
        };
        self.0.async_io(Interest::WRITABLE, write).await.map(drop)
    }

    /// The next message with its sockets; `None`: the other process has ended, or has nothing more to say.
    pub(super) async fn receive(&self) -> io::Result<Option<(Message, Vec<OwnedFd>)>> {
        let mut text = vec![0; MESSAGE_BYTES_MAX];
        let mut room = cmsg_space!([RawFd; SOCKETS_MAX]);
        let read = || read(self.0.as_raw_fd(), &mut text, &mut room);
        let (bytes, sockets) = self.0.async_io(Interest::READABLE, read).await?;
        match bytes {
            0 => Ok(None),
            _ => Ok(Some((serde_json::from_slice(&text[..bytes])?, sockets))),
        }
    }

    /// Waits until the other process has ended.
    pub(super) async fn ended(&self) {
        while let Ok(Some(_)) = self.receive().await {}
    }
}

fn read(line: RawFd, text: &mut [u8], room: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut pieces = [IoSliceMut::new(text)];
    let received = recvmsg::<()>(line, &mut pieces, Some(room), MsgFlags::MSG_CMSG_CLOEXEC)?;
    let mut sockets = Vec::new();
    for part in received.cmsgs()? {
        if let ControlMessageOwned::ScmRights(numbers) = part {
            // SAFETY: the kernel has just made these descriptors for this process, and nobody else knows their numbers.
            sockets.extend(numbers.into_iter().map(|number| unsafe { OwnedFd::from_raw_fd(number) }));
        }
    }
    Ok((received.bytes, sockets))
}
