//! Exports this node's replicas over NBD with qemu-storage-daemon, so that a guest's node can write to them.
//!
//! Each replica has its own daemon, started like a guest: under a guard, as an unprivileged user, with
//! inherited descriptors. Access requires a pre-shared key. A new daemon gets a new key and starts only after
//! the previous one has exited, which fences former writers.

use std::{
    fs::{self, File},
    io,
    net::{Ipv6Addr, SocketAddr, TcpListener},
    os::{
        fd::{AsRawFd as _, OwnedFd, RawFd},
        unix::fs::MetadataExt as _,
    },
    path::PathBuf,
    sync::Arc,
};

use serde_json::json;
use tokio::task::spawn_blocking;
use uuid::Uuid;

use super::{
    Hypervisor, HypervisorInner,
    error::HypervisorError,
    files::has_direct_io,
    guest_dir::{GuestDir, create_key_dir},
    guest_spec::Disk,
    limits::ProcessLimits,
    protocol::GuardConfig,
    qemu_json::NBD_EXPORT_NAME,
};
use crate::images::tools::{GROUP, grant_tool_access};

pub(super) const DAEMON: &str = "qemu-storage-daemon";
/// The resource limits of each daemon.
const DAEMON_LIMITS: ProcessLimits = ProcessLimits { memory_mib: 512, cpus: 1 };
/// The start of an unused UID range below the guests'. A daemon's UID is this plus its port, and therefore
/// unique.
const FIRST_USER: u32 = 1_899_001_000;

impl Hypervisor {
    /// Exports a disk under `key`, replacing any previous export. Returns the port.
    pub(crate) async fn export(&self, disk: &Disk, key: &str) -> Result<u16, HypervisorError> {
        self.stop_export(disk.id).await?;
        let inner = Arc::clone(&self.0);
        let dir = GuestDir::create(self.export_path(disk.id))?;
        let id = disk.id;
        let path = disk.path.clone();
        let key = key.to_owned();
        spawn_blocking(move || inner.export(&dir, id, path, &key)).await.map_err(io::Error::from)?
    }

    /// Stops a disk's export. On return, no other node can write to the disk.
    pub(crate) async fn stop_export(&self, disk: Uuid) -> io::Result<()> {
        match GuestDir::open(self.export_path(disk))? {
            Some(dir) => {
                dir.kill_processes().await?;
                self.0.limits.remove(disk);
                fs::remove_dir_all(dir.path())
            }
            None => Ok(()),
        }
    }

    /// Returns the port of a disk's export, if it is running.
    pub(crate) fn export_port(&self, disk: Uuid) -> io::Result<Option<u32>> {
        let Some(dir) = GuestDir::open(self.export_path(disk))? else { return Ok(None) };
        let Some(pid) = dir.guest_pid()? else { return Ok(None) };
        Ok(fs::metadata(format!("/proc/{pid}"))?.uid().checked_sub(FIRST_USER))
    }

    fn export_path(&self, disk: Uuid) -> PathBuf {
        self.0.exports_dir.join(disk.to_string())
    }
}

impl HypervisorInner {
    fn export(&self, dir: &GuestDir, id: Uuid, path: PathBuf, key: &str) -> Result<u16, HypervisorError> {
        let open = || -> io::Result<File> {
            let file = File::options().read(true).write(true).open(&path)?;
            grant_tool_access(&file)?;
            Ok(file)
        };
        let file = open().map_err(|error| HypervisorError::File(path.clone(), error))?;
        let listener = listen()?;
        let port = listener.local_addr()?.port();
        let files = [OwnedFd::from(file), create_key_dir(dir.path(), key)?, OwnedFd::from(listener)];
        let fds = files.each_ref().map(|file| file.as_raw_fd());
        let config = GuardConfig {
            program: DAEMON.into(),
            arguments: arguments(fds, has_direct_io(&path)),
            files: fds.to_vec(),
            user: FIRST_USER + u32::from(port),
            group: Some(GROUP),
            lease: None,
            uses_namespaces: self.confinement_failure.is_none(),
        };
        // Like a guest, the daemon outlives this process.
        let apply_limits = |guard| self.limits.set(id, guard, DAEMON_LIMITS);
        self.guard.start(dir, id, (&config, files.into()), apply_limits)?;
        Ok(port)
    }
}

/// Binds a free port on all addresses, falling back to IPv4 if the node lacks IPv6.
fn listen() -> io::Result<TcpListener> {
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    TcpListener::bind(any).or_else(|_no_ipv6| TcpListener::bind("0.0.0.0:0"))
}

/// Returns the daemon's arguments. It opens inherited descriptors through `/proc/self/fd`.
fn arguments([file, key, listener]: [RawFd; 3], is_direct: bool) -> Vec<String> {
    let layer = json!({
        "driver": "file",
        "filename": format!("/proc/self/fd/{file}"),
        "discard": "unmap",
        // Flushing a large page cache would exceed the writer's deadline.
        "cache": { "direct": is_direct },
    });
    let disk = json!({
        "driver": "qcow2", "node-name": "disk", "discard": "unmap", "file": layer, "backing": null,
    });
    let key = format!("tls-creds-psk,id=key,endpoint=server,dir=/proc/self/fd/{key}");
    let server = format!("addr.type=fd,addr.str={listener},tls-creds=key");
    let export = format!("nbd,id=export,node-name=disk,name={NBD_EXPORT_NAME},writable=on");
    let pairs =
        [("--object", key), ("--blockdev", disk.to_string()), ("--nbd-server", server), ("--export", export)];
    pairs.into_iter().flat_map(|(option, value)| [option.to_owned(), value]).collect()
}
