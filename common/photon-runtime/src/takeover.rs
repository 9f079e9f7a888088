//! Hitless handover from a running process to its successor.
//!
//! A process that is started while another one runs with the same configuration finds that one by a socket in the service's folder
//! ([`Service::takeover_folder`](crate::Service::takeover_folder)), and gets its listening sockets: not copies of their addresses, but the
//! sockets, with the connections that wait in them. When it is ready for clients, it says so, and lets them in from then on. The old process
//! lets nobody in any more, finishes what runs within `server.drain_timeout_ms`, and ends.
//!
//! # Invariants
//! - Until the new process is ready, the old one goes on as if there were no other, and all clients are its own. If the new one dies, nothing
//!   has happened.
//! - At any time one process at most speaks for both: what it writes under a name that the other one has as well, it writes while it has its
//!   [`Turn`]. The control API is served by that process alone.
//! - What the two do not understand of each other leads to an ordinary start, which fails because the ports are taken.
//! - A service without a folder for this starts, runs and ends as if none of this were there.

mod channel;
mod listener;
mod next;
mod stages;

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
};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use self::channel::Channel;
pub(crate) use self::next::{hangups, start_next};
use crate::shutdown::Shutdown;

/// Somebody who prepares for a takeover takes part in this many at a time.
const PREPARATIONS_MAX: usize = 1;

/// What passes from one process to the next. Clones are of the same process. The default is a process that hands nothing over.
#[derive(Debug, Clone, Default)]
pub struct Takeover(Option<Arc<Shared>>);

/// To be dropped when everything is ready for the next process.
pub type Preparation = oneshot::Sender<()>;

/// While this is there, no other process of the same configuration speaks for both.
#[derive(Debug)]
pub struct Turn {
    _token: Option<TaskTrackerToken>,
}

/// Sockets by what they are for.
type Sockets<S> = BTreeMap<String, Vec<S>>;

#[derive(Debug)]
struct Shared {
    folder: PathBuf,
    /// The old process, until it is told to go.
    before: Mutex<Option<Channel>>,
    /// What it has handed over, and nobody has taken yet.
    received: Mutex<Sockets<OwnedFd>>,
    /// What the next process gets; `None`: this one ends, and nobody is to connect any more.
    kept: Mutex<Option<Sockets<Arc<OwnedFd>>>>,
    preparing: Mutex<Vec<mpsc::Sender<Preparation>>>,
    /// What the old process has said last.
    noted: Mutex<String>,
    /// What this process will say last.
    note: Mutex<String>,
    /// How long tasks may run on after the next process has taken over.
    extended_drain: Mutex<Duration>,
    /// This process can do what the old one does.
    serves: CancellationToken,
    /// The old process knows that, and goes.
    told: CancellationToken,
    /// The old process does not speak any more.
    alone: CancellationToken,
    /// The old process has ended.
    gone: CancellationToken,
    /// The next process serves.
    followed: CancellationToken,
    /// The next process speaks.
    silent: CancellationToken,
    turns: TaskTracker,
}

