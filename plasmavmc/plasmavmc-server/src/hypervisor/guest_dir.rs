//! A guest's runtime directory, and the processes that belong to it.
//!
//! Only root can access the directory; the guest's process inherits descriptors instead. The guard and the
//! guest each hold a file lock. The kernel reports a lock's holder and releases the lock on exit, so there is
//! no stored PID that could have been reused.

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
    protocol::{ENDED, GUARD, GUEST, GuestExit, RELEASED},
    qemu_json::PSK_USERNAME,
    record::Record,
};

/// Sockets at which the guest's process listens.
pub(super) const MONITOR: &str = "qmp";
pub(super) const CONSOLE: &str = "console";
pub(super) const AGENT: &str = "agent";
/// The socket that gives a clone its identity.
pub(super) const CLONE: &str = "clone";
const RECORD_FILE: &str = "order.json";
/// A marker that the guest must not be handed out yet.
const QUARANTINED: &str = "apart";

/// A marker that another node may have taken over the guest.
pub(super) const DEPARTING: &str = "departing";
/// A marker that the guest's file systems may be frozen.
pub(super) const FROZEN: &str = "frozen";
/// A marker that PlasmaVMC ended QEMU because KVM had stopped the guest.
pub(super) const INTERNAL_ERROR: &str = "internal-error";

/// A guest's runtime directory.
#[derive(Debug)]
pub(super) struct GuestDir {
    path: PathBuf,
    /// Used to address sockets through `/proc/self/fd`, because Linux limits socket paths to 108 bytes.
    handle: File,
}

/// Creates a directory that only its owner can access.
pub(super) fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// The group ffdhe2048 of RFC 7919. Without one, an export spends seconds generating its own.
const DH_PARAMETERS: &str = "\
-----BEGIN DH PARAMETERS-----
MIIBCAKCAQEA//////////+t+FRYortKmq/cViAnPTzx2LnFg84tNpWp4TZBFGQz
+8yTnc4kmz75fS/jY2MMddj2gbICrsRhetPfHtXV/WVhJDP1H18GbtCFY2VVPe0a
87VXE15/V8k1mE8McODmi3fipona8+/och3xWKE2rec1MKzKT0g6eXq8CrGCsyT7
YdEIqUuyyOP7uWrat2DX9GgdT0Kj3jlN9K5W7edjcrsZCwenyO4KbXCeAvzhzffi
7MA0BM0oNC9hkXL+nOmFg/+OTxIy7vKBg8P+OxtMb61zO7X8vC7CIAXFjvGDfRaD
ssbzSibBsu/6iGtCOGEoXJf//////////wIBAg==
-----END DH PARAMETERS-----
";

/// Writes a replica's pre-shared key and opens its directory. QEMU can read the key through the descriptor as
/// any user, while the private parent blocks access by path.
pub(super) fn create_key_dir(parent: &Path, key: &str) -> io::Result<OwnedFd> {
    let dir = parent.join("key");
    fs::create_dir_all(&dir)?;
    fs::set_permissions(&dir, Permissions::from_mode(0o755))?;
    let keys = format!("{PSK_USERNAME}:{key}\n");
    for (name, content) in [("keys.psk", keys.as_str()), ("dh-params.pem", DH_PARAMETERS)] {
        let file = dir.join(name);
        fs::write(&file, content)?;
        fs::set_permissions(file, Permissions::from_mode(0o444))?;
    }
    File::open(dir).map(OwnedFd::from)
}

/// Reads a JSON file. Returns `None` if it is missing or invalid.
pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(data) => Ok(serde_json::from_slice(&data)
            .inspect_err(|error| tracing::warn!(file = %path.display(), %error, "ignoring an invalid file"))
            .ok()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces a JSON file atomically. It is not synced, because guests do not survive a power failure either.
pub(super) fn write_json(path: &Path, data: &impl Serialize) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    fs::write(&temp_path, serde_json::to_vec(data)?)?;
    fs::rename(temp_path, path)
}

impl GuestDir {
    /// Opens the directory, creating it if necessary.
    pub(super) fn create(path: PathBuf) -> io::Result<Self> {
        create_private_dir(&path)?;
        Ok(Self { handle: File::open(&path)?, path })
    }

    /// Opens the directory if it exists.
    pub(super) fn open(path: PathBuf) -> io::Result<Option<Self>> {
        match File::open(&path) {
            Ok(handle) => Ok(Some(Self { path, handle })),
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
        format!("/proc/self/fd/{}/{name}", self.handle.as_raw_fd()).into()
    }

    /// Binds a socket, replacing any stale one of the same name.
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
        read_json(&self.file(RECORD_FILE))
    }

    pub(super) fn write_record(&self, record: &Record) -> io::Result<()> {
        write_json(&self.file(RECORD_FILE), record)
    }

    /// Sets whether the guest must not be handed out: it is building a template, or is a clone that still has
    /// the template's secrets.
    pub(super) fn set_quarantined(&self, is_quarantined: bool) -> io::Result<()> {
        self.set_mark(QUARANTINED, is_quarantined)
    }

    /// Creates or removes an empty file.
    pub(super) fn set_mark(&self, name: &str, is_set: bool) -> io::Result<()> {
        if is_set { fs::write(self.file(name), "") } else { self.remove(name) }
    }

