//! The deadline for requests to a guest's replicas.
//!
//! QEMU waits forever for a reply, and may block its monitor meanwhile. This process therefore keeps duplicates
//! of the sockets, and shuts them down to make the requests fail. The traffic is encrypted, so a pending request
//! is recognized in two ways: the latest data went to the replica, or QEMU cannot finish draining its disks. The
//! latter finds a request that later ones have overtaken.

use std::{
    collections::BTreeSet,
    fs, io, mem,
    net::{Shutdown, TcpStream},
    os::fd::AsRawFd as _,
    sync::Arc,
    time::{Duration, Instant},
};

use nix::{errno::Errno, libc};
use parking_lot::Mutex;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use tokio::{sync::Notify, time::sleep};
use uuid::Uuid;

use super::guest_dir::GuestDir;

/// How long a replica may be silent while a request is pending.
const DEADLINE: Duration = Duration::from_secs(3);
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Bounds on the descriptors and threads of QEMU that are inspected, and on the sockets that are adopted.
const ENTRIES_MAX: usize = 4_096;
const SOCKETS_MAX: usize = 64;
const TCP_ESTABLISHED: u8 = 1;

/// The sockets of a guest's replicas. Clones share state.
#[derive(Debug, Clone, Default)]
pub(super) struct ReplicaSockets {
    state: Arc<Mutex<State>>,
    added: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    connections: Vec<Connection>,
    drain: Option<Drain>,
}

#[derive(Debug)]
struct Connection {
    socket: TcpStream,
    /// The block node that uses the socket. For an adopted socket, all nodes that might.
    nodes: BTreeSet<String>,
    latest: Sample,
    /// How long the replica has been silent with a request pending.
    silence: Duration,
}

/// A wait for QEMU to finish the requests of one block node, or of all.
#[derive(Debug)]
struct Drain {
    node: Option<String>,
    silence: Duration,
}

/// The kernel's view of a connection.
#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    is_open: bool,
    is_unanswered: bool,
    received_bytes: u64,
}

impl ReplicaSockets {
    /// Watches the socket of a new block node.
    pub(super) fn add(&self, socket: TcpStream, nodes: BTreeSet<String>) {
        let latest = sample(&socket).unwrap_or_default();
        self.state.lock().connections.push(Connection { socket, nodes, latest, silence: Duration::ZERO });
        self.added.notify_waiters();
    }

