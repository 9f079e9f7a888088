//! Opens what a guest has: its own process may open nothing by a name.

use std::{
    fs::{self, File, Permissions},
    io,
    os::{
        fd::{AsRawFd as _, OwnedFd, RawFd},
        unix::fs::PermissionsExt as _,
    },
    path::Path,
};

use nix::{errno::Errno, libc, net::if_::if_nametoindex};
use rustix::fs::OpenOptionsExt as _;

use super::{
    arguments::{Files, Shared},
    error::HypervisorError,
    folder::{AGENT, CLONE, CONSOLE, Folder, MONITOR},
    guest_spec::{Boot, Disk, GuestSpec},
    memory::Memory,
    protocol::LOG,
};

const TAPS: &str = "/dev/net/tun";

/// Files that are open for a guest.
#[derive(Debug, Default)]
pub(super) struct Open(pub(super) Vec<OwnedFd>);

/// `struct ifreq`, as far as it is needed here.
#[repr(C)]
struct Request {
    name: [u8; libc::IFNAMSIZ],
    flags: u16,
    others: [u8; 22],
}

/// Opens the file of a disk.
pub(super) fn disk(path: &Path, is_read_only: bool) -> Result<OwnedFd, HypervisorError> {
    let opened = File::options().read(true).write(!is_read_only).open(path);
    opened.map(OwnedFd::from).map_err(|error| HypervisorError::File(path.to_owned(), error))
}

/// Opens a disk's own file for the block nodes that `parts::nodes` returns for the same `is_direct`.
///
/// QEMU 9.1 and newer reject a descriptor whose `O_DIRECT` flag differs from the node's `cache.direct`.
pub(super) fn volume(disk: &Disk, is_direct: bool) -> Result<OwnedFd, HypervisorError> {
    let mut options = File::options();
    options.read(true).write(!disk.is_read_only);
    if is_direct && disk.is_written() {
        options.custom_flags(libc::O_DIRECT);
    }
    let file = options.open(&disk.path).map_err(|error| HypervisorError::File(disk.path.clone(), error))?;
    Ok(file.into())
}

/// Opens a device of PrismNET's: what is written there, the guest has sent. Packets may be larger than the network takes, and their checksums may be
/// missing; whoever sends them on does the rest. A migrating guest gets a new one, which PrismNET adopts when the port moves.
pub(super) fn tap(device: &str, is_new: bool) -> Result<OwnedFd, HypervisorError> {
    open_tap(device, is_new).map_err(|error| HypervisorError::File(device.into(), error))
}

/// Opens the device by which the kernel serves the queues of one network interface.
pub(super) fn vhost() -> Result<OwnedFd, HypervisorError> {
    disk(Path::new("/dev/vhost-net"), false)
}

/// Whether a guest's writes to this file can bypass the node's page cache.
pub(super) fn has_direct_io(path: &Path) -> bool {
    File::options().read(true).custom_flags(libc::O_DIRECT).open(path).is_ok()
}

fn open_tap(device: &str, is_new: bool) -> io::Result<OwnedFd> {
    // If there is none, the kernel makes one.
    let exclusive = if is_new { libc::IFF_TUN_EXCL } else { if_nametoindex(device).map(|_index| 0)? };
    let tap = File::options().read(true).write(true).open(TAPS)?;
    let flags = u16::try_from(libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR | exclusive);
    let mut request =
        Request { name: [0; libc::IFNAMSIZ], flags: flags.map_err(io::Error::other)?, others: [0; 22] };
    // The last byte stays 0.
    let place = request.name.get_mut(..device.len()).filter(|place| place.len() < libc::IFNAMSIZ);
    place.ok_or(io::ErrorKind::InvalidInput)?.copy_from_slice(device.as_bytes());
    // SAFETY: the kernel reads and writes a `struct ifreq`, which is as long as the request, and nothing behind it.
    Errno::result(unsafe { libc::ioctl(tap.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    Ok(tap.into())
}

impl Open {
    /// Opens all that a guest is started with.
    pub(super) fn all(folder: &Folder, order: &GuestSpec) -> Result<(Self, Files), HypervisorError> {
        let mut open = Self::default();
        let mut files = Files {
            monitor: open.add(folder.listen(MONITOR)?),
            console: open.add(folder.listen(CONSOLE)?),
            agent: open.add(folder.listen(AGENT)?),
            log: open.add(log(folder)?),
            cdrom: order
                .cdrom
                .as_ref()
                .map(|(_, path)| disk(path, true))
                .transpose()?
                .map(|file| open.add(file)),
            has_direct_io: order.hardware.is_some()
                && order.disks.iter().all(|disk| has_direct_io(&disk.path)),
            ..Files::default()
        };
        if let Boot::Kernel { kernel, initrd, .. } = &order.boot {
            files.kernel = Some(open.add(program(kernel)?));
            files.initrd = initrd.as_deref().map(program).transpose()?.map(|initrd| open.add(initrd));
        }
        for ordered in &order.disks {
            let own = open.add(volume(ordered, files.has_direct_io)?);
            let base = ordered.base.as_ref().map(|(path, _)| disk(path, true)).transpose()?;
            files.disks.push((own, base.map(|base| open.add(base))));
        }
        for nic in &order.nics {
            files.nics.push(open.add(tap(&nic.device, order.migration.is_some())?));
        }
        if let Some(data) = &order.seed {
            files.seed = Some(open.add(seed(folder, data)?));
        }
        Ok((open, files))
    }

    /// Opens what a guest needs whose memory is a file.
    pub(super) fn share(&mut self, folder: &Folder, memory: Memory) -> io::Result<Shared> {
        let (clone, is_given) = (self.add(folder.listen(CLONE)?), memory.is_given);
        Ok(Shared { memory: self.add(memory.file), clone, is_given })
    }

    pub(super) fn add(&mut self, file: impl Into<OwnedFd>) -> RawFd {
        let file = file.into();
        let number = file.as_raw_fd();
        self.0.push(file);
        number
    }
}

/// What the guest writes to its console goes on behind what it has written before.
fn log(folder: &Folder) -> io::Result<File> {
    File::options().append(true).create(true).open(folder.file(LOG))
}

/// Opens a kernel, or what belongs to one. QEMU opens it once more, as the guest's user, who may read it but does not get to its folder.
fn program(path: &Path) -> Result<OwnedFd, HypervisorError> {
    let open = || -> io::Result<OwnedFd> {
        let file = File::open(path)?;
        let mode = file.metadata()?.permissions().mode();
        if mode & 0o004 == 0 {
            file.set_permissions(Permissions::from_mode(mode | 0o444))?;
        }
        Ok(file.into())
    };
    open().map_err(|error| HypervisorError::File(path.to_owned(), error))
}

/// A disk with this data, of which no file is left when the guest has ended.
pub(super) fn seed(folder: &Folder, data: &[u8]) -> io::Result<File> {
    let path = folder.file("seed");
    fs::write(&path, data)?;
    let seed = File::open(&path);
    fs::remove_file(path)?;
    seed
}
