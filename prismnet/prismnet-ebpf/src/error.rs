//! Errors of kernel operations. The loaded state keeps working unchanged.

use std::{io, path::PathBuf};

use aya::{
    EbpfError,
    maps::MapError,
    pin::PinError,
    programs::{ProgramError, links::LinkError},
};

/// An error from loading, attaching or updating the eBPF program.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::error_impl_error, reason = "the crate's only error; callers name it with the crate")]
pub enum Error {
    /// The pin directory is not on a bpffs mount.
    #[error("{} is not in a file system of type bpf; `mount -t bpf bpf /sys/fs/bpf` mounts one", .0.display())]
    NoPins(PathBuf),
    /// The object failed to load: the kernel is too old, or the process lacks capabilities.
    #[error("cannot load the eBPF program; it needs Linux 6.1, CAP_BPF, CAP_PERFMON and CAP_NET_ADMIN")]
    Load(#[source] Box<EbpfError>),
    /// One of the object's entry points failed to load or run.
    #[error("cannot load the eBPF program; it needs Linux 6.1, CAP_BPF, CAP_PERFMON and CAP_NET_ADMIN")]
    Program(#[source] Box<ProgramError>),
    /// Attaching to an interface failed. The interface may have been deleted.
    #[error("cannot attach the eBPF program to interface {interface}")]
    Attach {
        /// The interface index.
        interface: u32,
        /// The kernel's error.
        #[source]
        source: Box<ProgramError>,
    },
    /// The BPF link could not be converted to a pinnable one.
    #[error("cannot pin the eBPF program")]
    Link(#[from] LinkError),
    /// The BPF link could not be pinned.
    #[error("cannot pin the eBPF program")]
    Pin(#[from] PinError),
    /// The program lacks an expected item, so its version does not match this crate's.
    #[error("the program has no {0}")]
    Missing(&'static str),
    /// A table cannot be read or written; it may be full.
    #[error("cannot access the eBPF map of {table}")]
    Table {
        /// The table's name.
        table: &'static str,
        /// The kernel's error.
        #[source]
        source: Box<MapError>,
    },
    /// The pin directory cannot be read or modified.
    #[error(transparent)]
    Io(#[from] io::Error),
}
