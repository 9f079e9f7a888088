//! The QMP client. QEMU accepts one connection, so one task owns it and runs commands in order.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, ErrorKind},
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::OpenOptionsExt as _,
    },
    sync::Arc,
    time::{Duration, Instant},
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
    guest_dir::{GuestDir, MONITOR},
    qmp::{DeviceDeleted, Getfd, QmpCapabilities, QuorumReportBad},
    replica_sockets::ReplicaSockets,
    wire::{self, LineSocket},
};

/// The timeout for QEMU's greeting. The previous process may briefly still hold the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Allows for slow commands such as snapshots, which first flush the disks.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The capacity of the command queue.
const COMMANDS_MAX: usize = 16;
/// The capacity of the queue of `DEVICE_DELETED` events.
const DELETED_EVENTS_MAX: usize = 64;
/// The maximum size of one message from QEMU.
const LINE_BYTES_MAX: usize = 4 << 20;
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Bounds on the number of failed block nodes and the length of names in events. A well-behaved QEMU stays
/// below both.
const FAILED_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 64;

/// A handle to a guest's QMP connection, shared between clones.
#[derive(Debug, Clone)]
pub(super) struct Monitor {
    commands: mpsc::Sender<Request>,
    events: EventChannels,
    replica_sockets: ReplicaSockets,
}

/// The channels that publish relevant QMP events, and the state of the connection.
#[derive(Debug, Clone)]
struct EventChannels {
    /// The IDs of devices that the guest has released.
    deleted_devices: broadcast::Sender<String>,
    /// The block nodes of mirrored disks that have reported an I/O error.
    failed_nodes: watch::Sender<BTreeSet<String>>,
    /// When the unanswered command was sent. It stays set after its caller has timed out.
    pending_since: watch::Sender<Option<Instant>>,
}

#[derive(Debug)]
struct Request {
    line: Vec<u8>,
    file: Option<OwnedFd>,
    reply_sender: oneshot::Sender<Vec<u8>>,
}

/// An asynchronous QMP event.
#[derive(Debug, Deserialize)]
struct Event {
    event: String,
    #[serde(default)]
    data: Value,
}