    pub(super) fn has_mark(&self, name: &str) -> io::Result<bool> {
        self.file(name).try_exists()
    }

    pub(super) fn is_quarantined(&self) -> io::Result<bool> {
        self.file(QUARANTINED).try_exists()
    }

    /// Returns why the last guest exited, if its guard recorded that.
    pub(super) fn last_exit(&self) -> io::Result<Option<GuestExit>> {
        let exit = read_json(&self.file(ENDED))?;
        // The guard names the cause only if it recognizes QEMU's message.
        if !matches!(exit, Some(GuestExit::Failed(_))) && self.has_mark(INTERNAL_ERROR)? {
            return Ok(Some(GuestExit::Failed("KVM internal error".to_owned())));
        }
        Ok(exit)
    }

    pub(super) fn clear_last_exit(&self) -> io::Result<()> {
        self.remove(ENDED)?;
        self.remove(INTERNAL_ERROR)
    }

    /// Lets the guest run regardless of the node's lease.
    pub(super) fn release_from_lease(&self) -> io::Result<()> {
        File::create(self.file(RELEASED)).map(drop)
    }

    pub(super) fn is_released(&self) -> io::Result<bool> {
        self.file(RELEASED).try_exists()
    }

    pub(super) fn clear_release(&self) -> io::Result<()> {
        self.remove(RELEASED)
    }

    /// Whether the guard has been stopped by a signal or a debugger.
    pub(super) fn is_guard_stopped(&self) -> io::Result<bool> {
        let Some(guard) = self.holder(GUARD)? else { return Ok(false) };
        // See proc_pid_stat(5). The guard may have exited by now.
        let stat = fs::read_to_string(format!("/proc/{guard}/stat")).unwrap_or_default();
        let state = stat.rsplit_once(')').and_then(|(_, rest)| rest.trim_start().chars().next());
        Ok(matches!(state, Some('T' | 't')))
    }

    /// Whether the guest or its guard is running.
    pub(super) fn has_process(&self) -> io::Result<bool> {
        Ok(self.live_pid()?.is_some())
    }

    /// Returns the guard's PID, or the guest's if the guard has just died.
    fn live_pid(&self) -> io::Result<Option<Pid>> {
        let guard = self.holder(GUARD)?;
        if guard.is_some() { Ok(guard) } else { self.holder(GUEST) }
    }

    pub(super) fn guest_pid(&self) -> io::Result<Option<Pid>> {
        self.holder(GUEST)
    }

    /// The process that has locked a file.
    fn holder(&self, name: &str) -> io::Result<Option<Pid>> {
        let file = match File::open(self.file(name)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let Some(lock) = fcntl_getlk(&file, &Flock::from(FlockType::WriteLock))? else { return Ok(None) };
        let foreign_namespace =
            || io::Error::other("the guest's directory is locked by a process in another container");
        lock.pid.map(Some).ok_or_else(foreign_namespace)
    }

    /// Returns a pidfd for the process found by [`Self::live_pid`].
    fn pidfd(&self) -> io::Result<Option<AsyncFd<OwnedFd>>> {
        while let Some(pid) = self.live_pid()? {
            match pidfd_open(pid, PidfdFlags::empty()) {
                // The process still holds the lock, so its PID was not reused.
                Ok(process) if self.live_pid()? == Some(pid) => {
                    // SAFETY: an `OwnedFd` is the same open file for as long as it lives.
                    let registration =
                        unsafe { AsyncFd::register_with_interest(process, Interest::READABLE) };
                    return Ok(Some(registration?));
                }
                Ok(_) | Err(Errno::SRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// Waits until both the guard and the guest have exited.
    pub(super) async fn wait_for_exit(&self) -> io::Result<()> {
        while let Some(process) = self.pidfd()? {
            drop(process.readable().await?);
        }
        Ok(())
    }

    /// Waits for the processes to exit, and kills them after the grace period.
    pub(super) async fn wait_then_kill(&self, grace_period: Duration) -> io::Result<()> {
        let _timed_out = timeout(grace_period, self.wait_for_exit()).await;
        self.kill_processes().await
    }

    /// Kills the guard, which also kills the guest. It does not wait, so it cannot hit a restarted guest.
    pub(super) fn signal_kill(&self) -> io::Result<()> {
        let Some(process) = self.pidfd()? else { return Ok(()) };
        match pidfd_send_signal(process.get_ref(), Signal::KILL) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends the kill signal to the guest itself, whatever state its guard is in.
    pub(super) fn signal_guest(&self) -> io::Result<()> {
        let Some(pid) = self.guest_pid()? else { return Ok(()) };
        let result = match pidfd_open(pid, PidfdFlags::empty()) {
            // The process still holds the lock, so its PID was not reused.
            Ok(process) if self.guest_pid()? == Some(pid) => pidfd_send_signal(process, Signal::KILL),
            result => result.map(drop),
        };
        match result {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Kills the guard, which also kills the guest, and waits for both to exit.
    pub(super) async fn kill_processes(&self) -> io::Result<()> {
        while let Some(process) = self.pidfd()? {
            match pidfd_send_signal(process.get_ref(), Signal::KILL) {
                Ok(()) | Err(Errno::SRCH) => drop(process.readable().await?),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