    /// Watches the sockets that an earlier process gave to a guest. A guest has no other TCP sockets.
    pub(super) fn adopt(&self, dir: &GuestDir, nodes: &BTreeSet<String>) -> io::Result<()> {
        let Some(pid) = dir.guest_pid()? else { return Ok(()) };
        let process = pidfd_open(pid, PidfdFlags::empty())?;
        // The PID may have been reused.
        if dir.guest_pid()? != Some(pid) {
            return Ok(());
        }
        for entry in fs::read_dir(format!("/proc/{pid}/fd"))?.take(ENTRIES_MAX) {
            let entry = entry?;
            let is_socket = match fs::read_link(entry.path()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => false,
                target => target?.to_string_lossy().starts_with("socket:"),
            };
            if !is_socket {
                continue;
            }
            let number = entry.file_name().to_string_lossy().parse().map_err(io::Error::other)?;
            let socket = match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
                Err(rustix::io::Errno::BADF) => continue,
                duplicate => TcpStream::from(duplicate?),
            };
            if sample(&socket).is_ok() && self.state.lock().connections.len() < SOCKETS_MAX {
                self.add(socket, nodes.clone());
            }
        }
        Ok(())
    }

    /// Releases the socket of a deleted block node.
    pub(super) fn remove(&self, node: &str) {
        self.state.lock().connections.retain_mut(|connection| {
            let may_be_its_socket = connection.nodes.remove(node);
            !may_be_its_socket || (!connection.nodes.is_empty() && connection.is_open())
        });
    }

    pub(super) fn clear(&self) {
        self.state.lock().connections.clear();
    }

    /// Returns the nodes whose connections are closed.
    pub(super) fn disconnected_nodes(&self) -> BTreeSet<String> {
        let state = self.state.lock();
        let closed = state.connections.iter().filter(|connection| !connection.latest.is_open);
        closed.flat_map(|connection| connection.nodes.clone()).collect()
    }

    /// Releases the ended connections of `nodes`, and calls `report` for each node that still had one.
    pub(super) fn remove_disconnected(&self, nodes: &BTreeSet<String>, report: impl Fn(&String)) {
        self.state.lock().connections.retain(|connection| {
            let is_removed = !connection.latest.is_open && connection.nodes.is_subset(nodes);
            if is_removed {
                connection.nodes.iter().for_each(&report);
            }
            !is_removed
        });
    }

    /// Returns the remote ports that a node may be connected to.
    pub(super) fn ports(&self, node: &str) -> Vec<u16> {
        let state = self.state.lock();
        let candidates = state.connections.iter().filter(|connection| connection.nodes.contains(node));
        let peers = candidates.filter_map(|connection| connection.socket.peer_addr().ok());
        peers.map(|peer| peer.port()).collect()
    }

    pub(super) fn received_bytes(&self) -> u64 {
        let state = self.state.lock();
        let samples = state.connections.iter().filter_map(|connection| sample(&connection.socket).ok());
        samples.map(|sample| sample.received_bytes).sum()
    }

    /// Returns how long the slowest replica has left the latest request unanswered.
    pub(super) fn silence(&self) -> Duration {
        self.state.lock().connections.iter().map(|connection| connection.silence).max().unwrap_or_default()
    }

    /// Restarts the deadline of a request that does not delay the guest.
    pub(super) fn extend_deadline(&self, node: &str) {
        for connection in &mut self.state.lock().connections {
            if connection.nodes.contains(node) {
                connection.silence = Duration::ZERO;
            }
        }
    }

    /// Applies the deadline to QMP commands that wait for pending requests.
    pub(super) fn begin_drain(&self) {
        self.state.lock().drain = Some(Drain { node: None, silence: Duration::ZERO });
    }

    /// Counts only one node's replies as progress of the drain, or those of all nodes again.
    pub(super) fn limit_drain_to(&self, node: Option<String>) {
        if let Some(drain) = &mut self.state.lock().drain {
            drain.node = node;
        }
    }

    pub(super) fn end_drain(&self) {
        self.state.lock().drain = None;
    }

    /// Waits until the guest has a replica.
    pub(super) async fn until_used(&self) {
        let added = self.added.notified();
        if self.state.lock().connections.is_empty() {
            added.await;
        }
    }

    /// Runs until cancelled.
    pub(super) async fn enforce_deadline(self, instance: Uuid, dir: Arc<GuestDir>) {
        loop {
            self.until_used().await;
            let start = Instant::now();
            sleep(SAMPLE_INTERVAL).await;
            // If this process was suspended, the samples say little about that time.
            let elapsed = start.elapsed().min(DEADLINE / 4);
            let is_busy = || dir.guest_pid().ok().flatten().is_none_or(is_busy_locally);
            if self.state.lock().advance(elapsed, is_busy) {
                tracing::warn!(%instance, deadline = ?DEADLINE, "a replica did not answer, and was disconnected");
            }
        }
    }
}

impl State {
    /// Samples the connections. Returns true if the deadline has passed and they were shut down.
    fn advance(&mut self, elapsed: Duration, is_busy_locally: impl FnOnce() -> bool) -> bool {
        let drained_node = self.drain.as_ref().and_then(|drain| drain.node.as_ref());
        let mut has_drain_progressed = false;
        let mut longest = Duration::ZERO;
        for connection in &mut self.connections {
            let current = sample(&connection.socket).unwrap_or_default();
            let previous = mem::replace(&mut connection.latest, current);
            let has_answered = current.received_bytes != previous.received_bytes;
            let is_waiting = current.is_open && current.is_unanswered && !has_answered;
            connection.silence = if is_waiting { connection.silence + elapsed } else { Duration::ZERO };
            longest = longest.max(connection.silence);
            has_drain_progressed |=
                has_answered && drained_node.is_none_or(|node| connection.nodes.contains(node));
        }
        if let Some(drain) = &mut self.drain {
            if has_drain_progressed {
                drain.silence = Duration::ZERO;
            } else if !is_busy_locally() {
                drain.silence += elapsed;
            }
            longest = longest.max(drain.silence);
        }
        if longest < DEADLINE || !self.connections.iter().any(Connection::is_open) {
            return false;
        }
        // The replicas share a node. Pausing the guest flushes them in turn, and each would take a deadline.
        for connection in &self.connections {
            // This fails only if the connection has already ended.
            drop(connection.socket.shutdown(Shutdown::Both));
        }
        true
    }
}

