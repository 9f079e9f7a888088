//! Work in another network namespace than this process's. A socket stays in the one where it was made, whoever uses it later.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    thread,
};

use anyhow::{Context as _, Result, bail};
use nix::sched::{CloneFlags, setns};

/// Where `ip netns` keeps namespaces by their names.
const NAMED: &str = "/run/netns";

/// A network namespace.
#[derive(Debug)]
pub(crate) struct Namespace(File);

impl Namespace {
    /// That of this thread.
    ///
    /// # Errors
    /// When the kernel does not show it.
    pub(crate) fn here() -> Result<Self> {
        Ok(Self(File::open("/proc/thread-self/ns/net")?))
    }

    /// One that `ip netns` has made.
    ///
    /// # Errors
    /// When there is none of this name.
    pub(crate) fn named(name: &str) -> Result<Self> {
        let file = File::open(Path::new(NAMED).join(name));
        Ok(Self(file.with_context(|| format!("there is not a network namespace {name}"))?))
    }

    /// Does something on a thread that has entered the namespace, and ends.
    ///
    /// # Errors
    /// When the namespace cannot be entered, or the work fails.
    pub(crate) fn visit<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> Result<T> {
        let visited = thread::scope(|scope| {
            let visitor = scope.spawn(|| {
                setns(&self.0, CloneFlags::CLONE_NEWNET)?;
                work()
            });
            visitor.join()
        });
        let Ok(done) = visited else { bail!("the thread in a network namespace panicked") };
        Ok(done?)
    }

    /// The ids of all processes that are in it now.
    ///
    /// # Errors
    /// When the kernel does not show them.
    pub(crate) fn processes(&self) -> io::Result<Vec<u32>> {
        let own = self.0.metadata()?;
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc")? {
            let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            // It may have ended meanwhile.
            let place = fs::metadata(format!("/proc/{pid}/ns/net"));
            if place.is_ok_and(|place| (place.dev(), place.ino()) == (own.dev(), own.ino())) {
                found.push(pid);
            }
        }
        Ok(found)
    }
}