/// The map holds no invariant that a panic could break half-way.
fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Takeover {
    /// Asks the process that runs, if there is one, for its sockets. Without a `folder`, nothing is handed over.
    pub(crate) async fn begin(folder: Option<&Path>) -> Self {
        let Some(folder) = folder else { return Self::default() };
        let before = stages::ask(folder).await;
        let [told, alone, gone] = [(); 3].map(|()| CancellationToken::new());
        if before.is_none() {
            [&told, &alone, &gone].into_iter().for_each(CancellationToken::cancel);
        }
        let (line, received) = before.unzip();
        Self(Some(Arc::new(Shared {
            folder: folder.to_owned(),
            before: Mutex::new(line),
            received: Mutex::new(received.unwrap_or_default()),
            kept: Mutex::new(Some(Sockets::new())),
            preparing: Mutex::default(),
            noted: Mutex::default(),
            note: Mutex::default(),
            extended_drain: Mutex::default(),
            serves: CancellationToken::new(),
            told,
            alone,
            gone,
            followed: CancellationToken::new(),
            silent: CancellationToken::new(),
            turns: TaskTracker::new(),
        })))
    }

    /// Whether the next process can take over from this one.
    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Whether this process takes over, and the old one still has the word.
    pub fn is_under_way(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| !shared.alone.is_cancelled())
    }

    /// Whether the next process has taken over. What this one has told others of itself then stays for that one.
    pub fn is_followed(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.followed.is_cancelled())
    }

    /// Lets tasks run for this long after the next process has taken over, if that exceeds `server.drain_timeout_ms`.
    pub fn extend_drain(&self, timeout: Duration) {
        if let Some(shared) = &self.0 {
            *locked(&shared.extended_drain) = timeout;
        }
    }

    /// The timeout of [`Takeover::extend_drain`] once the next process has taken over; zero before.
    pub fn extended_drain(&self) -> Duration {
        let followed = self.0.as_ref().filter(|_| self.is_followed());
        followed.map(|shared| *locked(&shared.extended_drain)).unwrap_or_default()
    }

    /// The sockets that the old process has had under a name. Nobody gets them twice.
    pub fn take(&self, name: &str) -> Vec<OwnedFd> {
        let taken = self.0.as_ref().and_then(|shared| locked(&shared.received).remove(name));
        taken.unwrap_or_default()
    }

    /// Whether the old process has had sockets that nobody has taken yet.
    pub fn has_more(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| !locked(&shared.received).is_empty())
    }

    /// Keeps sockets open for the next process, until this one ends or they are forgotten.
    pub fn keep<S: AsFd>(&self, name: &str, sockets: &[S]) {
        let Some(shared) = &self.0 else { return };
        let copies = sockets.iter().map(|socket| socket.as_fd().try_clone_to_owned().map(Arc::new));
        match copies.collect::<io::Result<Vec<_>>>() {
            Ok(copies) => {
                if let Some(kept) = &mut *locked(&shared.kept) {
                    kept.insert(name.to_owned(), copies);
                }
            }
            Err(error) => tracing::warn!(name, %error, "the next process will have to reopen a socket"),
        }
    }

    /// Does not keep the sockets of this name any more.
    pub fn forget(&self, name: &str) {
        if let Some(shared) = &self.0
            && let Some(kept) = &mut *locked(&shared.kept)
        {
            kept.remove(name);
        }
    }

    /// Gets word whenever another process is about to take over. It begins once each [`Preparation`] is dropped.
    pub fn preparations(&self) -> mpsc::Receiver<Preparation> {
        let (sender, receiver) = mpsc::channel(PREPARATIONS_MAX);
        if let Some(shared) = &self.0 {
            locked(&shared.preparing).push(sender);
        }
        receiver
    }

    /// This process is ready for the old one's clients. Returns when that one knows it and goes. Clients are not to be let in before: they
    /// would be lost if this process died.
    pub async fn succeed(&self) {
        if let Some(shared) = &self.0 {
            shared.serves.cancel();
            shared.told.cancelled().await;
        }
    }

    /// Says what the next process is to know when it gets the word, in place of what was said before. It is at most some 10 KiB long.
    pub fn note(&self, note: String) {
        if let Some(shared) = &self.0 {
            *locked(&shared.note) = note;
        }
    }

    /// What the old process has noted; empty before [`Takeover::alone`] returns, and if it has noted nothing.
    pub fn noted(&self) -> String {
        self.0.as_ref().map(|shared| locked(&shared.noted).clone()).unwrap_or_default()
    }

    /// Waits until the old process says nothing any more.
    pub async fn alone(&self) {
        if let Some(shared) = &self.0 {
            shared.alone.cancelled().await;
        }
    }

    /// Waits until this process is to say nothing any more: when it drains or, if another one goes on in its place, when that one has the
    /// word. For what must not pause in between; all else has a [`Turn`].
    pub async fn silent(&self, draining: &CancellationToken) {
        draining.cancelled().await;
        if let Some(shared) = self.0.as_ref().filter(|shared| shared.followed.is_cancelled()) {
            shared.silent.cancelled().await;
        }
    }

    /// Waits until no other process speaks for both. The next one waits until what this returns is dropped.
    pub async fn turn(&self) -> Turn {
        self.alone().await;
        Turn { _token: self.0.as_ref().map(|shared| shared.turns.token()) }
    }

    /// Waits until the old process has ended, with all that only one process can have open.
    pub async fn old_is_gone(&self) {
        if let Some(shared) = &self.0 {
            shared.gone.cancelled().await;
        }
    }

    /// Waits until the control API is this process's. False: it ends before that, and who waits there is the old process's.
    pub(crate) async fn opens(&self, draining: &CancellationToken) -> bool {
        match &self.0 {
            Some(shared) => draining.run_until_cancelled(shared.alone.cancelled()).await.is_some(),
            None => true,
        }
    }

    /// Waits until the port for health and metrics is to close: with the process's tasks, or at once if the next process answers there.
    pub(crate) async fn closes(self, shutdown: Shutdown) {
        shutdown.draining().cancelled().await;
        if !self.is_followed() {
            shutdown.stopping().cancelled().await;
        }
    }

    /// Listens where the old process did, if that is the same address, or else anew.
    pub(crate) async fn listen(&self, name: &str, address: SocketAddr) -> io::Result<TcpListener> {
        let is_meant = |socket: &StdListener| {
            let bound = socket.local_addr().ok();
            bound.is_some_and(|bound| {
                bound.ip() == address.ip() && [0, bound.port()].contains(&address.port())
            })
        };
        let listener = match self.take(name).into_iter().map(StdListener::from).find(is_meant) {
            Some(socket) => TcpListener::from_std(socket)?,
            None => TcpListener::bind(address).await?,
        };
        self.keep(name, &[&listener]);
        Ok(listener)
    }

    /// Does not keep any sockets any more, so that they close when nobody serves them.
    pub(crate) fn release(&self) {
        if let Some(shared) = &self.0 {
            drop(locked(&shared.kept).take());
        }
    }
}

#[cfg(test)]
mod tests;
