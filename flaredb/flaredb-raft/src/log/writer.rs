//! The single thread that writes a node's Raft log.
//!
//! The writer combines the queued writes of all regions into one batch with one sync. There is no timer: the
//! next batch accumulates while that sync runs. Writes complete in the order in which they were submitted.
//!
//! A failed write or sync is never retried: the fatal hook is called, and every later write fails. The
//! exception is a write that hits a full disk, which the engine rolls back completely. It is retried until
//! space is available, and no write completes in the meantime.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::JoinHandle,
    time::Instant,
};

use openraft::{entry::RaftEntry as _, storage::IOFlushed};
use raft_engine::{Command, LogBatch};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::{
    Engine, engine_error,
    record::{Record, Records},
    region::{COMMITTED_KEY, MISSED_KEY, PURGED_KEY, RegionLog, VOTE_KEY, encode_log_id, encode_vote},
};
use crate::{
    entry::Entry,
    fatal::{FatalError, FatalHook},
    metrics::Metrics,
    planted::{self, Bug},
    simulation::SimulatedDisk,
    space::Space,
    types::{TypeConfig, Vote},
};

/// Capacity of the write queue. A full queue applies backpressure to the regions.
const QUEUE_WRITES_MAX: usize = 1024;
/// Maximum total size of the queued entries.
const QUEUE_KIB_MAX: u32 = 64 << 10;
/// A batch is closed once it reaches this size.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// One change to a region's log.
pub(super) enum Write {
    Append {
        region: Arc<RegionLog>,
        epoch: u64,
        entries: Vec<Entry>,
        done: IOFlushed<TypeConfig>,
        _budget: OwnedSemaphorePermit,
    },
    Vote {
        region: Arc<RegionLog>,
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    Purge {
        region: Arc<RegionLog>,
        emptied: bool,
    },
    /// Persists the commit index of a region that is stopping.
    SaveCommitted {
        region: Arc<RegionLog>,
        done: oneshot::Sender<io::Result<()>>,
    },
    Stop,
}

impl Write {
    fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(|entry| entry.record().len()).sum(),
            _ => 0,
        }
    }

    fn entries(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.len(),
            _ => 0,
        }
    }

    fn needs_sync(&self) -> bool {
        matches!(self, Self::Append { .. } | Self::Vote { .. })
    }

    fn complete(self, result: io::Result<()>) {
        match self {
            Self::Append { region, epoch, entries, done, .. } => {
                if let (Ok(()), Some(last)) = (&result, entries.last()) {
                    region.mark_written(epoch, last.index() + 1);
                }
                done.io_completed(result);
            }
            Self::Vote { region, vote, done } => {
                if result.is_ok() {
                    region.set_vote(vote);
                }
                // If the region has stopped waiting, it does not act on the vote.
                let _ignored = done.send(result);
            }
            Self::SaveCommitted { done, .. } => {
                let _ignored = done.send(result);
            }
            Self::Purge { .. } | Self::Stop => {}
        }
    }
}

/// Submits writes to the writer thread.
#[derive(Clone, Debug)]
pub(crate) struct WriterHandle {
    queue: mpsc::Sender<Write>,
    budget: Arc<Semaphore>,
    space: Space,
}

impl WriterHandle {
    pub(super) async fn send(&self, write: Write) -> io::Result<()> {
        self.queue.send(write).await.map_err(|_closed| stopped_error())
    }

    /// Reserves queue capacity for `bytes` of entries, waiting if necessary.
    pub(super) async fn reserve_budget(&self, bytes: usize) -> io::Result<OwnedSemaphorePermit> {
        let kib = u32::try_from(bytes / 1024 + 1).unwrap_or(u32::MAX).min(QUEUE_KIB_MAX);
        Arc::clone(&self.budget).acquire_many_owned(kib).await.map_err(|_closed| stopped_error())
    }

    /// The node's disk space state.
    pub(crate) fn space(&self) -> &Space {
        &self.space
    }

    /// Stops the thread after it has drained the queue. Writes that are blocked on a full disk fail.
    pub(crate) async fn stop(&self) {
        self.space.cancel_waits();
        // An error means that the thread has already stopped.
        let _ignored = self.queue.send(Write::Stop).await;
    }
}

