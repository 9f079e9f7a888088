//! A network interface on which machines hear each other, and learn where an address is.

use std::{
    io,
    net::IpAddr,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::{
    ifaddrs::getifaddrs,
    sys::socket::{MsgFlags, recv, send},
};
use photon_addresses::{
    frames::{self, Mac},
    link,
};

use super::heartbeat::Heartbeat;

const FRAME_BYTES_MAX: usize = 2_048;
/// Frames that are read at a time, lest a network that is flooded with them keeps the process busy. Machines send some ten in this time.
const FRAMES_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct Link {
    socket: OwnedFd,
    mac: Mac,
    /// What the kernel calls the interface.
    pub(super) index: u32,
}

impl Link {
    /// Opens an interface. It needs `CAP_NET_RAW`.
    pub(super) fn open(interface: &str) -> io::Result<Self> {
        let mut known = getifaddrs()?.filter(|known| known.interface_name == interface);
        let found = known.find_map(|known| known.address?.as_link_addr().copied());
        let missing =
            || io::Error::new(io::ErrorKind::NotFound, format!("there is no interface {interface}"));
        let found = found.ok_or_else(missing)?;
        let index = u32::try_from(found.ifindex()).map_err(io::Error::other)?;
        let socket = link::open(index, frames::BEATS)?;
        Ok(Self { socket, mac: found.addr().unwrap_or_default(), index })
    }

    pub(super) fn tell(&self, beat: &Heartbeat) -> io::Result<()> {
        beat.split().iter().try_for_each(|beat| self.send(&frames::beat(self.mac, &beat.encode())))
    }

    /// Says that an address is here now.
    pub(super) fn announce(&self, address: IpAddr) -> io::Result<()> {
        self.send(&frames::announcement(address, self.mac))
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        Ok(send(self.socket.as_raw_fd(), frame, MsgFlags::empty()).map(drop)?)
    }

    /// The beats that have arrived.
    pub(super) fn hear(&self) -> Vec<Heartbeat> {
        let mut frame = [0; FRAME_BYTES_MAX];
        let mut beats = Vec::new();
        for _ in 0..FRAMES_MAX {
            // There is no more, or the interface is down.
            let Ok(bytes) = recv(self.socket.as_raw_fd(), &mut frame, MsgFlags::empty()) else { break };
            beats.extend(Heartbeat::decode(frames::data(&frame[..bytes])));
        }
        beats
    }
}
