//! Image validation errors, with remedies.

use super::headers::Kind;

/// What is wrong with an image.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// It is not what somebody has said.
    #[error("the image looks like {found}, but {named} was given; name the right format, or none")]
    Other { found: Kind, named: Kind },
    /// An image may be in it.
    #[error("this is an archive ({0}); take the image out of it first, and import that")]
    Archive(&'static str),
    /// It begins with what another file has, which a tool would read for it.
    #[error(
        "the image has a backing file{}; merge both where they are: qemu-img convert -O qcow2 FILE NEW.qcow2",
        called(.0)
    )]
    Backed(String),
    /// Its data is not in it.
    #[error(
        "the image only names the files that have its data; put them into one, where they are: qemu-img convert -O qcow2 \
         FILE NEW.qcow2"
    )]
    Elsewhere,
    /// Nobody here has its key.
    #[error("the image is encrypted; decrypt it first")]
    Encrypted,
    /// Bits of qcow2's incompatible features.
    #[error("the image needs features of qcow2 that are not known here ({0:#x})")]
    Features(u64),
    /// No volume can be made of it.
    #[error("the image is of a disk of {0} bytes, and volumes have at most 64 TiB")]
    Size(u64),
    /// Its parts do not fit each other.
    #[error("the image is damaged: {0}; fetch it again, or try: qemu-img check -r all FILE")]
    Damaged(String),
    /// Nothing was sent.
    #[error("the image is empty")]
    Empty,
    /// A disk has all that it starts with.
    #[error("{0} starts without an initrd, which only a Linux kernel has")]
    Initrd(Kind),
    /// There are two of them.
    #[error("a kernel has one initrd; concatenate both into one file")]
    Initrds,
    /// It is not what its sender takes it for.
    #[error("the image has the SHA-256 {found}, and {named} was named; fetch it again")]
    Digest { found: String, named: String },
    /// What was named is none.
    #[error("{0:?} is no SHA-256, which has 64 hexadecimal digits")]
    NoDigest(String),
    #[error("the image is cut short: it has {found} bytes, and its tables name {needed}; fetch it again")]
    Truncated { found: u64, needed: u64 },
    #[error(
        "this is text and not a disk, perhaps the error page of a download; if it is a raw disk, name that format"
    )]
    Text,
    /// The files that may be disks.
    #[error("the archive has these disks: {0:?}; name the member to import")]
    Members(Vec<String>),
}

/// How a file is called, if that is known.
fn called(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!(", {name:?}") }
}
