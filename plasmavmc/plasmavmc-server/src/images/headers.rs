//! Detects an image's format and rejects unsafe files by their headers, before any tool opens them.
//!
//! Formats of disks can name other files. Whoever opens such an image reads those as well, with all rights that he has, and hands out what
//! is in them. So what names others is refused here, by code that reads a few numbers and opens nothing.

mod qcow2;
mod vhdx;
mod vmdk;

use std::fmt;

pub(crate) use self::qcow2::Qcow2;
pub(super) use self::vhdx::check as check_vhdx;
use super::refusal::Refusal;

/// So much of a file's beginning is looked at. ISO 9660 has its name behind 32 KiB.
pub(crate) const HEAD_BYTES: usize = 64 << 10;
/// So much of its end: the footer of a VHD.
pub(super) const TAIL_BYTES: usize = 512;
/// As large as volumes may be.
const DISK_BYTES_MAX: u64 = 64 << 40;
/// Types of disks that have only what differs from another one.
const VHD_DIFFERENCING: u32 = 4;
const VDI_DIFFERENCING: u32 = 4;

/// The archive that is unpacked here. An OVA is one.
pub(super) const TAR: &str = "tar";

/// What an image is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A disk as it is, whatever is on it.
    Raw,
    Qcow2,
    Vmdk,
    Vhd,
    Vhdx,
    Vdi,
    /// ISO 9660, as CDs have it.
    Iso,
    /// Linux.
    Kernel,
}

/// What a file is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Image(Kind),
    /// Something compressed, and the program that unpacks it.
    Packed(&'static str),
    Archive(&'static str),
}

/// Where each of them has which bytes. Some images begin as a disk does, too: those come first.
const MARKS: [(usize, &[u8], Found); 17] = [
    (0, b"QFI\xfb", Found::Image(Kind::Qcow2)),
    (0, b"KDMV", Found::Image(Kind::Vmdk)),
    (0, b"COWD", Found::Image(Kind::Vmdk)),
    (0, b"# Disk DescriptorFile", Found::Image(Kind::Vmdk)),
    (0, b"conectix", Found::Image(Kind::Vhd)),
    (0, b"vhdxfile", Found::Image(Kind::Vhdx)),
    (64, b"\x7f\x10\xda\xbe", Found::Image(Kind::Vdi)),
    (0, b"\x1f\x8b\x08", Found::Packed("gzip")),
    (0, b"\xfd7zXZ\0", Found::Packed("xz")),
    (0, b"\x28\xb5\x2f\xfd", Found::Packed("zstd")),
    (0, b"PK\x03\x04", Found::Archive("zip")),
    (0, b"7z\xbc\xaf\x27\x1c", Found::Archive("7z")),
    (4, b"1AY&SY", Found::Packed("bzip2")),
    (257, b"ustar", Found::Archive(TAR)),
    (32_769, b"CD001", Found::Image(Kind::Iso)),
    (0x202, b"HdrS", Found::Image(Kind::Kernel)),
    (0, b"\x7fELF", Found::Image(Kind::Kernel)),
];

/// What a file is, by its beginning and its end.
pub(super) fn find(head: &[u8], tail: &[u8]) -> Found {
    let has =
        |(at, mark, _): &&(usize, &[u8], Found)| head.get(*at..).is_some_and(|rest| rest.starts_with(mark));
    match MARKS.iter().find(has) {
        Some((_, _, found)) => *found,
        // One of fixed size has nothing but its footer.
        None if tail.starts_with(b"conectix") => Found::Image(Kind::Vhd),
        None => Found::Image(Kind::Raw),
    }
}

/// Looks at the beginning of what is still being sent, so that nobody sends gigabytes for nothing.
pub(super) fn look_early(head: &[u8], named: Option<Kind>) -> Result<(), Refusal> {
    match find(head, &[]) {
        Found::Packed(_) | Found::Archive(TAR) => Ok(()),
        // What it is may stand at its end.
        Found::Image(Kind::Raw) if matches!(named, None | Some(Kind::Raw | Kind::Vhd)) => Ok(()),
        found => check(settle(found, named)?, head, &[], u64::MAX),
    }
}

/// What an image is taken for.
pub(super) fn settle(found: Found, named: Option<Kind>) -> Result<Kind, Refusal> {
    match (found, named) {
        // A disk may have anything on it, but none begins as the file of another format does.
        (Found::Archive(_) | Found::Image(Kind::Raw | Kind::Iso | Kind::Kernel), Some(Kind::Raw)) => {
            Ok(Kind::Raw)
        }
        (Found::Archive(name) | Found::Packed(name), _) => Err(Refusal::Archive(name)),
        (Found::Image(found), Some(named)) if found != named => Err(Refusal::Other { found, named }),
        (Found::Image(found), _) => Ok(found),
    }
}

/// Makes sure that a file may be opened as what it is, by its beginning, its end and its length.
pub(super) fn check(kind: Kind, head: &[u8], tail: &[u8], bytes: u64) -> Result<(), Refusal> {
    let footer = if head.starts_with(b"conectix") { head } else { tail };
    let is_difference = match kind {
        Kind::Qcow2 => return Qcow2::read(head, bytes)?.ensure_is_whole(),
        Kind::Vmdk => return vmdk::check(head),
        Kind::Vhd => big(footer, 60) == VHD_DIFFERENCING,
        Kind::Vdi => little(head, 76) == VDI_DIFFERENCING,
        Kind::Raw | Kind::Vhdx | Kind::Iso | Kind::Kernel => false,
    };
    if is_difference { Err(Refusal::Backed(String::new())) } else { Ok(()) }
}

impl Kind {
    /// What QEMU calls the format.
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

/// The bytes at a place; behind the end, there are zeros.
fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes.get(at..).and_then(|rest| rest.first_chunk::<N>()).copied().unwrap_or([0; N])
}

fn big(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(array(bytes, at))
}

pub(super) fn little(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array(bytes, at))
}

#[cfg(test)]
mod tests;
