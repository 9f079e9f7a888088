//! The stages of a takeover, in both roles: first this process takes over from the old one, then the next one takes over from it.

use std::{future::pending, io, mem, os::fd::OwnedFd, path::Path, sync::Arc, time::Duration};

use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{
    Shared, Sockets, Takeover,
    channel::{Channel, Message, SOCKETS_MAX, VERSION},
    listener::{TakeoverListener, enter},
    locked,
};
use crate::{service::BoxError, shutdown::Shutdown, systemd};

/// How long the old process may take to hand over its sockets.
const HANDED_WITHIN: Duration = Duration::from_secs(15);
/// How long preparations in the old process may take; then it goes without them.
const PREPARED_WITHIN: Duration = Duration::from_secs(5);
/// How long a new process may take until it is ready. Then something is wrong with it, and the old one had better go on.
const SERVES_WITHIN: Duration = Duration::from_secs(60);
/// How long the old process may take until it says nothing any more.
const SILENT_WITHIN: Duration = Duration::from_secs(10);
/// After a process could not come in, which is mostly that too many files are open.
const PAUSE: Duration = Duration::from_secs(1);

/// Asks the process that runs for its sockets; `None`: there is none, or it does not understand.
pub(super) async fn ask(folder: &Path) -> Option<(Channel, Sockets<OwnedFd>)> {
    let asked = timeout(HANDED_WITHIN, receive(folder)).await;
    match asked.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
        Ok(received) => received,
        Err(error) => {
            tracing::warn!(%error, "the running process offers no takeover; starting normally");
            None
        }
    }
}

async fn receive(folder: &Path) -> io::Result<Option<(Channel, Sockets<OwnedFd>)>> {
    let Some(line) = enter(folder)? else { return Ok(None) };
    line.send(&Message::Hello { version: VERSION }, &[]).await?;
    let mut received = Sockets::new();
    loop {
        match line.receive().await? {
            Some((Message::Sockets { names }, sockets)) if names.len() == sockets.len() => {
                for (name, socket) in names.into_iter().zip(sockets) {
                    received.entry(name).or_default().push(socket);
                }
            }
            Some((Message::Complete, _)) => return Ok(Some((line, received))),
            Some((other, _)) => return Err(unexpected(&other)),
            None => return Err(io::Error::other("it closed the takeover channel")),
        }
    }
}

fn unexpected(message: &Message) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected message {message:?}"))
}

impl Takeover {
    /// Goes through all stages, until the process drains.
    pub(crate) async fn run(self, shutdown: Shutdown) -> Result<(), BoxError> {
        let Some(shared) = &self.0 else { return Ok(()) };
        let draining = shutdown.draining();
        let Some(before) = draining.run_until_cancelled(shared.replace()).await else { return Ok(()) };
        let before = before?;
        let gone = async {
            if let Some(before) = before {
                before.ended().await;
                tracing::info!("the old process has ended");
            }
            shared.gone.cancel();
        };
        // The next process takes the end of this one for the end of all before it.
        let ends_for_good = async {
            draining.cancelled().await;
            if shared.followed.is_cancelled() {
                pending::<()>().await;
            }
        };
        let until_gone = async {
            tokio::select! {
                () = gone => {}
                () = ends_for_good => {}
            }
        };
        tokio::join!(until_gone, shared.until_followed(&shutdown));
        Ok(())
    }
}

impl Shared {
    /// Has the old process go once this one is ready. Returns the line to it, which ends when it does.
    async fn replace(&self) -> Result<Option<Channel>, BoxError> {
        let Some(line) = locked(&self.before).take() else { return Ok(None) };
        if timeout(SERVES_WITHIN, self.serves.cancelled()).await.is_err() {
            let seconds = SERVES_WITHIN.as_secs();
            return Err(format!(
                "it was not ready for clients within {seconds} s; the old process keeps running"
            )
            .into());
        }
        let answer = async {
            line.send(&Message::Serving, &[]).await?;
            self.told.cancel();
            line.receive().await
        };
        match timeout(SILENT_WITHIN, answer).await {
            Ok(Ok(Some((Message::Yours { note }, _)))) => {
                *locked(&self.noted) = note;
                tracing::info!("this process has taken over");
            }
            // It has served to its end, and nobody else is there to go on.
            _ => tracing::warn!("the old process did not confirm its exit"),
        }
        self.told.cancel();
        // Whoever connects there now would wait in vain.
        locked(&self.received).clear();
        self.alone.cancel();
        Ok(Some(line))
    }