impl Connection {
    fn is_open(&self) -> bool {
        sample(&self.socket).is_ok_and(|sample| sample.is_open)
    }
}

/// Fails unless the socket uses TCP.
fn sample(socket: &TcpStream) -> io::Result<Sample> {
    // SAFETY: the struct consists of integers.
    let mut info: libc::tcp_info = unsafe { mem::zeroed() };
    let mut length = libc::socklen_t::try_from(size_of_val(&info)).map_err(io::Error::other)?;
    let fd = socket.as_raw_fd();
    let buffer = (&raw mut info).cast();
    // SAFETY: the kernel writes at most `length` bytes, which is the size of the buffer.
    Errno::result(unsafe {
        libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, buffer, &raw mut length)
    })?;
    Ok(Sample::from(&info))
}

impl From<&libc::tcp_info> for Sample {
    fn from(info: &libc::tcp_info) -> Self {
        // The handshake sets both ages, and the kernel's clock can tick between the two.
        let has_sent = info.tcpi_data_segs_out > 0;
        Self {
            is_open: info.tcpi_state == TCP_ESTABLISHED,
            is_unanswered: has_sent && info.tcpi_last_data_sent < info.tcpi_last_data_recv,
            received_bytes: info.tcpi_bytes_received,
        }
    }
}

/// Whether QEMU is slow for a reason other than its replicas: its main thread is running or stopped, or a
/// thread waits for a local disk.
fn is_busy_locally(pid: Pid) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return true };
    let main_thread = pid.to_string();
    threads.take(ENTRIES_MAX).flatten().any(|thread| {
        // See proc_pid_stat(5).
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
        state == Some('D') || (thread.file_name() == main_thread.as_str() && state != Some('S'))
    })
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read as _, Write as _},
        net::TcpListener,
    };

    use super::*;

    /// Returns QEMU's and the replica's end of a watched connection.
    fn connect(sockets: &ReplicaSockets, node: &str) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let qemu = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        qemu.set_nodelay(true).unwrap();
        sockets.add(qemu.try_clone().unwrap(), [node.to_owned()].into());
        (qemu, listener.accept().unwrap().0)
    }

    fn send(mut from: &TcpStream, mut to: &TcpStream) {
        from.write_all(&[0]).unwrap();
        to.read_exact(&mut [0]).unwrap();
    }

    #[test]
    fn clock_tick_during_handshake_is_no_request() {
        // SAFETY: the struct consists of integers.
        let mut info: libc::tcp_info = unsafe { mem::zeroed() };
        info.tcpi_last_data_recv = 4;
        assert!(!Sample::from(&info).is_unanswered);
        info.tcpi_data_segs_out = 1;
        assert!(Sample::from(&info).is_unanswered);
    }

    #[test]
    fn unanswered_request_disconnects_all_replicas() {
        let sockets = ReplicaSockets::default();
        let (qemu, replica) = connect(&sockets, "a");
        let (mut other, _other_replica) = connect(&sockets, "b");
        let advance = |elapsed| sockets.state.lock().advance(elapsed, || false);
        assert!(!advance(DEADLINE), "an idle connection has no deadline");
        // The kernel's timestamps are coarse.
        while !sample(&qemu).unwrap().is_unanswered {
            send(&qemu, &replica);
        }
        assert!(!advance(DEADLINE / 2));
        sockets.extend_deadline("a");
        assert!(!advance(DEADLINE / 2));
        assert!(advance(DEADLINE / 2));
        assert_eq!(other.read(&mut [0]).unwrap(), 0);
    }

    #[test]
    fn stuck_drain_is_blamed_on_replica_unless_local_disk_is_slow() {
        let sockets = ReplicaSockets::default();
        let (qemu, replica) = connect(&sockets, "a");
        let (other, other_replica) = connect(&sockets, "b");
        let advance = |is_busy| sockets.state.lock().advance(DEADLINE, || is_busy);
        sockets.begin_drain();
        sockets.limit_drain_to(Some("a".to_owned()));
        send(&replica, &qemu);
        assert!(!advance(false), "the replica still answers");
        assert!(!advance(true));
        send(&other_replica, &other);
        assert!(advance(false));
    }
}
