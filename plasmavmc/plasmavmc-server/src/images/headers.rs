//! Detects an image's format and rejects unsafe files by their headers, before any tool opens them.
//!
//! Disk formats can reference other files. A tool that opens such an image reads those files with its own
//! privileges and exposes their contents. This module rejects such references by parsing only a few header
//! fields.

mod qcow2;
mod vhdx;
mod vmdk;

use std::fmt;

pub(crate) use self::qcow2::Qcow2;
pub(super) use self::vhdx::check as check_vhdx;
use super::invalid::InvalidImage;

/// How much of the start of a file is inspected. ISO 9660 has its signature after 32 KiB.
pub(crate) const HEAD_BYTES: usize = 64 << 10;
/// How much of the end of a file is inspected: the size of a VHD footer.
pub(super) const TAIL_BYTES: usize = 512;
/// The maximum size of a volume.
const DISK_BYTES_MAX: u64 = 64 << 40;
/// The type codes of differencing disks, which depend on a parent.
const VHD_DIFFERENCING: u32 = 4;
const VDI_DIFFERENCING: u32 = 4;

/// The only archive format that is unpacked. OVA files use it.
pub(super) const TAR: &str = "tar";

/// An image's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A raw disk with arbitrary contents.
    Raw,
    Qcow2,
    Vmdk,
    Vhd,
    Vhdx,
    Vdi,
    /// An ISO 9660 CD image.
    Iso,
    /// A Linux kernel.
    Kernel,
}

/// The detected type of an uploaded file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detected {
    Image(Kind),
    /// A compressed file, with the program that decompresses it.
    Compressed(&'static str),
    Archive(&'static str),
    ProxmoxBackup,
}

/// The offset and magic bytes of each type. Container formats come first, because their contents can also
/// match the later signatures.
const SIGNATURES: [(usize, &[u8], Detected); 20] = [
    (0, b"QFI\xfb", Detected::Image(Kind::Qcow2)),
    (0, b"KDMV", Detected::Image(Kind::Vmdk)),
    (0, b"COWD", Detected::Image(Kind::Vmdk)),
    (0, b"# Disk DescriptorFile", Detected::Image(Kind::Vmdk)),
    (0, b"conectix", Detected::Image(Kind::Vhd)),
    (0, b"vhdxfile", Detected::Image(Kind::Vhdx)),
    (64, b"\x7f\x10\xda\xbe", Detected::Image(Kind::Vdi)),
    (0, b"\x1f\x8b\x08", Detected::Compressed("gzip")),
    (0, b"\xfd7zXZ\0", Detected::Compressed("xz")),
    (0, b"\x28\xb5\x2f\xfd", Detected::Compressed("zstd")),
    (0, b"VMA\0\0\0\0", Detected::ProxmoxBackup),
    (0, b"\x89LZO\0\r\n", Detected::Archive("lzop")),
    (0, b"\x04\x22\x4d\x18", Detected::Archive("lz4")),
    (0, b"PK\x03\x04", Detected::Archive("zip")),
    (0, b"7z\xbc\xaf\x27\x1c", Detected::Archive("7z")),
    (4, b"1AY&SY", Detected::Compressed("bzip2")),
    (257, b"ustar", Detected::Archive(TAR)),
    (32_769, b"CD001", Detected::Image(Kind::Iso)),
    (0x202, b"HdrS", Detected::Image(Kind::Kernel)),
    (0, b"\x7fELF", Detected::Image(Kind::Kernel)),
];

/// Detects a file's type from its first and last bytes.
pub(super) fn detect(head: &[u8], tail: &[u8]) -> Detected {
    let is_match = |(offset, magic, _): &&(usize, &[u8], Detected)| {
        head.get(*offset..).is_some_and(|rest| rest.starts_with(magic))
    };
    match SIGNATURES.iter().find(is_match) {
        Some((_, _, detected)) => *detected,
        // A fixed-size VHD has only a footer.
        None if tail.starts_with(b"conectix") => Detected::Image(Kind::Vhd),
        None => Detected::Image(Kind::Raw),
    }
}

/// Checks the start of an upload in progress, so that an invalid image is rejected before gigabytes are sent.
pub(super) fn check_upload_start(head: &[u8], declared: Option<Kind>) -> Result<(), InvalidImage> {
    match detect(head, &[]) {
        Detected::Compressed(_) | Detected::Archive(TAR) => Ok(()),
        // The format may only be recognizable from a footer.
        Detected::Image(Kind::Raw) if matches!(declared, None | Some(Kind::Raw | Kind::Vhd)) => Ok(()),
        detected => check(resolve_kind(detected, declared)?, head, &[], u64::MAX),
    }
}

/// Reconciles the detected type with the format that the client declared.
pub(super) fn resolve_kind(detected: Detected, declared: Option<Kind>) -> Result<Kind, InvalidImage> {
    match (detected, declared) {
        (Detected::ProxmoxBackup, _) => Err(InvalidImage::ProxmoxBackup),
        // A raw disk can contain anything, except the header of another disk format.
        (Detected::Archive(_) | Detected::Image(Kind::Raw | Kind::Iso | Kind::Kernel), Some(Kind::Raw)) => {
            Ok(Kind::Raw)
        }
        (Detected::Archive(name) | Detected::Compressed(name), _) => Err(InvalidImage::Archive(name)),
        (Detected::Image(detected), Some(declared)) if detected != declared => {
            Err(InvalidImage::FormatMismatch { found: detected, declared })
        }
        (Detected::Image(detected), _) => Ok(detected),
    }
}

/// Checks from its head, tail and length that a file is safe to open as `kind`.
pub(super) fn check(kind: Kind, head: &[u8], tail: &[u8], bytes: u64) -> Result<(), InvalidImage> {
    let footer = if head.starts_with(b"conectix") { head } else { tail };
    let is_differencing = match kind {
        Kind::Qcow2 => return Qcow2::read(head, bytes)?.ensure_no_backing_file(),
        Kind::Vmdk => return vmdk::check(head),
        Kind::Vhd => read_u32_be(footer, 60) == VHD_DIFFERENCING,
        Kind::Vdi => read_u32_le(head, 76) == VDI_DIFFERENCING,
        Kind::Raw | Kind::Vhdx | Kind::Iso | Kind::Kernel => false,
    };
    if is_differencing { Err(InvalidImage::BackingFile(String::new())) } else { Ok(()) }
}

impl Kind {
    /// Returns QEMU's block driver for the format.
    pub(super) fn driver(self) -> &'static str {
        match self {
            Self::Raw | Self::Iso | Self::Kernel => "raw",
            Self::Qcow2 => "qcow2",
            Self::Vmdk => "vmdk",
            Self::Vhd => "vpc",
            Self::Vhdx => "vhdx",
            Self::Vdi => "vdi",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Raw => "a raw disk",
            Self::Qcow2 => "qcow2",
            Self::Vmdk => "VMDK",
            Self::Vhd => "VHD",
            Self::Vhdx => "VHDX",
            Self::Vdi => "VDI",
            Self::Iso => "ISO 9660",
            Self::Kernel => "a Linux kernel",
        })
    }
}

/// Reads `N` bytes at `offset`, or returns zeros if they are out of bounds.
fn read_array<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    bytes.get(offset..).and_then(|rest| rest.first_chunk::<N>()).copied().unwrap_or([0; N])
}

fn read_u32_be(bytes: &[u8], offset: usize) -> u32 {
    u32::from_be_bytes(read_array(bytes, offset))
}

pub(super) fn read_u32_le(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(read_array(bytes, offset))
}

#[cfg(test)]
mod tests;
