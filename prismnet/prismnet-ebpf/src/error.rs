//! Errors of kernel operations. The loaded state keeps working unchanged.

use std::{io, path::PathBuf};

use aya::{
    EbpfError,
    maps::MapError,
    pin::PinError,
    programs::{ProgramError, links::LinkError},
};

/// Why the kernel does not do what it should.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::error_impl_error, reason = "the crate's only error; callers name it with the crate")]
pub enum Error {
    /// The folder cannot hold what outlives the process.
    #[error("{} is not in a file system of type bpf; `mount -t bpf bpf /sys/fs/bpf` mounts one", .0.display())]
    NoPins(PathBuf),
    /// The kernel is too old, or the process has no right to load programs.
    #[error("cannot load the eBPF program; it needs Linux 6.1, CAP_BPF, CAP_PERFMON and CAP_NET_ADMIN")]
    Load(#[source] Box<EbpfError>),
    /// The same, of one of its parts.
    #[error("cannot load the eBPF program; it needs Linux 6.1, CAP_BPF, CAP_PERFMON and CAP_NET_ADMIN")]
    Program(#[source] Box<ProgramError>),
    /// It does not run at an interface, which may be gone by now.
    #[error("cannot attach the eBPF program to interface {interface}")]
    Attach {
        /// What the kernel calls it.
        interface: u32,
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
    /// A table cannot be read or written; it may be full.
    #[error("cannot access the eBPF map of {table}")]
    Table {
        /// What is in it.
        table: &'static str,
        /// What the kernel says.
        #[source]
        source: Box<MapError>,
    },
    /// The folder cannot be read or changed.
    #[error(transparent)]
    Io(#[from] io::Error),
}
