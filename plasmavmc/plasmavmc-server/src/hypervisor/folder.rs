//! The folder of a guest, and the processes that live in it.
//!
//! Nobody but root gets there, not even the guest's own user: what its process needs, it gets open. Two locks say who lives: the kernel knows the
//! process that has each, and takes it away when that ends, so there is no number of a process that could be another one's by now.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::{
            fs::{DirBuilderExt as _, PermissionsExt as _},
            net::UnixListener,
        },
    },
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Flock, FlockType, Pid, PidfdFlags, Signal, fcntl_getlk, pidfd_open, pidfd_send_signal},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::UnixStream,
    time::timeout,
};

use super::{
    parts::WRITER,
    protocol::{ENDED, GUARD, GUEST, GuestExit, RELEASED},
    record::Record,
};

/// Sockets at which the guest's process listens.
pub(super) const MONITOR: &str = "qmp";
pub(super) const CONSOLE: &str = "console";
pub(super) const AGENT: &str = "agent";
/// By this one, a clone is told who it is.
pub(super) const CLONE: &str = "clone";
const ORDER: &str = "order.json";
/// It is there as long as nobody may have the guest.
const APART: &str = "apart";

/// It is there while another node may have taken the guest over.
pub(super) const DEPARTING: &str = "departing";
/// It is there while the guest's file systems may be frozen.
pub(super) const FROZEN: &str = "frozen";

/// The folder of a guest.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// By this, sockets have short names: Linux takes no more than 108 bytes.
    folder: File,
}

/// A folder into which only root looks.
pub(super) fn private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// A folder with the key of a copy, open for the programs of QEMU: they read it whoever they are, and nobody else gets there.
pub(super) fn key_folder(parent: &Path, key: &str) -> io::Result<OwnedFd> {
    let (folder, file) = (parent.join("key"), parent.join("key/keys.psk"));
    fs::create_dir_all(&folder)?;
    fs::set_permissions(&folder, Permissions::from_mode(0o755))?;
    fs::write(&file, format!("{WRITER}:{key}\n"))?;
    fs::set_permissions(file, Permissions::from_mode(0o444))?;
    File::open(folder).map(OwnedFd::from)
}

/// What is in a file; `None`: there is none that makes sense.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(data) => Ok(serde_json::from_slice(&data)
            .inspect_err(|error| tracing::warn!(file = %path.display(), %error, "ignoring an invalid file"))
            .ok()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces what is in a file, as a whole. It need not outlive a power cut: no guest does.
pub(super) fn write(path: &Path, data: &impl Serialize) -> io::Result<()> {
    let unfinished = path.with_extension("new");
    fs::write(&unfinished, serde_json::to_vec(data)?)?;
    fs::rename(unfinished, path)
}

impl Folder {
    /// The folder at a path, which is made if it is not there.
    pub(super) fn make(path: PathBuf) -> io::Result<Self> {
        private(&path)?;
        Ok(Self { folder: File::open(&path)?, path })
    }

