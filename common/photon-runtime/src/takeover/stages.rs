//! The takeover protocol in both roles: a process first replaces its predecessor, and later hands over to its
//! successor.

use std::{future::pending, io, mem, os::fd::OwnedFd, path::Path, sync::Arc, time::Duration};

use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{
    Shared, Sockets, Takeover,
    channel::{Channel, Message, SOCKETS_MAX, VERSION},
    listener::{TakeoverListener, connect_to_predecessor},
    lock,
};
use crate::{errors::BoxError, shutdown::Shutdown, systemd};

/// How long the old process may take to hand over its sockets.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the old process waits for its preparations before it continues without them.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new process may take to become ready. After that it fails, and the old process keeps running.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the old process waits for the new one to become ready. After that it closes the channel and keeps
/// running. This is twice the new process's own limit, which therefore usually ends first.
const SUCCESSOR_TIMEOUT: Duration = READY_TIMEOUT.saturating_mul(2);
/// How long the old process may take to release control.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept, which usually means that too many files are open.
const ACCEPT_BACKOFF: Duration = Duration::from_secs(1);

/// Requests the running process's sockets. Returns `None` if no process is running or the exchange fails.
pub(super) async fn request_sockets(dir: &Path) -> Option<(Channel, Sockets<OwnedFd>)> {
    let result = timeout(TRANSFER_TIMEOUT, receive_sockets(dir)).await;
    match result.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
        Ok(inherited) => inherited,
        Err(error) => {
            tracing::warn!(%error, "the running process offers no takeover; starting normally");
            None
        }
    }
}

async fn receive_sockets(dir: &Path) -> io::Result<Option<(Channel, Sockets<OwnedFd>)>> {
    let Some(channel) = connect_to_predecessor(dir)? else { return Ok(None) };
    channel.send(&Message::Hello { version: VERSION }, &[]).await?;
    let mut inherited = Sockets::new();
    loop {
        match channel.receive().await? {
            Some((Message::Sockets { names }, sockets)) if names.len() == sockets.len() => {
                for (name, socket) in names.into_iter().zip(sockets) {
                    inherited.entry(name).or_default().push(socket);
                }
            }
            Some((Message::Complete, _)) => return Ok(Some((channel, inherited))),
            Some((other, _)) => return Err(unexpected(&other)),
            None => return Err(io::Error::other("it closed the takeover channel")),
        }
    }
}

fn unexpected(message: &Message) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected message {message:?}"))
}

impl Takeover {
    /// Runs all stages of the protocol until the process drains.
    pub(crate) async fn run(self, shutdown: Shutdown) -> Result<(), BoxError> {
        let Some(shared) = &self.0 else { return Ok(()) };
        let draining = shutdown.draining();
        let Some(predecessor) = draining.run_until_cancelled(shared.replace_predecessor()).await else {
            return Ok(());
        };
        let predecessor = predecessor?;
        let predecessor_exit = async {
            if let Some(predecessor) = predecessor {
                predecessor.closed().await;
                tracing::info!("the old process has exited");
            }
            shared.predecessor_exited.cancel();
        };
        // A successor assumes that all earlier processes have exited once this one has. If there is a
        // successor, keep waiting for the predecessor even during the drain.
        let drain_without_successor = async {
            draining.cancelled().await;
            if shared.superseded.is_cancelled() {
                pending::<()>().await;
            }
        };
        let watch_predecessor = async {
            tokio::select! {
                () = predecessor_exit => {}
                () = drain_without_successor => {}
            }
        };
        tokio::join!(watch_predecessor, shared.accept_successors(&shutdown));
        Ok(())
    }
}

impl Shared {
    /// Waits until this process is ready, then takes control from the old one. Returns the channel, which
    /// closes when the old process exits.
    async fn replace_predecessor(&self) -> Result<Option<Channel>, BoxError> {
        let Some(channel) = lock(&self.predecessor).take() else { return Ok(None) };
        if timeout(READY_TIMEOUT, self.ready.cancelled()).await.is_err() {
            let seconds = READY_TIMEOUT.as_secs();
            return Err(format!(
                "it was not ready for clients within {seconds} s; the old process keeps running"
            )
            .into());
        }
        let reply = async {
            channel.send(&Message::Serving, &[]).await?;
            self.predecessor_notified.cancel();
            channel.receive().await
        };
        match timeout(RELEASE_TIMEOUT, reply).await {
            Ok(Ok(Some((Message::Yours { note }, _)))) => {
                *lock(&self.predecessor_note) = note;
                tracing::info!("this process has taken over");
            }
            // By now, a closed channel may mean that the old process gave up waiting and still has control.
            Ok(Ok(None) | Err(_)) if self.started.elapsed() >= SUCCESSOR_TIMEOUT => {
                let seconds = SUCCESSOR_TIMEOUT.as_secs();
                return Err(format!(
                    "it took over {seconds} s to start, and the old process no longer waits"
                )
                .into());
            }
            // Take control anyway: the old process has stopped serving, and no other process can continue.
            _ => tracing::warn!("the old process did not confirm its exit"),
        }
        self.predecessor_notified.cancel();
        // Close unclaimed sockets, or clients that connect to them would hang.
        lock(&self.inherited).clear();
        self.control_acquired.cancel();
        Ok(Some(channel))
    }

