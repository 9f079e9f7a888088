//! Copies of disks whose guests run elsewhere: the machine of the guest writes to the file here, by QEMU's storage daemon.
//!
//! Each copy has a daemon of its own, started as a guest is: with a guard, as a user that owns nothing, with open files. Who has its key gets in; a new
//! daemon has a new key, and the one before has ended by then. So nobody writes to a copy who has lost that right.

use std::{
    fs::{self, File},
    io,
    net::{Ipv6Addr, SocketAddr, TcpListener},
    os::fd::{AsRawFd as _, OwnedFd, RawFd},
    path::PathBuf,
    sync::Arc,
};

use serde_json::json;
use tokio::task::spawn_blocking;
use uuid::Uuid;

use super::{
    Hypervisor, Parts,
    error::HypervisorError,
    folder::{Folder, key_folder},
    guest_spec::Disk,
    limits::Share,
    parts::EXPORT,
    protocol::GuardConfig,
};
use crate::images::tools::{GROUP, lend};

const DAEMON: &str = "qemu-storage-daemon";
/// What a daemon takes at most.
const SHARE: Share = Share { memory_mib: 512, cpus: 1 };
/// Below the users of guests, nobody else has these. No two daemons have the same port.
const FIRST_USER: u32 = 1_899_001_000;

impl Hypervisor {
    /// Lets whoever has this key write to a disk, and nobody else any more. Returns at which port.
    pub(crate) async fn export(&self, disk: &Disk, key: &str) -> Result<u16, HypervisorError> {
        self.end_export(disk.id).await?;
        let (parts, folder) = (Arc::clone(&self.0), Folder::make(self.export_place(disk.id))?);
        let (id, path, key) = (disk.id, disk.path.clone(), key.to_owned());
        spawn_blocking(move || parts.export(&folder, id, path, &key)).await.map_err(io::Error::from)?
    }

    /// Ends whoever writes to a disk for another machine. On return, nobody does.
    pub(crate) async fn end_export(&self, disk: Uuid) -> io::Result<()> {
        match Folder::find(self.export_place(disk))? {
            Some(folder) => {
                folder.clear().await?;
                self.0.limits.lift(disk);
                fs::remove_dir_all(folder.path())
            }
            None => Ok(()),
        }
    }

    fn export_place(&self, disk: Uuid) -> PathBuf {
        self.0.exports.join(disk.to_string())
    }
}

impl Parts {
    fn export(&self, folder: &Folder, id: Uuid, path: PathBuf, key: &str) -> Result<u16, HypervisorError> {
        let open = || -> io::Result<File> {
            let file = File::options().read(true).write(true).open(&path)?;
            lend(&file)?;
            Ok(file)
        };
        let file = open().map_err(|error| HypervisorError::File(path.clone(), error))?;
        let listener = listen()?;
        let port = listener.local_addr()?.port();
        let files = [OwnedFd::from(file), key_folder(folder.path(), key)?, OwnedFd::from(listener)];
        let numbers = files.each_ref().map(|file| file.as_raw_fd());
        let config = GuardConfig {
            program: DAEMON.into(),
            arguments: arguments(numbers),
            files: numbers.to_vec(),
            user: FIRST_USER + u32::from(port),
            group: Some(GROUP),
            lease: None,
        };
        // It goes on without this process, as guests do.
        let settle = |guard| self.limits.set(id, guard, SHARE);
        self.guard.start(folder, id, (&config, files.into()), settle)?;
        Ok(port)
    }
}

/// At any port that is free, for IPv4 as well where the machine has that.
fn listen() -> io::Result<TcpListener> {
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    TcpListener::bind(any).or_else(|_no_ipv6| TcpListener::bind("0.0.0.0:0"))
}

/// What the daemon is started with. It opens files by the names that Linux has for open ones.
fn arguments([file, key, listener]: [RawFd; 3]) -> Vec<String> {
    let layer = json!({ "driver": "file", "filename": format!("/proc/self/fd/{file}"), "discard": "unmap" });
    let disk = json!({
        "driver": "qcow2", "node-name": "disk", "discard": "unmap", "file": layer, "backing": null,
    });
    let key = format!("tls-creds-psk,id=key,endpoint=server,dir=/proc/self/fd/{key}");
    let server = format!("addr.type=fd,addr.str={listener},tls-creds=key");
    let export = format!("nbd,id=export,node-name=disk,name={EXPORT},writable=on");
    let pairs =
        [("--object", key), ("--blockdev", disk.to_string()), ("--nbd-server", server), ("--export", export)];
    pairs.into_iter().flat_map(|(option, value)| [option.to_owned(), value]).collect()
}
