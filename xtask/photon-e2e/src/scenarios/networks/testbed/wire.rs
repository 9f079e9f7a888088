//! A guest's interface as whoever listens there has it, and as whoever writes frames by hand.

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::{
    errno::Errno,
    ifaddrs::getifaddrs,
    sys::socket::{
        AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, bind, recv, send, setsockopt, socket,
        sockopt::RcvBufForce,
    },
};

const INTERFACE: &str = "eth0";
/// Large segments pass in one piece.
const FRAME_BYTES_MAX: usize = 70_000;
/// Frames that nobody has read yet. Once there are more, all others are missing.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// Everything that passes waits here to be read.
#[derive(Debug)]
pub(in crate::scenarios) struct Wire(OwnedFd);

impl Wire {
    /// Begins to listen, in the network namespace of this thread.
    ///
    /// # Errors
    /// When there is no such interface.
    pub(super) fn open() -> io::Result<Self> {
        let mut known = getifaddrs()?.filter(|known| known.interface_name == INTERFACE);
        let place = known.find_map(|known| known.address?.as_link_addr().copied());
        let place = place.ok_or(io::ErrorKind::NotFound)?;
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        let socket = socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll)?;
        setsockopt(&socket, RcvBufForce, &WAITING_BYTES_MAX)?;
        bind(socket.as_raw_fd(), &place)?;
        Ok(Self(socket))
    }

    /// Sends a frame as it is.
    ///
    /// # Errors
    /// When the interface is down, or the frame larger than it takes.
    pub(in crate::scenarios) fn send(&self, frame: &[u8]) -> io::Result<()> {
        Ok(send(self.0.as_raw_fd(), frame, MsgFlags::empty()).map(drop)?)
    }

    /// The frames that have passed since the last look, in both directions. Those that were sent here are not among them.
    ///
    /// # Errors
    /// When the interface is gone.
    pub(in crate::scenarios) fn frames(&self) -> io::Result<Vec<Vec<u8>>> {
        let (mut frames, mut frame) = (Vec::new(), vec![0; FRAME_BYTES_MAX]);
        loop {
            match recv(self.0.as_raw_fd(), &mut frame, MsgFlags::empty()) {
                Ok(bytes) => frames.push(frame[..bytes].to_vec()),
                Err(Errno::EAGAIN) => return Ok(frames),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Whether some bytes are in a frame.
pub(in crate::scenarios) fn holds(frame: &[u8], bytes: &[u8]) -> bool {
    frame.windows(bytes.len()).any(|part| part == bytes)
}