impl Monitor {
    /// Connects to a guest's QMP socket. The connection stays open until `tasks` is dropped.
    pub(super) async fn open(
        dir: &Arc<GuestDir>,
        replica_sockets: ReplicaSockets,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, HypervisorError> {
        let socket = open_socket_file(dir)?;
        let wire = connect_qmp(&socket).await?;
        let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
        let events = EventChannels::default();
        tasks.spawn(serve(Arc::clone(dir), socket, wire, receiver, events.clone()));
        Ok(Self { commands, events, replica_sockets })
    }

    /// Returns a monitor for an exited guest, on which every command fails.
    pub(super) fn closed() -> Self {
        Self {
            commands: mpsc::channel(1).0,
            events: EventChannels::default(),
            replica_sockets: ReplicaSockets::default(),
        }
    }

    pub(super) async fn execute<C: Command>(&self, command: C) -> Result<C::Ok, HypervisorError> {
        self.exchange(command, None).await
    }

    /// Executes a command and passes a file descriptor with it.
    pub(super) async fn execute_with_fd<C: Command>(
        &self,
        command: C,
        file: OwnedFd,
    ) -> Result<C::Ok, HypervisorError> {
        self.exchange(command, Some(file)).await
    }

    /// Executes an untyped command, for those whose schema is large or differs between QEMU versions.
    pub(super) async fn call(&self, name: &'static str, arguments: Value) -> Result<Value, HypervisorError> {
        let line = format!("{}\n", json!({ "execute": name, "arguments": arguments }));
        let response: qapi_spec::Response<Value> =
            serde_json::from_slice(&self.send(line.into_bytes(), None).await?)?;
        response.result().map_err(|error| HypervisorError::CommandFailed(name, error))
    }

    /// Gives QEMU one end of a new connection under a name, and returns the other.
    pub(super) async fn socket(&self, name: &str) -> Result<UnixStream, HypervisorError> {
        let (local, remote) = UnixStream::pair()?;
        self.execute_with_fd(Getfd { fdname: name.to_owned() }, remote.into_std()?.into()).await?;
        Ok(local)
    }

    async fn exchange<C: Command>(
        &self,
        command: C,
        file: Option<OwnedFd>,
    ) -> Result<C::Ok, HypervisorError> {
        let line = self.send(wire::encode_command(command)?, file).await?;
        wire::decode_reply::<C>(&line)?.map_err(|error| HypervisorError::CommandFailed(C::NAME, error))
    }

    async fn send(&self, line: Vec<u8>, file: Option<OwnedFd>) -> Result<Vec<u8>, HypervisorError> {
        let (reply_sender, reply_receiver) = oneshot::channel();
        let request = Request { line, file, reply_sender };
        let round_trip = async {
            self.commands.send(request).await.ok()?;
            reply_receiver.await.ok()
        };
        let reply = timeout(COMMAND_TIMEOUT, round_trip).await;
        reply
            .map_err(|_elapsed| HypervisorError::MonitorTimeout(COMMAND_TIMEOUT))?
            .ok_or(HypervisorError::Exited)
    }

    /// Waits until the connection has closed permanently.
    pub(super) async fn wait_until_closed(&self) {
        self.commands.closed().await;
    }

    pub(super) fn pending_since(&self) -> Option<Instant> {
        *self.events.pending_since.borrow()
    }

    /// Subscribes to the IDs of devices that the guest releases.
    pub(super) fn deleted_devices(&self) -> broadcast::Receiver<String> {
        self.events.deleted_devices.subscribe()
    }

    /// Watches the set of mirror block nodes that have reported an I/O error.
    pub(super) fn failed_nodes(&self) -> watch::Receiver<BTreeSet<String>> {
        self.events.failed_nodes.subscribe()
    }

    pub(super) fn replica_sockets(&self) -> &ReplicaSockets {
        &self.replica_sockets
    }

    /// Records a failure of a block node for which QEMU sends no event.
    pub(super) fn report_failure(&self, name: String) {
        self.events.failed_nodes.send_if_modified(|failed| failed.len() < FAILED_MAX && failed.insert(name));
    }

    /// Clears the failure of a block node that has been deleted.
    pub(super) fn clear_failure(&self, name: &str) {
        self.events.failed_nodes.send_if_modified(|failed| failed.remove(name));
    }
}

impl Default for EventChannels {
    fn default() -> Self {
        Self {
            deleted_devices: broadcast::channel(DELETED_EVENTS_MAX).0,
            failed_nodes: watch::Sender::default(),
            pending_since: watch::Sender::default(),
        }
    }
}

impl EventChannels {
    fn publish(&self, event: Event) {
        if event.event == "DEVICE_DELETED" {
            let deleted = serde_json::from_value::<DeviceDeleted>(event.data).ok();
            let device = deleted.and_then(|deleted| deleted.device);
            if let Some(device) = device.filter(|name| name.len() <= NAME_BYTES_MAX) {
                // There is usually no subscriber.
                drop(self.deleted_devices.send(device));
            }
        } else if event.event == "QUORUM_REPORT_BAD"
            && let Ok(report) = serde_json::from_value::<QuorumReportBad>(event.data)
            && report.node_name.len() <= NAME_BYTES_MAX
        {
            self.failed_nodes
                .send_if_modified(|failed| failed.len() < FAILED_MAX && failed.insert(report.node_name));
        }
    }
}

/// Opens the file of the current QEMU's socket. Its path may lead to the guest's next QEMU later, whose only
/// connection a reconnect must not take.
fn open_socket_file(dir: &GuestDir) -> Result<File, HypervisorError> {
    let flags = nix::fcntl::OFlag::O_PATH.bits();
    match File::options().read(true).custom_flags(flags).open(dir.file(MONITOR)) {
        Err(error) if is_peer_gone(&error) => Err(HypervisorError::Exited),
        result => Ok(result?),
    }
}

/// Connects to QEMU and completes the QMP handshake.
///
/// Returns [`HypervisorError::Exited`] only if the socket has no peer, because callers react by killing the
/// guest's remaining processes.
async fn connect_qmp(socket: &File) -> Result<LineSocket, HypervisorError> {
    let handshake = async {
        let mut wire = LineSocket::new(connect_socket(socket).await?, LINE_BYTES_MAX);
        let _greeting = wire.read_line().await?;
        wire.send(&wire::encode_command(QmpCapabilities {})?, None).await?;
        while parse_event(&wire.read_line().await?).is_some() {}
        Ok::<_, io::Error>(wire)
    };
    match timeout(CONNECT_TIMEOUT, handshake).await {
        Ok(Ok(wire)) => Ok(wire),
        Ok(Err(error)) if is_peer_gone(&error) => Err(HypervisorError::Exited),
        Ok(Err(error)) => Err(error.into()),
        Err(_elapsed) => Err(HypervisorError::MonitorTimeout(CONNECT_TIMEOUT)),
    }
}

/// Connects, retrying while the listen backlog is full. It holds two connections, including abandoned ones,
/// and QEMU accepts none while blocked on a slow disk.
async fn connect_socket(socket: &File) -> io::Result<UnixStream> {
    loop {
        match UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd())).await {
            Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(RECONNECT_DELAY).await,
            result => return result,
        }
    }
}

