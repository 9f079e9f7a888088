//! Hitless handover from a running process to its successor.
//!
//! A new process finds a running one with the same configuration through a Unix socket in the service's
//! directory ([`Service::takeover_folder`](crate::Service::takeover_folder)). It receives the file
//! descriptors of the listening sockets, so queued connections are preserved. Once it is ready, it notifies
//! the old process and starts to accept clients. The old process stops accepting, finishes in-flight work
//! within `server.drain_timeout_ms`, and exits.
//!
//! # Invariants
//! - Until the new process is ready, the old one runs normally and serves all clients. A crash of the new
//!   process has no effect.
//! - At most one process has control at a time. Only that process serves the control API, and it writes state
//!   under a name that both share only while it holds a [`Turn`].
//! - A protocol mismatch falls back to an ordinary start, which fails because the ports are in use.
//! - A service without a takeover directory is unaffected by this module.

mod channel;
mod listener;
mod stages;
mod successor;

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, TcpListener as StdListener},
    os::fd::{AsFd, OwnedFd},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use self::channel::Channel;
pub(crate) use self::successor::{reload_signal, spawn_successors};
use crate::shutdown::Shutdown;

/// The capacity of each subscriber's queue of preparation requests.
const PREPARATIONS_MAX: usize = 1;

/// Hands sockets and control over between processes. Clones share the state. The default has takeover
/// disabled.
#[derive(Debug, Clone, Default)]
pub struct Takeover(Option<Arc<Shared>>);

/// A guard that the subscriber drops when it has prepared for the successor.
pub type Preparation = oneshot::Sender<()>;

/// A guard that keeps control with this process. A successor cannot take control until it is dropped.
#[derive(Debug)]
pub struct Turn {
    _token: Option<TaskTrackerToken>,
}

/// Sockets grouped by name.
type Sockets<S> = BTreeMap<String, Vec<S>>;

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    /// The time just before this process contacted the old one.
    started: Instant,
    /// The channel to the old process, until the handover task takes it.
    predecessor: Mutex<Option<Channel>>,
    /// Sockets from the old process that the service has not claimed yet.
    inherited: Mutex<Sockets<OwnedFd>>,
    /// The sockets to pass to a successor. `None` once this process drains, so that they can close.
    retained: Mutex<Option<Sockets<Arc<OwnedFd>>>>,
    subscribers: Mutex<Vec<mpsc::Sender<Preparation>>>,
    /// The old process's final note.
    predecessor_note: Mutex<String>,
    /// The note to send to the successor.
    note: Mutex<String>,
    /// How long tasks may keep running after a successor has taken over.
    extended_drain: Mutex<Duration>,
    /// Fires when this process is ready for clients.
    ready: CancellationToken,
    /// Fires when the old process has been notified that this one is ready.
    predecessor_notified: CancellationToken,
    /// Fires when the old process has released control.
    control_acquired: CancellationToken,
    /// Fires when the old process has exited.
    predecessor_exited: CancellationToken,
    /// Fires when a successor is serving clients.
    superseded: CancellationToken,
    /// Fires when this process releases control to its successor.
    control_released: CancellationToken,
    turns: TaskTracker,
}

