//! The devices of the machine that guests get their packets by, as far as somebody waits for them.

use std::{
    io,
    os::{fd::AsRawFd as _, unix::net::UnixDatagram},
};

use nix::{errno::Errno, libc};
use uuid::Uuid;

/// What an interface that is up has among its flags (`IFF_UP`).
const UP: u16 = 1;

/// `struct ifreq`, as far as it is needed here.
#[repr(C)]
struct Request {
    name: [u8; libc::IFNAMSIZ],
    flags: u16,
    others: [u8; 22],
}

/// What the device of a port is called that a user opens. For another user, it is another device.
pub(crate) fn name(port: Uuid, user: u32) -> String {
    let (port, user) = (port.as_u128() & 0xffff_ffff, user & 0xffff);
    format!("pv{port:08x}{user:04x}")
}

/// Whether there is such a device, and packets get through. PrismNET puts it up last.
pub(super) fn is_up(name: &str) -> io::Result<bool> {
    let mut request = Request { name: [0; libc::IFNAMSIZ], flags: 0, others: [0; 22] };
    // The last byte stays 0.
    let place = request.name.get_mut(..name.len()).filter(|place| place.len() < libc::IFNAMSIZ);
    place.ok_or(io::ErrorKind::InvalidInput)?.copy_from_slice(name.as_bytes());
    let socket = UnixDatagram::unbound()?;
    // SAFETY: the kernel reads and writes a `struct ifreq`, which is as long as the request, and nothing behind it.
    let asked = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFFLAGS, &raw mut request) };
    match Errno::result(asked) {
        Ok(_) => Ok(request.flags & UP != 0),
        Err(Errno::ENODEV) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_that_is_not_there_is_not_up() {
        let name = name(Uuid::now_v7(), 1_900_065_535);
        assert_eq!(name.len(), 14);
        assert!(!is_up(&name).unwrap());
        assert!(is_up("a-name-of-16-byt").is_err());
    }

    #[test]
    fn another_user_gets_another_device() {
        let port = Uuid::now_v7();
        assert_ne!(name(port, 1_900_000_001), name(port, 1_900_000_002));
        assert_eq!(name(port, 1_900_000_001), name(port, 1_900_000_001));
    }
}
