//! Runs code in another network namespace. A socket stays in the namespace where it was created, whichever
//! thread uses it later.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    thread,
};

use anyhow::{Context as _, Result, bail};
use nix::sched::{CloneFlags, setns};

/// The directory of the namespaces created by `ip netns`.
const NETNS_DIR: &str = "/run/netns";

/// A network namespace.
#[derive(Debug)]
pub(crate) struct Namespace(File);

impl Namespace {
    /// The calling thread's namespace.
    pub(crate) fn current() -> Result<Self> {
        Ok(Self(File::open("/proc/thread-self/ns/net")?))
    }

    /// Opens a namespace created by `ip netns`.
    pub(crate) fn named(name: &str) -> Result<Self> {
        let file = File::open(Path::new(NETNS_DIR).join(name));
        Ok(Self(file.with_context(|| format!("cannot open network namespace {name}"))?))
    }

    /// Runs `work` on a temporary thread inside the namespace.
    pub(crate) fn run_inside<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> Result<T> {
        let joined = thread::scope(|scope| {
            let worker = scope.spawn(|| {
                setns(&self.0, CloneFlags::CLONE_NEWNET)?;
                work()
            });
            worker.join()
        });
        let Ok(result) = joined else { bail!("the thread in a network namespace panicked") };
        Ok(result?)
    }

    /// The IDs of all processes currently in the namespace.
    pub(crate) fn processes(&self) -> io::Result<Vec<u32>> {
        let target = self.0.metadata()?;
        let mut pids = Vec::new();
        for entry in fs::read_dir("/proc")? {
            let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            // The process may have exited meanwhile.
            let metadata = fs::metadata(format!("/proc/{pid}/ns/net"));
            if metadata.is_ok_and(|metadata| (metadata.dev(), metadata.ino()) == (target.dev(), target.ino()))
            {
                pids.push(pid);
            }
        }
        Ok(pids)
    }
}
