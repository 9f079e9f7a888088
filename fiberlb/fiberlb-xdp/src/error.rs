//! Errors of the XDP data path. Clients are unaffected, because the user-space path takes over.

use std::{io, path::PathBuf};

use aya::{
    EbpfError,
    maps::MapError,
    pin::PinError,
    programs::{ProgramError, links::LinkError},
};

/// Why packets are not balanced in the kernel.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::error_impl_error, reason = "the crate's only error; callers name it with the crate")]
pub enum Error {
    /// The folder cannot hold what outlives the process.
    #[error("{} is not in a file system of type bpf; `mount -t bpf bpf /sys/fs/bpf` mounts one", .0.display())]
    NoPins(PathBuf),
    /// The kernel is too old, or the process has no right to load programs.
    #[error(
        "could not load the eBPF program; it requires Linux 5.15, CAP_BPF, CAP_PERFMON and CAP_NET_ADMIN"
    )]
    Load(#[source] Box<EbpfError>),
    /// The same, of one of its forms.
    #[error("could not attach the eBPF program to {interface}")]
    Attach {
        /// Where it was to run.
        interface: String,
        /// What the kernel says.
        #[source]
        source: Box<ProgramError>,
    },
    /// What keeps the program at an interface cannot be kept itself.
    #[error("cannot pin the eBPF program")]
    Link(#[from] LinkError),
    /// The same.
    #[error("cannot pin the eBPF program")]
    Pin(#[from] PinError),
    /// The program and this crate are not of the same version.
    #[error("the program has no {0}")]
    Missing(&'static str),
    /// A table cannot be read or written.
    #[error("could not access an eBPF map")]
    Table(#[from] MapError),
    /// There are more than the tables can hold.
    #[error("too many {0}")]
    Full(&'static str),
    /// The folder or the interfaces cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}
