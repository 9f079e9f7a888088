//! Serves DNS over UDP on plain threads pinned to cores, each with its own socket, batch and counters.
//!
//! The query path has no async runtime, queue or lock, because a task per datagram would cost more than the
//! answer. After `stop` is set, the threads finish their batch and exit within the timeout set in [`socket`].
//! Zone lookups are left to the [`Responder`].

mod batch;
pub(crate) mod deferred;
mod socket;
mod stop;

use std::{io, net::SocketAddr, os::fd::AsFd, sync::Arc, thread, time::Duration};

use flashdns_core::{Lookahead, Outcome, Transport};
use nix::{
    sched::{CpuSet, sched_getaffinity, sched_setaffinity},
    unistd::Pid,
};

pub(crate) use self::stop::Stop;
use self::{
    batch::{BATCH_SIZE, Batch},
    socket::BoundSocket,
};
use crate::{
    counters::{Counters, Tally},
    responder::Responder,
};

/// After this many consecutive receive errors, a worker stops the process instead of spinning.
const FAILURES_MAX: u32 = 100;

/// The configuration of the UDP workers.
#[derive(Debug, Clone)]
pub(crate) struct WorkerConfig {
    /// The listen addresses, with port 0 already resolved.
    pub(crate) addresses: Vec<SocketAddr>,
    /// Number of workers per address.
    pub(crate) workers: usize,
    /// Maximum reply size in bytes.
    pub(crate) payload_max: u16,
    /// Bind each worker to a core.
    pub(crate) pin: bool,
}

/// Handles of the running workers. Dropping them does not stop the threads; set `stop`, then call
/// [`Workers::join`].
#[derive(Debug)]
pub(crate) struct Workers {
    threads: Vec<thread::JoinHandle<io::Result<()>>>,
}

/// The state of one worker thread.
struct Worker {
    bound: Arc<BoundSocket>,
    deferred: deferred::Queue,
    responder: Responder,
    counters: Arc<Counters>,
    stop: Arc<Stop>,
    payload_max: u16,
    core: Option<usize>,
}

/// Binds the sockets of all workers. This is separate from [`start`], so that a port conflict is reported
/// before any thread runs.
pub(crate) fn bind(config: &WorkerConfig) -> Result<Sockets, (SocketAddr, io::Error)> {
    let mut sockets = Vec::new();
    for &address in &config.addresses {
        for _ in 0..config.workers {
            sockets.push(socket::bind(address).map_err(|error| (address, error))?);
        }
    }
    Ok(Sockets(sockets))
}

/// The bound sockets of workers that do not run yet.
#[derive(Debug)]
pub(crate) struct Sockets(Vec<BoundSocket>);

/// Starts one thread per socket. If spawning fails, the threads already started run until `stop` is set.
pub(crate) fn start(
    config: &WorkerConfig,
    sockets: Sockets,
    responder: &Responder,
    deferred: &deferred::Queue,
    stop: &Arc<Stop>,
    mut counters: impl FnMut() -> Arc<Counters>,
) -> io::Result<Workers> {
    let cores = if config.pin { allowed_cores() } else { Vec::new() };
    let mut threads = Vec::with_capacity(sockets.0.len());
    for (index, bound) in sockets.0.into_iter().enumerate() {
        let core = (!cores.is_empty()).then(|| cores[index % config.workers.max(1) % cores.len()]);
        let worker = Worker {
            bound: Arc::new(bound),
            deferred: deferred.clone(),
            responder: responder.clone(),
            counters: counters(),
            stop: Arc::clone(stop),
            payload_max: config.payload_max,
            core,
        };
        threads.push(thread::Builder::new().name(format!("dns-udp-{index}")).spawn(move || worker.run())?);
    }
    Ok(Workers { threads })
}

impl Workers {
    /// Blocks until all workers exit, and returns the first error. A panic counts as an error.
    pub(crate) fn join(self) -> io::Result<()> {
        let mut result = Ok(());
        for thread in self.threads {
            let worker_result =
                thread.join().unwrap_or_else(|_panic| Err(io::Error::other("UDP worker panicked")));
            result = result.and(worker_result);
        }
        result
    }
}

/// The number of cores that this process may use, which is the default worker count.
pub(crate) fn core_count() -> usize {
    allowed_cores().len().max(1)
}

fn allowed_cores() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(Pid::from_raw(0)) else { return Vec::new() };
    (0..CpuSet::count()).filter(|&core| set.is_set(core).unwrap_or(false)).collect()
}

impl Worker {
    fn run(self) -> io::Result<()> {
        self.pin();
        let mut batch = Batch::new(usize::from(self.payload_max), self.bound.packet_info);
        let mut lookahead = Lookahead::new(BATCH_SIZE);
        let mut failures = 0;
        while !self.stop.is_set() {
            match batch.receive(self.bound.socket.as_fd()) {
                Ok(received) => {
                    failures = 0;
                    self.answer(&mut batch, &mut lookahead, received);
                }
                // An idle worker sleeps without a timeout. A busy one makes no extra system call.
                Err(error) if is_idle(&error) => {
                    if let Err(error) = self.stop.wait_for_datagram(self.bound.socket.as_fd()) {
                        failures += 1;
                        self.handle_receive_error(failures, error)?;
                    }
                }
                Err(error) => {
                    failures += 1;
                    self.handle_receive_error(failures, error)?;
                }
            }
        }
        Ok(())
    }

    /// Answers a whole batch from one catalog snapshot.
    fn answer(&self, batch: &mut Batch, lookahead: &mut Lookahead, received: usize) {
        let mut tally = Tally::default();
        let snapshot = self.responder.snapshot();
        lookahead.read(&snapshot.catalog, batch.queries(received));
        let mut queued = 0;
        let unanswered = batch.answer(received, |source, query, reply| {
            let client = snapshot.client(source.address.ip(), Transport::Udp { limit: self.payload_max });
            let outcome = lookahead.answer_client(&snapshot.catalog, source.index, query, &client, reply);
            queued +=
                usize::from(outcome == Outcome::Deferred && self.deferred.push(&self.bound, source, query));
            tally.record_outcome(outcome, reply)
        });
        let send_stats = batch.send(self.bound.socket.as_fd());
        tally.record_received(received, unanswered - queued, send_stats.failed);
        self.counters.add(&tally);
    }

    /// Tolerates a receive error, which usually concerns one datagram, unless the socket keeps failing.
    fn handle_receive_error(&self, failures: u32, error: io::Error) -> io::Result<()> {
        tracing::warn!(%error, failures, "UDP receive failed");
        if failures >= FAILURES_MAX {
            // The error is reported only once all workers are joined, so stop the others too.
            self.stop.set();
            return Err(error);
        }
        thread::sleep(Duration::from_millis(10));
        Ok(())
    }

    fn pin(&self) {
        let Some(core) = self.core else { return };
        let mut set = CpuSet::new();
        let result = set.set(core).and_then(|()| sched_setaffinity(Pid::from_raw(0), &set));
        if let Err(error) = result {
            tracing::warn!(core, %error, "could not pin the UDP worker");
        }
    }
}

fn is_idle(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock
            | io::ErrorKind::TimedOut
            | io::ErrorKind::Interrupted
            | io::ErrorKind::ConnectionRefused
    )
}
