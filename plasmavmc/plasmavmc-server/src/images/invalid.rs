//! Image validation errors, with remedies.

use super::headers::Kind;

/// Why an image was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidImage {
    /// The detected format differs from the declared one.
    #[error("the image looks like {found}, but {declared} was given; specify the correct format, or omit it")]
    FormatMismatch { found: Kind, declared: Kind },
    /// An archive in a format that is not unpacked automatically.
    #[error("this is an archive ({0}); extract the image and import that")]
    Archive(&'static str),
    #[error(
        "this is a Proxmox backup (VMA) and not a disk; create an instance from it: photon vm import FILE"
    )]
    ProxmoxBackup,
    /// The image has a backing file, which tools would follow.
    #[error(
        "the image has a backing file{}; flatten it first: qemu-img convert -O qcow2 FILE NEW.qcow2",
        name_suffix(.0)
    )]
    BackingFile(String),
    /// The image's data is in other files.
    #[error(
        "the image stores its data in external files; merge them first: qemu-img convert -O qcow2 \
         FILE NEW.qcow2"
    )]
    ExternalData,
    #[error("the image is encrypted; decrypt it first")]
    Encrypted,
    /// Contains the unknown bits of qcow2's incompatible features.
    #[error("the image needs unsupported qcow2 features ({0:#x})")]
    Features(u64),
    /// The virtual disk exceeds the maximum volume size.
    #[error("the image's virtual size is {0} bytes, but volumes are limited to 64 TiB")]
    TooLarge(u64),
    /// The image's structure is inconsistent.
    #[error("the image is damaged: {0}; fetch it again, or try: qemu-img check -r all FILE")]
    Damaged(String),
    #[error("the image is empty")]
    Empty,
    #[error("this is {0} and not a disk; import it as an image")]
    NotADisk(Kind),
    /// An initrd was sent with an image that is not a kernel.
    #[error("{0} cannot have an initrd; only a Linux kernel can")]
    UnexpectedInitrd(Kind),
    #[error("a kernel has one initrd; concatenate both into one file")]
    MultipleInitrds,
    /// The upload does not match the declared checksum.
    #[error("the image has the SHA-256 {found}, but {declared} was expected; fetch it again")]
    DigestMismatch { found: String, declared: String },
    /// The declared checksum is malformed.
    #[error("{0:?} is not a SHA-256 digest, which has 64 hexadecimal digits")]
    InvalidDigest(String),
    #[error("the image is cut short: it has {found} bytes, but its tables require {needed}; fetch it again")]
    Truncated { found: u64, needed: u64 },
    #[error(
        "this is text and not a disk, perhaps the error page of a download; if it is a raw disk, name that format"
    )]
    Text,
    /// No single disk could be selected from an archive. Contains the candidates.
    #[error("the archive has these disks: {0:?}; name the member to import, or use `photon vm import`")]
    Members(Vec<String>),
}

/// Formats a file name for an error message, unless it is empty.
fn name_suffix(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!(", {name:?}") }
}