/// Locks a mutex and ignores poisoning: these values have no invariants that a panic could break.
fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Takeover {
    /// Requests the sockets of the running process, if there is one. Takeover is disabled if `dir` is `None`.
    pub(crate) async fn begin(dir: Option<&Path>) -> Self {
        let Some(dir) = dir else { return Self::default() };
        let started = Instant::now();
        let predecessor = stages::request_sockets(dir).await;
        let predecessor_notified = CancellationToken::new();
        let control_acquired = CancellationToken::new();
        let predecessor_exited = CancellationToken::new();
        if predecessor.is_none() {
            predecessor_notified.cancel();
            control_acquired.cancel();
            predecessor_exited.cancel();
        }
        let (channel, inherited) = predecessor.unzip();
        Self(Some(Arc::new(Shared {
            dir: dir.to_owned(),
            started,
            predecessor: Mutex::new(channel),
            inherited: Mutex::new(inherited.unwrap_or_default()),
            retained: Mutex::new(Some(Sockets::new())),
            subscribers: Mutex::default(),
            predecessor_note: Mutex::default(),
            note: Mutex::default(),
            extended_drain: Mutex::default(),
            ready: CancellationToken::new(),
            predecessor_notified,
            control_acquired,
            predecessor_exited,
            superseded: CancellationToken::new(),
            control_released: CancellationToken::new(),
            turns: TaskTracker::new(),
        })))
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Whether this process is taking over and the old process has not yet released control.
    pub fn is_in_progress(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| !shared.control_acquired.is_cancelled())
    }

    /// Whether a successor has taken over. If so, this process must leave its registrations in place for the
    /// successor.
    pub fn is_superseded(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.superseded.is_cancelled())
    }

    /// Lets tasks run for this long after the next process has taken over, if that exceeds
    /// `server.drain_timeout_ms`.
    pub fn extend_drain(&self, timeout: Duration) {
        if let Some(shared) = &self.0 {
            *lock(&shared.extended_drain) = timeout;
        }
    }

    /// The timeout of [`Takeover::extend_drain`] once the next process has taken over; zero before.
    pub fn extended_drain(&self) -> Duration {
        let superseded = self.0.as_ref().filter(|_| self.is_superseded());
        superseded.map(|shared| *lock(&shared.extended_drain)).unwrap_or_default()
    }

    /// Claims the sockets inherited under `name`. A second call returns none.
    pub fn take(&self, name: &str) -> Vec<OwnedFd> {
        let sockets = self.0.as_ref().and_then(|shared| lock(&shared.inherited).remove(name));
        sockets.unwrap_or_default()
    }

    /// Whether any inherited sockets are still unclaimed.
    pub fn has_more(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| !lock(&shared.inherited).is_empty())
    }

    /// Retains duplicates of the sockets for a successor, until this process drains or calls
    /// [`Takeover::forget`].
    pub fn keep<S: AsFd>(&self, name: &str, sockets: &[S]) {
        let Some(shared) = &self.0 else { return };
        let copies = sockets.iter().map(|socket| socket.as_fd().try_clone_to_owned().map(Arc::new));
        match copies.collect::<io::Result<Vec<_>>>() {
            Ok(copies) => {
                if let Some(retained) = &mut *lock(&shared.retained) {
                    retained.insert(name.to_owned(), copies);
                }
            }
            Err(error) => tracing::warn!(name, %error, "the next process will have to reopen a socket"),
        }
    }

    /// Stops retaining the sockets registered under `name`.
    pub fn forget(&self, name: &str) {
        if let Some(shared) = &self.0
            && let Some(retained) = &mut *lock(&shared.retained)
        {
            retained.remove(name);
        }
    }

    /// Subscribes to upcoming takeovers. A takeover starts once every subscriber has dropped its
    /// [`Preparation`].
    pub fn preparations(&self) -> mpsc::Receiver<Preparation> {
        let (sender, receiver) = mpsc::channel(PREPARATIONS_MAX);
        if let Some(shared) = &self.0 {
            lock(&shared.subscribers).push(sender);
        }
        receiver
    }

    /// Announces that this process is ready, and waits until the old process has been notified. Do not accept
    /// clients before this returns: their connections would be lost if this process crashed.
    pub async fn succeed(&self) {
        if let Some(shared) = &self.0 {
            shared.ready.cancel();
            shared.predecessor_notified.cancelled().await;
        }
    }

    /// Sets the note that the successor receives along with control, replacing any earlier one. Keep it
    /// within about 10 KiB.
    pub fn note(&self, note: String) {
        if let Some(shared) = &self.0 {
            *lock(&shared.note) = note;
        }
    }

    /// Returns the old process's note. It is empty until [`Takeover::control_acquired`] returns, or if no
    /// note was set.
    pub fn predecessor_note(&self) -> String {
        self.0.as_ref().map(|shared| lock(&shared.predecessor_note).clone()).unwrap_or_default()
    }

    /// Waits until the old process has released control.
    pub async fn control_acquired(&self) {
        if let Some(shared) = &self.0 {
            shared.control_acquired.cancelled().await;
        }
    }

    /// Waits until this process drains or, during a takeover, until it releases control to its successor. Use
    /// it for work that must continue without a gap. Other work should hold a [`Turn`].
    pub async fn control_released(&self, draining: &CancellationToken) {
        draining.cancelled().await;
        if let Some(shared) = self.0.as_ref().filter(|shared| shared.superseded.is_cancelled()) {
            shared.control_released.cancelled().await;
        }
    }

    /// Waits until this process has control. A successor cannot take control until the returned guard is
    /// dropped.
    pub async fn turn(&self) -> Turn {
        self.control_acquired().await;
        Turn { _token: self.0.as_ref().map(|shared| shared.turns.token()) }
    }

    /// Waits until the old process has exited and so released its exclusive resources.
    pub async fn old_is_gone(&self) {
        if let Some(shared) = &self.0 {
            shared.predecessor_exited.cancelled().await;
        }
    }

    /// Waits until this process may serve the control API. Returns false if it drains first, in which case
    /// queued connections are left to the old process.
    pub(crate) async fn wait_for_control(&self, draining: &CancellationToken) -> bool {
        match &self.0 {
            Some(shared) => draining.run_until_cancelled(shared.control_acquired.cancelled()).await.is_some(),
            None => true,
        }
    }

    /// Waits until the admin port should close: when tasks stop, or at the start of the drain if a successor
    /// serves it.
    pub(crate) async fn admin_port_closing(self, shutdown: Shutdown) {
        shutdown.draining().cancelled().await;
        if !self.is_superseded() {
            shutdown.stopping().cancelled().await;
        }
    }

    /// Reuses the inherited socket if its address matches, and otherwise binds a new one.
    pub(crate) async fn listen(&self, name: &str, address: SocketAddr) -> io::Result<TcpListener> {
        let matches_address = |socket: &StdListener| {
            let bound = socket.local_addr().ok();
            bound.is_some_and(|bound| {
                bound.ip() == address.ip() && [0, bound.port()].contains(&address.port())
            })
        };
        let listener = match self.take(name).into_iter().map(StdListener::from).find(matches_address) {
            Some(socket) => TcpListener::from_std(socket)?,
            None => TcpListener::bind(address).await?,
        };
        self.keep(name, &[&listener]);
        Ok(listener)
    }

    /// Drops all retained sockets, so that each closes when its listener does.
    pub(crate) fn release(&self) {
        if let Some(shared) = &self.0 {
            drop(lock(&shared.retained).take());
        }
    }
}

#[cfg(test)]
mod tests;
