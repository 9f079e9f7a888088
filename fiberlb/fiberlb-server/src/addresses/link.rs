//! A packet socket on one network interface, used to exchange heartbeats and announce virtual IPs.

use std::{
    io,
    net::IpAddr,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::sys::socket::{MsgFlags, recv, send};
use photon_addresses::{
    frames::{self, Mac},
    link,
};

use super::heartbeat::Heartbeat;
use crate::interfaces::Interface;

const FRAME_BYTES_MAX: usize = 2_048;
/// Limits the frames read in one call, so that a flood cannot keep the process busy. Nodes normally send
/// about ten between calls.
const FRAMES_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct Link {
    socket: OwnedFd,
    mac: Mac,
    /// The kernel's interface index.
    pub(super) index: u32,
}

impl Link {
    /// Opens a packet socket on `interface`. Requires `CAP_NET_RAW`.
    pub(super) fn open(interface: &Interface) -> io::Result<Self> {
        let socket = link::open(interface.index, frames::HEARTBEAT_ETHER_TYPE)?;
        Ok(Self { socket, mac: interface.mac, index: interface.index })
    }

    /// False if the interface has been recreated or has another MAC address.
    pub(super) fn is_on(&self, interface: &Interface) -> bool {
        self.index == interface.index && self.mac == interface.mac
    }

    pub(super) fn send_heartbeat(&self, heartbeat: &Heartbeat) -> io::Result<()> {
        heartbeat.split().iter().try_for_each(|part| self.send(&frames::beat(self.mac, &part.encode())))
    }

    /// Announces to neighbours that `address` is now at this interface.
    pub(super) fn announce(&self, address: IpAddr) -> io::Result<()> {
        self.send(&frames::announcement(address, self.mac))
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        Ok(send(self.socket.as_raw_fd(), frame, MsgFlags::empty()).map(drop)?)
    }

    /// Returns the pending heartbeats without blocking.
    pub(super) fn receive_heartbeats(&self) -> Vec<Heartbeat> {
        let mut frame = [0; FRAME_BYTES_MAX];
        let mut heartbeats = Vec::new();
        for _ in 0..FRAMES_MAX {
            // An error means that no frames are left or the interface is down.
            let Ok(bytes) = recv(self.socket.as_raw_fd(), &mut frame, MsgFlags::empty()) else { break };
            heartbeats.extend(Heartbeat::decode(frames::data(&frame[..bytes])));
        }
        heartbeats
    }
}
