//! The QMP client. QEMU accepts one connection, so one task owns it and runs commands in order.

use std::{
    collections::BTreeSet,
    io::{self, ErrorKind},
    os::fd::OwnedFd,
    sync::Arc,
    time::Duration,
};

use qapi_spec::Command;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    net::UnixStream,
    sync::{broadcast, mpsc, oneshot, watch},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    error::HypervisorError,
    folder::{Folder, MONITOR},
    qmp::{DeviceDeleted, Getfd, QmpCapabilities, QuorumReportBad},
    wire::{self, Wire},
};

/// How long QEMU may take to say that it is there. An earlier process may have the connection for a moment.
const MEET_WITHIN: Duration = Duration::from_secs(30);
/// How long it may take to answer. It writes what a disk has in memory before it takes a snapshot.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// Commands that wait at the same time.
const COMMANDS_MAX: usize = 16;
/// Devices that have gone, and that nobody has noticed yet.
const GONE_MAX: usize = 64;
/// Of an answer.
const LINE_BYTES_MAX: usize = 4 << 20;
/// Before a process that did not take a connection, or has lost it, is tried again.
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// Copies that have failed, and the length of a name: no guest has more, and no name of ours is longer.
const FAILED_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 64;

/// A way to the process of a guest. Clones are of the same.
#[derive(Debug, Clone)]
pub(super) struct Monitor {
    commands: mpsc::Sender<Request>,
    said: Said,
}

/// What QEMU has said unasked, as far as somebody wants to know it.
#[derive(Debug, Clone)]
struct Said {
    /// Names of devices that the guest has let go of.
    gone: broadcast::Sender<String>,
    /// Names of what could not be written, of disks that are written twice.
    failed: watch::Sender<BTreeSet<String>>,
}

#[derive(Debug)]
struct Request {
    line: Vec<u8>,
    file: Option<OwnedFd>,
    answer: oneshot::Sender<Vec<u8>>,
}

/// What QEMU says unasked.
#[derive(Debug, Deserialize)]
struct Event {
    event: String,
    #[serde(default)]
    data: Value,
}

impl Monitor {
    /// The way to a process that listens. It is open as long as `tasks` are.
    pub(super) async fn open(folder: &Arc<Folder>, tasks: &mut JoinSet<()>) -> Result<Self, HypervisorError> {
        let wire = meet(folder).await?;
        let (commands, received) = mpsc::channel(COMMANDS_MAX);
        let said = Said::default();
        tasks.spawn(serve(Arc::clone(folder), wire, received, said.clone()));
        Ok(Self { commands, said })
    }

    /// The way to a process that has ended.
    pub(super) fn closed() -> Self {
        Self { commands: mpsc::channel(1).0, said: Said::default() }
    }

    pub(super) async fn ask<C: Command>(&self, command: C) -> Result<C::Ok, HypervisorError> {
        self.exchange(command, None).await
    }

    /// The same, with an open file.
    pub(super) async fn hand<C: Command>(&self, command: C, file: OwnedFd) -> Result<C::Ok, HypervisorError> {
        self.exchange(command, Some(file)).await
    }

    /// The same for a command whose typed form would be long, or differs between versions of QEMU.
    pub(super) async fn call(&self, name: &'static str, arguments: Value) -> Result<Value, HypervisorError> {
        let line = format!("{}\n", json!({ "execute": name, "arguments": arguments }));
        let answer: qapi_spec::Response<Value> =
            serde_json::from_slice(&self.send(line.into_bytes(), None).await?)?;
        answer.result().map_err(|error| HypervisorError::Refused(name, error))
    }

    /// Gives QEMU one end of a new connection under a name, and returns the other.
    pub(super) async fn socket(&self, name: &str) -> Result<UnixStream, HypervisorError> {
        let (own, other) = UnixStream::pair()?;
        self.hand(Getfd { fdname: name.to_owned() }, other.into_std()?.into()).await?;
        Ok(own)
    }

    async fn exchange<C: Command>(
        &self,
        command: C,
        file: Option<OwnedFd>,
    ) -> Result<C::Ok, HypervisorError> {
        let line = self.send(wire::line(command)?, file).await?;
        wire::answer::<C>(&line)?.map_err(|error| HypervisorError::Refused(C::NAME, error))
    }

    async fn send(&self, line: Vec<u8>, file: Option<OwnedFd>) -> Result<Vec<u8>, HypervisorError> {
        let (answer, answered) = oneshot::channel();
        let request = Request { line, file, answer };
        let answered = async {
            self.commands.send(request).await.ok()?;
            answered.await.ok()
        };
        let answered = timeout(ANSWER_WITHIN, answered).await;
        answered.map_err(|_elapsed| HypervisorError::Silent(ANSWER_WITHIN))?.ok_or(HypervisorError::Ended)
    }

