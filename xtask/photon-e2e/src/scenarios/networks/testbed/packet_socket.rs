//! Captures and injects raw frames on a guest's interface.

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
/// Allows for segmentation offload, which produces frames larger than the MTU.
const FRAME_BYTES_MAX: usize = 70_000;
/// The kernel drops further frames once the buffer is full.
const RECEIVE_BUFFER_BYTES: usize = 64 << 20;

/// An `AF_PACKET` socket that buffers every frame on the interface.
#[derive(Debug)]
pub(in crate::scenarios) struct PacketSocket(OwnedFd);

impl PacketSocket {
    /// Starts capturing in this thread's network namespace.
    pub(super) fn open() -> io::Result<Self> {
        let mut interfaces = getifaddrs()?.filter(|interface| interface.interface_name == INTERFACE);
        let address = interfaces.find_map(|interface| interface.address?.as_link_addr().copied());
        let address = address.ok_or(io::ErrorKind::NotFound)?;
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        let socket = socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll)?;
        setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER_BYTES)?;
        bind(socket.as_raw_fd(), &address)?;
        Ok(Self(socket))
    }

    /// Sends a raw frame.
    pub(in crate::scenarios) fn send(&self, frame: &[u8]) -> io::Result<()> {
        Ok(send(self.0.as_raw_fd(), frame, MsgFlags::empty()).map(drop)?)
    }

    /// Returns the frames captured in either direction since the last call, except those sent through this
    /// socket.
    pub(in crate::scenarios) fn frames(&self) -> io::Result<Vec<Vec<u8>>> {
        let mut frames = Vec::new();
        let mut frame = vec![0; FRAME_BYTES_MAX];
        loop {
            match recv(self.0.as_raw_fd(), &mut frame, MsgFlags::empty()) {
                Ok(bytes) => frames.push(frame[..bytes].to_vec()),
                Err(Errno::EAGAIN) => return Ok(frames),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

pub(in crate::scenarios) fn contains_bytes(frame: &[u8], bytes: &[u8]) -> bool {
    frame.windows(bytes.len()).any(|window| window == bytes)
}
