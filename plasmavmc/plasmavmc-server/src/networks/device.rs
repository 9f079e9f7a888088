//! Names guests' TAP devices and checks whether they are up.

use std::{
    io,
    os::{fd::AsRawFd as _, unix::net::UnixDatagram},
};

use nix::{errno::Errno, libc};
use uuid::Uuid;

const IFF_UP: u16 = 1;

/// `struct ifreq`, with only the fields needed here.
#[repr(C)]
struct IfReq {
    name: [u8; libc::IFNAMSIZ],
    flags: u16,
    padding: [u8; 22],
}

/// Returns the name of the TAP device for `port` and the UID `user`. A different UID gets a different device.
pub(crate) fn name(port: Uuid, user: u32) -> String {
    let port = port.as_u128() & 0xffff_ffff;
    let user = user & 0xffff;
    format!("pv{port:08x}{user:04x}")
}

/// Returns whether the device exists and is up. PrismNET brings it up last, so it then forwards packets.
pub(super) fn is_up(name: &str) -> io::Result<bool> {
    let mut request = IfReq { name: [0; libc::IFNAMSIZ], flags: 0, padding: [0; 22] };
    // Leave space for the terminating NUL.
    let buffer = request.name.get_mut(..name.len()).filter(|buffer| buffer.len() < libc::IFNAMSIZ);
    buffer.ok_or(io::ErrorKind::InvalidInput)?.copy_from_slice(name.as_bytes());
    let socket = UnixDatagram::unbound()?;
    // SAFETY: the kernel reads and writes exactly one `struct ifreq`, which has the same size as `request`.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFFLAGS, &raw mut request) };
    match Errno::result(result) {
        Ok(_) => Ok(request.flags & IFF_UP != 0),
        Err(Errno::ENODEV) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_device_is_not_up() {
        let name = name(Uuid::now_v7(), 1_900_065_535);
        assert_eq!(name.len(), 14);
        assert!(!is_up(&name).unwrap());
        assert!(is_up("a-name-of-16-byt").is_err());
    }

    #[test]
    fn device_name_depends_on_user() {
        let port = Uuid::now_v7();
        assert_ne!(name(port, 1_900_000_001), name(port, 1_900_000_002));
        assert_eq!(name(port, 1_900_000_001), name(port, 1_900_000_001));
    }
}