/// Whether the peer is gone, as opposed to a local failure such as running out of descriptors or memory.
fn is_peer_gone(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NotFound
            | ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof
    )
}

/// Runs commands, reconnecting as needed, until all handles are dropped or QEMU exits.
async fn serve(
    dir: Arc<GuestDir>,
    socket: File,
    mut wire: LineSocket,
    mut commands: mpsc::Receiver<Request>,
    events: EventChannels,
) {
    while let Err(error) = run_commands(&mut wire, &mut commands, &events).await {
        wire = loop {
            match connect_qmp(&socket).await {
                Ok(reconnected) => break reconnected,
                Err(HypervisorError::Exited) => return,
                Err(_busy) => sleep(RECONNECT_DELAY).await,
            }
        };
        tracing::warn!(folder = %dir.path().display(), %error, "the connection to a guest's process was interrupted");
        // Avoid a busy loop if QEMU keeps disconnecting.
        sleep(RECONNECT_DELAY).await;
    }
}

async fn run_commands(
    wire: &mut LineSocket,
    commands: &mut mpsc::Receiver<Request>,
    events: &EventChannels,
) -> io::Result<()> {
    loop {
        events.pending_since.send_replace(None);
        let Request { line, file, reply_sender } = tokio::select! {
            request = commands.recv() => match request {
                Some(request) => request,
                None => return Ok(()),
            },
            line = wire.read_line() => {
                if let Some(event) = parse_event(&line?) {
                    events.publish(event);
                }
                continue;
            }
        };
        if reply_sender.is_closed() {
            // Skip cancelled commands, which the caller may have superseded.
            continue;
        }
        events.pending_since.send_replace(Some(Instant::now()));
        wire.send(&line, file.as_ref()).await?;
        let reply = loop {
            let line = wire.read_line().await?;
            match parse_event(&line) {
                Some(event) => events.publish(event),
                None => break line,
            }
        };
        // The caller may have stopped waiting.
        drop(reply_sender.send(reply));
    }
}

/// Parses a line as an event. Returns `None` for a command's reply.
fn parse_event(line: &[u8]) -> Option<Event> {
    serde_json::from_slice(line).ok()
}

#[cfg(test)]
mod tests;