    /// The folder at a path, if there is one.
    pub(super) fn find(path: PathBuf) -> io::Result<Option<Self>> {
        match File::open(&path) {
            Ok(folder) => Ok(Some(Self { path, folder })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn socket(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.folder.as_raw_fd()).into()
    }

    /// A new socket of this name, in place of one that nobody listens at any more.
    pub(super) fn listen(&self, name: &str) -> io::Result<UnixListener> {
        self.remove(name)?;
        UnixListener::bind(self.socket(name))
    }

    pub(super) async fn connect(&self, name: &str) -> io::Result<UnixStream> {
        UnixStream::connect(self.socket(name)).await
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.file(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    pub(super) fn record(&self) -> io::Result<Option<Record>> {
        read(&self.file(ORDER))
    }

    pub(super) fn write_record(&self, record: &Record) -> io::Result<()> {
        write(&self.file(ORDER), record)
    }

    /// Notes whether the guest is one that nobody may have: it belongs to a template, or is a clone that has the secrets of others still.
    pub(super) fn set_apart(&self, is_apart: bool) -> io::Result<()> {
        self.set_mark(APART, is_apart)
    }

    /// Creates or removes an empty file.
    pub(super) fn set_mark(&self, name: &str, is_set: bool) -> io::Result<()> {
        if is_set { fs::write(self.file(name), "") } else { self.remove(name) }
    }

    pub(super) fn has_mark(&self, name: &str) -> io::Result<bool> {
        self.file(name).try_exists()
    }

    pub(super) fn is_apart(&self) -> io::Result<bool> {
        self.file(APART).try_exists()
    }

    /// How the last guest has ended, if its guard could say so.
    pub(super) fn ending(&self) -> io::Result<Option<GuestExit>> {
        read(&self.file(ENDED))
    }

    pub(super) fn forget_ending(&self) -> io::Result<()> {
        self.remove(ENDED)
    }

    /// The guest may run whatever becomes of its machine's lease.
    pub(super) fn release(&self) -> io::Result<()> {
        File::create(self.file(RELEASED)).map(drop)
    }

    pub(super) fn is_released(&self) -> io::Result<bool> {
        self.file(RELEASED).try_exists()
    }

    pub(super) fn forget_release(&self) -> io::Result<()> {
        self.remove(RELEASED)
    }

    /// Whether the guard lives and does nothing, because somebody has stopped it.
    pub(super) fn is_guard_stopped(&self) -> io::Result<bool> {
        let Some(guard) = self.holder(GUARD)? else { return Ok(false) };
        // As of proc_pid_stat(5). It may have ended by now.
        let about = fs::read_to_string(format!("/proc/{guard}/stat")).unwrap_or_default();
        let state = about.rsplit_once(')').and_then(|(_, rest)| rest.trim_start().chars().next());
        Ok(matches!(state, Some('T' | 't')))
    }

    /// Whether a guest or its guard lives here.
    pub(super) fn is_inhabited(&self) -> io::Result<bool> {
        Ok(self.inhabitant()?.is_some())
    }

    /// The guard, or the guest's process if that has lost its guard a moment ago.
    fn inhabitant(&self) -> io::Result<Option<Pid>> {
        let guard = self.holder(GUARD)?;
        if guard.is_some() { Ok(guard) } else { self.holder(GUEST) }
    }

    /// The process that has locked a file.
    fn holder(&self, name: &str) -> io::Result<Option<Pid>> {
        let file = match File::open(self.file(name)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let Some(lock) = fcntl_getlk(&file, &Flock::from(FlockType::WriteLock))? else { return Ok(None) };
        let unseen = || io::Error::other("a process of another container lives in the guest's folder");
        lock.pid.map(Some).ok_or_else(unseen)
    }

    /// The same one, to wait for or to end.
    fn process(&self) -> io::Result<Option<AsyncFd<OwnedFd>>> {
        while let Some(inhabitant) = self.inhabitant()? {
            match pidfd_open(inhabitant, PidfdFlags::empty()) {
                // It lives still, so this is no other one that has got its number.
                Ok(process) if self.inhabitant()? == Some(inhabitant) => {
                    // SAFETY: an `OwnedFd` is the same open file for as long as it lives.
                    let waited = unsafe { AsyncFd::register_with_interest(process, Interest::READABLE) };
                    return Ok(Some(waited?));
                }
                Ok(_) | Err(Errno::SRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// Waits until nobody lives here any more.
    pub(super) async fn empty(&self) -> io::Result<()> {
        while let Some(process) = self.process()? {
            drop(process.readable().await?);
        }
        Ok(())
    }

    /// Waits for a while until nobody lives here any more, and ends whoever still does.
    pub(super) async fn vacate(&self, patience: Duration) -> io::Result<()> {
        let _late = timeout(patience, self.empty()).await;
        self.clear().await
    }

    /// Ends whoever lives here. A guest ends with its guard.
    pub(super) async fn clear(&self) -> io::Result<()> {
        while let Some(process) = self.process()? {
            match pidfd_send_signal(process.get_ref(), Signal::KILL) {
                Ok(()) | Err(Errno::SRCH) => drop(process.readable().await?),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