    /// Accepts takeover requests until one succeeds, or this process drains for another reason.
    async fn accept_successors(&self, shutdown: &Shutdown) {
        let draining = shutdown.draining();
        let listener = match TakeoverListener::open(&self.dir) {
            Ok(listener) => listener,
            Err(error) => {
                let dir = self.dir.display();
                tracing::warn!(folder = %dir, %error, "no other process can take over from this one");
                return draining.cancelled().await;
            }
        };
        loop {
            let channel = match draining.run_until_cancelled(listener.accept()).await {
                None => return,
                Some(Ok(channel)) => channel,
                Some(Err(error)) => {
                    tracing::warn!(%error, "another process cannot take over at the moment");
                    sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            let result = draining.run_until_cancelled(self.hand_over(&channel)).await;
            match result {
                // The successor takes control when the channel closes, so wait for all turns first.
                None => return self.wait_for_turns().await,
                Some(Ok(())) => return self.release_control(channel, shutdown).await,
                Some(Err(error)) => {
                    tracing::warn!(%error, "another process did not take over; this one keeps running")
                }
            }
        }
    }

    /// Sends all sockets to a new process and waits until it is ready.
    async fn hand_over(&self, channel: &Channel) -> io::Result<()> {
        let hello = timeout(TRANSFER_TIMEOUT, channel.receive()).await??;
        match hello {
            Some((Message::Hello { version: VERSION }, _)) => {}
            Some((other, _)) => return Err(unexpected(&other)),
            None => return Err(io::Error::other("it exited without a message")),
        }
        tracing::info!(pid = channel.peer_pid(), "another process is about to take over");
        if timeout(PREPARE_TIMEOUT, self.prepare()).await.is_err() {
            tracing::warn!("the handover to the new process is incomplete");
        }
        timeout(TRANSFER_TIMEOUT, self.send_sockets(channel)).await??;
        match timeout(SUCCESSOR_TIMEOUT, channel.receive()).await?? {
            Some((Message::Serving, _)) => Ok(()),
            Some((other, _)) => Err(unexpected(&other)),
            None => Err(io::Error::other("it exited before it was ready")),
        }
    }

    async fn send_sockets(&self, channel: &Channel) -> io::Result<()> {
        for sockets in self.sockets().chunks(SOCKETS_MAX) {
            let (names, sockets): (Vec<_>, Vec<_>) = sockets.iter().cloned().unzip();
            channel.send(&Message::Sockets { names }, &sockets).await?;
        }
        channel.send(&Message::Complete, &[]).await
    }

    async fn prepare(&self) {
        let subscribers = lock(&self.subscribers).clone();
        for sender in subscribers {
            let (preparation, completion) = oneshot::channel();
            // A subscriber that has exited needs no preparation.
            if sender.send(preparation).await.is_ok() {
                drop(completion.await);
            }
        }
    }

    fn sockets(&self) -> Vec<(String, Arc<OwnedFd>)> {
        let retained = lock(&self.retained);
        let named_sockets = retained
            .iter()
            .flatten()
            .flat_map(|(name, sockets)| sockets.iter().map(move |socket| (name.clone(), Arc::clone(socket))));
        named_sockets.collect()
    }

    /// Starts this process's shutdown, and passes control to the successor once every `Turn` is dropped.
    async fn release_control(&self, channel: Channel, shutdown: &Shutdown) {
        tracing::info!(pid = channel.peer_pid(), "the new process is ready; shutting down");
        // Set this before requesting shutdown, because tasks shut down differently after a takeover.
        self.superseded.cancel();
        if let Some(pid) = channel.peer_pid() {
            systemd::notify(&format!("MAINPID={pid}"));
        }
        shutdown.request();
        self.wait_for_turns().await;
        let note = lock(&self.note).clone();
        if let Err(error) = channel.send(&Message::Yours { note }, &[]).await {
            tracing::warn!(%error, "could not confirm the takeover to the new process");
        }
        self.control_released.cancel();
        // Keep the channel open until the process exits. When it closes, the successor opens exclusive
        // resources.
        mem::forget(channel);
    }

    /// Waits until every `Turn` in this process is dropped.
    async fn wait_for_turns(&self) {
        self.turns.close();
        self.turns.wait().await;
    }
}
