//! Opens a guest's files on its behalf, because its process cannot open paths itself.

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
    arguments::{Files, SharedMemory},
    error::HypervisorError,
    guest_dir::{AGENT, CLONE, CONSOLE, GuestDir, MONITOR},
    guest_spec::{Boot, Disk, GuestSpec},
    memory::Memory,
    protocol::LOG,
};

pub(super) const TUN_DEVICE: &str = "/dev/net/tun";

/// Owns the descriptors that a guest will inherit.
#[derive(Debug, Default)]
pub(super) struct OpenFiles(pub(super) Vec<OwnedFd>);

/// The parts of `struct ifreq` that `TUNSETIFF` uses.
#[repr(C)]
struct IfReq {
    name: [u8; libc::IFNAMSIZ],
    flags: u16,
    padding: [u8; 22],
}

/// Opens the file of a disk.
pub(super) fn disk(path: &Path, is_read_only: bool) -> Result<OwnedFd, HypervisorError> {
    let opened = File::options().read(true).write(!is_read_only).open(path);
    opened.map(OwnedFd::from).map_err(|error| HypervisorError::File(path.to_owned(), error))
}

/// Opens a disk's own file for the block nodes that `qemu_json::nodes` returns for the same `is_direct`.
///
/// QEMU 9.1 and newer reject a descriptor whose `O_DIRECT` flag differs from the node's `cache.direct`.
pub(super) fn volume(disk: &Disk, is_direct: bool) -> Result<OwnedFd, HypervisorError> {
    let mut options = File::options();
    options.read(true).write(!disk.is_read_only);
    if is_direct && disk.is_writable_volume() {
        options.custom_flags(libc::O_DIRECT);
    }
    let file = options.open(&disk.path).map_err(|error| HypervisorError::File(disk.path.clone(), error))?;
    Ok(file.into())
}

/// Opens a PrismNET TAP device with virtio-net headers, so that segmentation and checksums can be offloaded.
/// An incoming guest creates a new device, which PrismNET adopts when the port moves.
pub(super) fn tap(device: &str, is_new: bool) -> Result<OwnedFd, HypervisorError> {
    open_tap(device, is_new).map_err(|error| HypervisorError::File(device.into(), error))
}

/// Opens a vhost-net descriptor for one network interface.
pub(super) fn vhost() -> Result<OwnedFd, HypervisorError> {
    disk(Path::new("/dev/vhost-net"), false)
}

/// Whether a guest's writes to this file can bypass the node's page cache.
pub(super) fn has_direct_io(path: &Path) -> bool {
    File::options().read(true).custom_flags(libc::O_DIRECT).open(path).is_ok()
}

fn open_tap(device: &str, is_new: bool) -> io::Result<OwnedFd> {
    // `TUNSETIFF` would create a missing device, so check first that an expected one exists.
    let exclusive = if is_new { libc::IFF_TUN_EXCL } else { if_nametoindex(device).map(|_index| 0)? };
    let tap = File::options().read(true).write(true).open(TUN_DEVICE)?;
    let flags = u16::try_from(libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR | exclusive);
    let mut request =
        IfReq { name: [0; libc::IFNAMSIZ], flags: flags.map_err(io::Error::other)?, padding: [0; 22] };
    // Leave space for the terminating NUL.
    let name_buffer =
        request.name.get_mut(..device.len()).filter(|name_buffer| name_buffer.len() < libc::IFNAMSIZ);
    name_buffer.ok_or(io::ErrorKind::InvalidInput)?.copy_from_slice(device.as_bytes());
    // SAFETY: the kernel accesses only a `struct ifreq`, and `request` has that size.
    Errno::result(unsafe { libc::ioctl(tap.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    Ok(tap.into())
}

impl OpenFiles {
    /// Opens all files that a guest needs at startup.
    pub(super) fn for_guest(dir: &GuestDir, spec: &GuestSpec) -> Result<(Self, Files), HypervisorError> {
        let mut descriptors = Self::default();
        let mut files = Files {
            monitor: descriptors.add(dir.listen(MONITOR)?),
            console: descriptors.add(dir.listen(CONSOLE)?),
            agent: descriptors.add(dir.listen(AGENT)?),
            log: descriptors.add(log(dir)?),
            cdrom: spec
                .cdrom
                .as_ref()
                .map(|(_, path)| disk(path, true))
                .transpose()?
                .map(|file| descriptors.add(file)),
            has_direct_io: spec.hardware.is_some() && spec.disks.iter().all(|disk| has_direct_io(&disk.path)),
            ..Files::default()
        };
        if let Some((_, path)) = &spec.driver_cdrom {
            files.driver_cdrom = Some(descriptors.add(disk(path, true)?));
        }
        if let Boot::Kernel { kernel, initrd, .. } = &spec.boot {
            files.kernel = Some(descriptors.add(boot_file(kernel)?));
            files.initrd =
                initrd.as_deref().map(boot_file).transpose()?.map(|initrd| descriptors.add(initrd));
        }
        for disk_spec in &spec.disks {
            let volume_fd = descriptors.add(volume(disk_spec, files.has_direct_io)?);
            let base = disk_spec.base.as_ref().map(|(path, _)| disk(path, true)).transpose()?;
            files.disks.push((volume_fd, base.map(|base| descriptors.add(base))));
        }
        for nic in &spec.nics {
            files.nics.push(descriptors.add(tap(&nic.device, spec.migration.is_some())?));
        }
        if let Some(data) = &spec.seed {
            files.seed = Some(descriptors.add(seed(dir, data)?));
        }
        Ok((descriptors, files))
    }

    /// Adds the memory file and identity socket of a template or clone.
    pub(super) fn add_shared_memory(&mut self, dir: &GuestDir, memory: Memory) -> io::Result<SharedMemory> {
        let clone = self.add(dir.listen(CLONE)?);
        let is_template = memory.is_template;
        Ok(SharedMemory { memory: self.add(memory.file), clone, is_template })
    }

    pub(super) fn add(&mut self, file: impl Into<OwnedFd>) -> RawFd {
        let file = file.into();
        let fd = file.as_raw_fd();
        self.0.push(file);
        fd
    }
}

/// Opens the console log for appending.
fn log(dir: &GuestDir) -> io::Result<File> {
    File::options().append(true).create(true).open(dir.file(LOG))
}

/// Opens a kernel or initrd and makes it world-readable, because QEMU reopens it as the guest's user. Its
/// directory stays inaccessible.
fn boot_file(path: &Path) -> Result<OwnedFd, HypervisorError> {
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

/// Returns an unlinked file containing `data`, which disappears when the guest exits.
pub(super) fn seed(dir: &GuestDir, data: &[u8]) -> io::Result<File> {
    let path = dir.file("seed");
    fs::write(&path, data)?;
    let seed = File::open(&path);
    fs::remove_file(path)?;
    seed
}
