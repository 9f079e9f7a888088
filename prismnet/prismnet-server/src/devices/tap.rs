//! TAP devices for virtual machines.

use std::{
    fs::{File, OpenOptions},
    io,
    os::fd::AsRawFd as _,
};

use nix::{errno::Errno, libc};

const CONTROL: &str = "/dev/net/tun";

/// The fields of `struct ifreq` that `TUNSETIFF` uses.
#[repr(C)]
struct Request {
    name: [u8; libc::IFNAMSIZ],
    flags: u16,
    padding: [u8; 22],
}

/// A TAP device that is deleted on drop unless it is persisted.
pub(super) struct Tap(File);

impl Tap {
    /// Creates a device owned by the UID `user`. Fails with [`io::ErrorKind::ResourceBusy`] if the name is
    /// taken.
    pub(super) fn create(name: &str, user: u32) -> io::Result<Self> {
        let control = OpenOptions::new().read(true).write(true).open(CONTROL)?;
        let flags = u16::try_from(libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_TUN_EXCL);
        let flags = flags.map_err(io::Error::other)?;
        let mut request = Request { name: [0; libc::IFNAMSIZ], flags, padding: [0; 22] };
        // Leave space for the terminating NUL.
        let buffer = request.name.get_mut(..name.len()).filter(|buffer| buffer.len() < libc::IFNAMSIZ);
        buffer.ok_or(io::ErrorKind::InvalidInput)?.copy_from_slice(name.as_bytes());
        // SAFETY: the kernel accesses only a `struct ifreq`, which has the same size as `request`.
        let status = unsafe { libc::ioctl(control.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
        Errno::result(status)?;
        let tap = Self(control);
        tap.set(libc::TUNSETOWNER, user)?;
        Ok(tap)
    }

    /// Keeps the device after its file is closed.
    pub(super) fn persist(self) -> io::Result<()> {
        self.set(libc::TUNSETPERSIST, 1)
    }

    fn set(&self, request: libc::Ioctl, value: u32) -> io::Result<()> {
        // SAFETY: these ioctls take an integer, not a pointer.
        let status = unsafe { libc::ioctl(self.0.as_raw_fd(), request, libc::c_ulong::from(value)) };
        Errno::result(status)?;
        Ok(())
    }
}