fn stopped_error() -> io::Error {
    io::Error::other("the log writer has stopped")
}

/// Starts the writer thread.
pub(crate) fn spawn(
    engine: Arc<Engine>,
    fatal: FatalHook,
    metrics: Metrics,
) -> io::Result<(WriterHandle, JoinHandle<()>)> {
    let (handle, writer) = new(engine, fatal, metrics);
    let thread = std::thread::Builder::new().name("raft-log".to_owned()).spawn(move || writer.run())?;
    Ok((handle, thread))
}

/// Creates a writer that runs as a task, for simulations.
pub(crate) fn simulated(
    engine: Arc<Engine>,
    fatal: FatalHook,
    metrics: Metrics,
    disk: Arc<dyn SimulatedDisk>,
) -> (WriterHandle, impl Future<Output = ()>) {
    let (handle, writer) = new(engine, fatal, metrics);
    (handle, writer.run_simulated(disk))
}

fn new(engine: Arc<Engine>, fatal: FatalHook, metrics: Metrics) -> (WriterHandle, Writer) {
    let (queue, receiver) = mpsc::channel(QUEUE_WRITES_MAX);
    let budget = Arc::new(Semaphore::new(QUEUE_KIB_MAX as usize));
    let space = Space::default();
    let writer =
        Writer { engine, receiver, fatal, metrics, space: space.clone(), failed: false, is_simulated: false };
    (WriterHandle { queue, budget, space }, writer)
}

struct Writer {
    engine: Arc<Engine>,
    receiver: mpsc::Receiver<Write>,
    fatal: FatalHook,
    metrics: Metrics,
    space: Space,
    failed: bool,
    /// If true, sync latency comes from the simulated disk instead of the real clock.
    is_simulated: bool,
}

impl Writer {
    fn run(mut self) {
        while let Some(first) = self.receiver.blocking_recv() {
            let writes = self.collect_batch(first);
            let stop = writes.iter().any(|write| matches!(write, Write::Stop));
            self.write(writes);
            if stop {
                return;
            }
        }
    }

    async fn run_simulated(mut self, disk: Arc<dyn SimulatedDisk>) {
        self.is_simulated = true;
        while let Some(first) = self.receiver.recv().await {
            let writes = self.collect_batch(first);
            let stop = writes.iter().any(|write| matches!(write, Write::Stop));
            let delay = disk.write_delay();
            tokio::time::sleep(delay).await;
            if writes.iter().any(Write::needs_sync) {
                self.metrics.sync_latency.record(delay);
            }
            self.write(writes);
            if stop {
                return;
            }
        }
    }

    fn collect_batch(&mut self, first: Write) -> Vec<Write> {
        let mut bytes = first.bytes();
        let mut writes = vec![first];
        while bytes < BATCH_BYTES_MAX {
            let Ok(write) = self.receiver.try_recv() else { break };
            bytes += write.bytes();
            writes.push(write);
        }
        writes
    }

    fn write(&mut self, writes: Vec<Write>) {
        let result = match self.failed {
            true => Err(stopped_error()),
            false => self.write_retrying_on_full_disk(&writes),
        };
        if let (Err(error), false) = (&result, self.failed) {
            self.failed = true;
            // `StorageFull` is returned only during shutdown, so it is not fatal.
            if error.kind() != io::ErrorKind::StorageFull {
                self.fatal.trip(&FatalError::Log(clone_error(error)));
            }
        }
        if result.is_ok() && writes.iter().any(|write| matches!(write, Write::Purge { .. })) {
            self.engine.has_garbage.notify_one();
        }
        for write in writes {
            write.complete(result.as_ref().map(|_written| ()).map_err(clone_error));
        }
    }