    /// Lets new processes in, until one of them has taken over, or this one drains for another reason.
    async fn until_followed(&self, shutdown: &Shutdown) {
        let draining = shutdown.draining();
        let door = match TakeoverListener::open(&self.folder) {
            Ok(door) => door,
            Err(error) => {
                let folder = self.folder.display();
                tracing::warn!(%folder, %error, "no other process can take over from this one");
                return draining.cancelled().await;
            }
        };
        loop {
            let line = match draining.run_until_cancelled(door.accept()).await {
                None => return,
                Some(Ok(line)) => line,
                Some(Err(error)) => {
                    tracing::warn!(%error, "another process cannot take over at the moment");
                    sleep(PAUSE).await;
                    continue;
                }
            };
            let handed_over = draining.run_until_cancelled(self.hand_over(&line)).await;
            match handed_over {
                // The other process takes the end of the line for its turn.
                None => return self.end_turns().await,
                Some(Ok(())) => return self.leave(line, shutdown).await,
                Some(Err(error)) => {
                    tracing::warn!(%error, "another process did not take over; this one keeps running")
                }
            }
        }
    }

    /// Gives everything to a new process, and returns when that is ready.
    async fn hand_over(&self, line: &Channel) -> io::Result<()> {
        let hello = timeout(HANDED_WITHIN, line.receive()).await??;
        match hello {
            Some((Message::Hello { version: VERSION }, _)) => {}
            Some((other, _)) => return Err(unexpected(&other)),
            None => return Err(io::Error::other("it exited without a message")),
        }
        tracing::info!(pid = line.peer(), "another process is about to take over");
        if timeout(PREPARED_WITHIN, self.prepare()).await.is_err() {
            tracing::warn!("the handover to the new process is incomplete");
        }
        timeout(HANDED_WITHIN, self.send_sockets(line)).await??;
        // The other process gives up first.
        match timeout(SERVES_WITHIN * 2, line.receive()).await?? {
            Some((Message::Serving, _)) => Ok(()),
            Some((other, _)) => Err(unexpected(&other)),
            None => Err(io::Error::other("it has ended before it was ready")),
        }
    }

    async fn send_sockets(&self, line: &Channel) -> io::Result<()> {
        for sockets in self.sockets().chunks(SOCKETS_MAX) {
            let (names, sockets): (Vec<_>, Vec<_>) = sockets.iter().cloned().unzip();
            line.send(&Message::Sockets { names }, &sockets).await?;
        }
        line.send(&Message::Complete, &[]).await
    }

    async fn prepare(&self) {
        let preparing = locked(&self.preparing).clone();
        for sender in preparing {
            let (ready, prepared) = oneshot::channel();
            // Who has ended has nothing to prepare.
            if sender.send(ready).await.is_ok() {
                drop(prepared.await);
            }
        }
    }

    fn sockets(&self) -> Vec<(String, Arc<OwnedFd>)> {
        let kept = locked(&self.kept);
        let named = kept
            .iter()
            .flatten()
            .flat_map(|(name, sockets)| sockets.iter().map(move |socket| (name.clone(), Arc::clone(socket))));
        named.collect()
    }

    /// Ends this process, and gives the next one the word as soon as nobody has a turn here any more.
    async fn leave(&self, line: Channel, shutdown: &Shutdown) {
        tracing::info!(pid = line.peer(), "the other process is ready; this one ends");
        // Before anybody hears of the end, since it is another end then.
        self.followed.cancel();
        if let Some(pid) = line.peer() {
            systemd::notify(&format!("MAINPID={pid}"));
        }
        shutdown.request();
        self.end_turns().await;
        let note = locked(&self.note).clone();
        if let Err(error) = line.send(&Message::Yours { note }, &[]).await {
            tracing::warn!(%error, "could not confirm the takeover to the new process");
        }
        self.silent.cancel();
        // It ends with the process and not before, since the other one then opens what only one can have open.
        mem::forget(line);
    }

    /// Waits until nobody in this process has a turn any more.
    async fn end_turns(&self) {
        self.turns.close();
        self.turns.wait().await;
    }
}