    /// Waits until nobody says anything any more.
    pub(super) async fn is_over(&self) {
        self.commands.closed().await;
    }

    /// Names of devices that the guest lets go of from now on.
    pub(super) fn gone(&self) -> broadcast::Receiver<String> {
        self.said.gone.subscribe()
    }

    /// Names of what could not be written, of disks that are written twice.
    pub(super) fn failed(&self) -> watch::Receiver<BTreeSet<String>> {
        self.said.failed.subscribe()
    }

    /// Something that had failed is not there any more.
    pub(super) fn forget_failure(&self, name: &str) {
        self.said.failed.send_if_modified(|failed| failed.remove(name));
    }
}

impl Default for Said {
    fn default() -> Self {
        Self { gone: broadcast::channel(GONE_MAX).0, failed: watch::Sender::default() }
    }
}

impl Said {
    fn take(&self, event: Event) {
        if event.event == "DEVICE_DELETED" {
            let deleted = serde_json::from_value::<DeviceDeleted>(event.data).ok();
            let device = deleted.and_then(|deleted| deleted.device);
            if let Some(device) = device.filter(|name| name.len() <= NAME_BYTES_MAX) {
                // Mostly, nobody waits for that.
                drop(self.gone.send(device));
            }
        } else if event.event == "QUORUM_REPORT_BAD"
            && let Ok(report) = serde_json::from_value::<QuorumReportBad>(event.data)
            && report.node_name.len() <= NAME_BYTES_MAX
        {
            self.failed
                .send_if_modified(|failed| failed.len() < FAILED_MAX && failed.insert(report.node_name));
        }
    }
}

/// Connects to a guest's process, and waits until it is ready for commands.
///
/// # Errors
/// [`HypervisorError::Ended`] only if nobody is there any more: whoever hears that ends what is left of the guest.
async fn meet(folder: &Folder) -> Result<Wire, HypervisorError> {
    let met = async {
        let mut wire = Wire::new(reach(folder).await?, LINE_BYTES_MAX);
        let _greeting = wire.next().await?;
        wire.send(&wire::line(QmpCapabilities {})?, None).await?;
        while hear(&wire.next().await?).is_some() {}
        Ok::<_, io::Error>(wire)
    };
    match timeout(MEET_WITHIN, met).await {
        Ok(Ok(wire)) => Ok(wire),
        Ok(Err(error)) if is_end(&error) => Err(HypervisorError::Ended),
        Ok(Err(error)) => Err(error.into()),
        Err(_elapsed) => Err(HypervisorError::Silent(MEET_WITHIN)),
    }
}

/// Connects as soon as there is room: two may wait until QEMU takes them, also those who have given up, and it takes nobody while its disk is slow.
async fn reach(folder: &Folder) -> io::Result<UnixStream> {
    loop {
        match folder.connect(MONITOR).await {
            Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(AGAIN_AFTER).await,
            reached => return reached,
        }
    }
}

/// Whether nobody is at the other end any more. This process may also have too many files open, or no memory.
fn is_end(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NotFound
            | ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof
    )
}

/// Passes commands on, as long as somebody has some and there is somebody to take them.
async fn serve(folder: Arc<Folder>, mut wire: Wire, mut commands: mpsc::Receiver<Request>, said: Said) {
    while let Err(error) = pass_on(&mut wire, &mut commands, &said).await {
        wire = loop {
            match meet(&folder).await {
                Ok(new) => break new,
                Err(HypervisorError::Ended) => return,
                Err(_busy) => sleep(AGAIN_AFTER).await,
            }
        };
        tracing::warn!(folder = %folder.path().display(), %error, "the connection to a guest's process was lost for a moment");
        // One that hangs up again and again keeps nobody busy.
        sleep(AGAIN_AFTER).await;
    }
}

async fn pass_on(wire: &mut Wire, commands: &mut mpsc::Receiver<Request>, said: &Said) -> io::Result<()> {
    loop {
        let Request { line, file, answer } = tokio::select! {
            request = commands.recv() => match request {
                Some(request) => request,
                None => return Ok(()),
            },
            line = wire.next() => {
                if let Some(event) = hear(&line?) {
                    said.take(event);
                }
                continue;
            }
        };
        if answer.is_closed() {
            // Whoever has asked has given up, and may have wanted something else since.
            continue;
        }
        wire.send(&line, file.as_ref()).await?;
        let answered = loop {
            let line = wire.next().await?;
            match hear(&line) {
                Some(event) => said.take(event),
                None => break line,
            }
        };
        // Whoever has asked may have stopped waiting.
        drop(answer.send(answered));
    }
}

/// What a line tells unasked; `None`: it is an answer.
fn hear(line: &[u8]) -> Option<Event> {
    serde_json::from_slice(line).ok()
}

#[cfg(test)]
mod tests;