    fn write_retrying_on_full_disk(&self, writes: &[Write]) -> io::Result<()> {
        loop {
            match self.write_batch(writes) {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    self.metrics.log_full.inc();
                    if !self.space.wait_before_retry() {
                        return Err(error);
                    }
                }
                result => {
                    self.space.mark_unblocked();
                    return result;
                }
            }
        }
    }

    fn write_batch(&self, writes: &[Write]) -> io::Result<()> {
        let sync = writes.iter().any(Write::needs_sync);
        let mut batch = LogBatch::with_capacity(writes.len() * 2);
        for write in writes {
            add_write(&mut batch, write)?;
        }
        let started = Instant::now();
        // Even a purge is synced: recovery relies on a crash tearing only the final batch.
        // raft-engine panics when a sync fails.
        catch_unwind(AssertUnwindSafe(|| self.engine.write(&mut batch, !planted::has(Bug::SkipFsync))))
            .map_err(|_panic| io::Error::other("the log engine panicked while writing"))??;
        if sync {
            self.record_metrics(writes, started);
        }
        Ok(())
    }

    fn record_metrics(&self, writes: &[Write], started: Instant) {
        let entries: usize = writes.iter().map(Write::entries).sum();
        let bytes: usize = writes.iter().map(Write::bytes).sum();
        if !self.is_simulated {
            self.metrics.sync_latency.record(started.elapsed());
        }
        self.metrics.syncs.inc();
        self.metrics.sync_seconds.observe(started.elapsed().as_secs_f64());
        self.metrics.log_entries.inc_by(entries as u64);
        self.metrics.log_bytes.inc_by(bytes as u64);
        self.metrics.sync_entries.observe(f64::from(u32::try_from(entries).unwrap_or(u32::MAX)));
    }
}

fn clone_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

fn add_write(batch: &mut LogBatch, write: &Write) -> io::Result<()> {
    match write {
        Write::Append { region, epoch, entries, .. } => {
            let records: Vec<Record> =
                entries.iter().map(|entry| Record::new(entry.record().clone())).collect();
            batch.add_entries::<Records>(region.id, &records).map_err(engine_error)?;
            add_committed(batch, region, *epoch, entries.last().map_or(0, |last| last.index() + 1))
        }
        Write::Vote { region, vote, .. } => add_vote(batch, region, vote),
        Write::Purge { region, emptied } => add_purge(batch, region, *emptied),
        Write::SaveCommitted { region, .. } => add_committed(batch, region, 0, 0),
        Write::Stop => Ok(()),
    }
}

/// Writes the vote atomically with the catch-up target (`missed`), so that a replica never participates
/// without knowing that it lacks entries.
fn add_vote(batch: &mut LogBatch, region: &RegionLog, vote: &Vote) -> io::Result<()> {
    if let Some(missed) = region.metadata().catch_up_target {
        put(batch, region.id, MISSED_KEY, encode_log_id(&missed))?;
    }
    put(batch, region.id, VOTE_KEY, encode_vote(vote))
}

fn add_committed(batch: &mut LogBatch, region: &RegionLog, epoch: u64, end: u64) -> io::Result<()> {
    match region.take_committed(epoch, end) {
        Some(committed) => put(batch, region.id, COMMITTED_KEY, encode_log_id(&committed)),
        None => Ok(()),
    }
}

/// Removes the purged entries. An emptied log is cleaned completely: truncated entries may still be in the
/// engine, which would reject the gap that an installed snapshot leaves before the next entry.
fn add_purge(batch: &mut LogBatch, region: &RegionLog, emptied: bool) -> io::Result<()> {
    let values = region.metadata();
    let Some(purged) = values.purged else { return Ok(()) };
    if emptied {
        batch.add_command(region.id, Command::Clean);
        if let Some(vote) = values.vote {
            add_vote(batch, region, &vote)?;
        }
        if let Some(committed) = values.committed.filter(|committed| *committed <= purged) {
            put(batch, region.id, COMMITTED_KEY, encode_log_id(&committed))?;
        }
    } else {
        batch.add_command(region.id, Command::Compact { index: purged.index + 1 });
    }
    put(batch, region.id, PURGED_KEY, encode_log_id(&purged))
}

fn put(batch: &mut LogBatch, region: u64, key: &[u8], value: Vec<u8>) -> io::Result<()> {
    batch.put(region, key.to_vec(), value).map_err(engine_error)
}
