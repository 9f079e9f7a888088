//! Errors of the XDP data path. Clients are unaffected, because the user-space path takes over.

use std::{io, path::PathBuf};

use aya::{
    EbpfError,
    maps::MapError,
    pin::PinError,
    programs::{ProgramError, links::LinkError},
};

/// An error from loading or configuring the kernel data path.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::error_impl_error, reason = "the crate's only error; callers name it with the crate")]
pub enum Error {
    /// The pin directory is not in a BPF file system.
    #[error("{} is not in a file system of type bpf; `mount -t bpf bpf /sys/fs/bpf` mounts one", .0.display())]
    NoPins(PathBuf),
    /// The kernel is too old, or the process lacks the capabilities to load eBPF programs.
    #[error(
        "could not load the eBPF program; it requires Linux 5.15, CAP_BPF, CAP_PERFMON and CAP_NET_ADMIN"
    )]
    Load(#[source] Box<EbpfError>),
    /// The kernel refused to load or attach the XDP or TC program.
    #[error("could not attach the eBPF program to {interface}")]
    Attach {
        /// The name of the interface.
        interface: String,
        /// The kernel's error.
        #[source]
        source: Box<ProgramError>,
    },
    /// The attachment is not a BPF link that can be pinned.
    #[error("cannot pin the eBPF program")]
    Link(#[from] LinkError),
    /// A link could not be pinned in the BPF file system.
    #[error("cannot pin the eBPF program")]
    Pin(#[from] PinError),
    /// The eBPF object lacks a program or map, so it does not match this crate's version.
    #[error("the program has no {0}")]
    Missing(&'static str),
    /// A map could not be read or written.
    #[error("could not access an eBPF map")]
    Table(#[from] MapError),
    /// A map has no free slot.
    #[error("too many {0}")]
    Full(&'static str),
    /// The pin directory or the network interfaces could not be accessed.
    #[error(transparent)]
    Io(#[from] io::Error),
}
