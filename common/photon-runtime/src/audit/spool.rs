//! Appends entries to a bounded set of files, one JSON object per line.
//!
//! One thread does the I/O, so that a slow disk blocks no runtime thread. Each process writes its own
//! segments, because two run at once during a takeover. Segments are not synced: they outlast the process, and
//! the collector syncs its copy.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write as _},
    mem,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use tokio::{sync::oneshot, time::timeout};

use super::{Entry, Outcome, refusals::Refusals};
use crate::health::Health;

/// The subdirectory of a service's data directory that holds its latest audit entries.
pub const SPOOL_DIR: &str = "audit";

pub(super) const SEGMENT_BYTES_MAX: u64 = 1 << 20;
pub(super) const SEGMENTS_MAX: usize = 32;
const QUEUE_ENTRIES_MAX: usize = 10_000;
/// The limit for entries that wait in memory while the disk fails.
const BACKLOG_BYTES_MAX: usize = 8 << 20;
/// How long a response waits for its entry.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval for retries and for summaries of omitted entries.
const TICK: Duration = Duration::from_secs(2);
/// The tick while there is nothing to retry or to summarize.
const IDLE_TICK: Duration = Duration::from_secs(30);

type Message = (Entry, Option<oneshot::Sender<()>>);

/// The sending side. The thread starts with the first entry, and ends after the last clone is dropped.
#[derive(Debug, Clone)]
pub(super) struct Spool {
    pub(super) refusals: Arc<Refusals>,
    sender: Arc<OnceLock<SyncSender<Message>>>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    service: &'static str,
    dir: PathBuf,
    health: Health,
    /// Set while writes fail or stall. Responses then do not wait.
    is_degraded: AtomicBool,
    lost: AtomicU64,
}

struct Writer {
    shared: Arc<Shared>,
    segment: Option<File>,
    backlog: Vec<u8>,
}

/// Returns the position of a segment among those of its directory, or `None` for another file's name.
pub fn segment_number(file_name: &str) -> Option<u64> {
    file_name.strip_suffix(".jsonl")?.split_once('-')?.0.parse().ok()
}

impl Spool {
    pub(super) fn new(service: &'static str, data_dir: &Path, health: Health) -> Self {
        let dir = data_dir.join(SPOOL_DIR);
        let shared = Shared { service, dir, health, is_degraded: false.into(), lost: 0.into() };
        Self { refusals: Arc::default(), sender: Arc::default(), shared: Arc::new(shared) }
    }

    pub(super) fn queue(&self, entry: Entry) {
        self.send((entry, None));
    }

    /// Queues an entry, and returns a future that waits until it is written.
    pub(super) fn write(&self, entry: Entry) -> impl Future<Output = ()> + Send + use<> {
        let (written_tx, written_rx) = oneshot::channel();
        self.send((entry, Some(written_tx)));
        let shared = Arc::clone(&self.shared);
        async move {
            if !shared.is_degraded.load(Relaxed) && timeout(WRITE_TIMEOUT, written_rx).await.is_err() {
                shared.degrade("the disk is too slow");
            }
        }
    }

    fn send(&self, message: Message) {
        if self.sender.get_or_init(|| self.start()).try_send(message).is_err() {
            self.shared.lost.fetch_add(1, Relaxed);
        }
    }

    fn start(&self) -> SyncSender<Message> {
        let (sender, receiver) = sync_channel(QUEUE_ENTRIES_MAX);
        let writer = Writer { shared: Arc::clone(&self.shared), segment: None, backlog: Vec::new() };
        let refusals = Arc::clone(&self.refusals);
        let thread = thread::Builder::new().name("audit".to_owned());
        if let Err(error) = thread.spawn(move || writer.run(&receiver, &refusals)) {
            self.shared.degrade(&error.to_string());
        }
        sender
    }
}

impl Shared {
    fn degrade(&self, reason: &str) {
        if !self.is_degraded.swap(true, Relaxed) {
            let problem = format!("audit entries cannot be written to {}: {reason}", self.dir.display());
            tracing::warn!("{problem}");
            self.health.notice("audit").warn(problem, "free space on that disk, or repair it");
        }
    }

    fn recover(&self) {
        if self.is_degraded.swap(false, Relaxed) {
            self.health.notice("audit").ok();
        }
    }
}

impl Writer {
    fn run(mut self, receiver: &Receiver<Message>, refusals: &Refusals) {
        let mut ticked_at = Instant::now();
        loop {
            let is_idle =
                self.backlog.is_empty() && refusals.is_empty() && !self.shared.is_degraded.load(Relaxed);
            let first = match receiver.recv_timeout(if is_idle { IDLE_TICK } else { TICK }) {
                Err(RecvTimeoutError::Disconnected) => return,
                result => result.ok(),
            };
            let mut waiters = Vec::new();
            let mut entries = Vec::new();
            for (mut entry, waiter) in first.into_iter().chain(receiver.try_iter().take(QUEUE_ENTRIES_MAX)) {
                self.encode(&mut entry);
                entries.push(entry);
                waiters.extend(waiter);
            }
            if ticked_at.elapsed() >= TICK {
                ticked_at = Instant::now();
                refusals
                    .take_summaries(self.shared.service)
                    .into_iter()
                    .for_each(|mut entry| self.encode(&mut entry));
            }
            match self.flush() {
                Ok(()) => self.shared.recover(),
                Err(error) => self.shared.degrade(&error.to_string()),
            }
            // Dropping the senders wakes the responses.
            drop(waiters);
            entries.iter().filter(|entry| !entry.code.is_empty()).for_each(log);
        }
    }

    fn encode(&mut self, entry: &mut Entry) {
        entry.sanitize();
        if self.backlog.len() < BACKLOG_BYTES_MAX && serde_json::to_writer(&mut self.backlog, entry).is_ok() {
            self.backlog.push(b'\n');
        } else {
            self.shared.lost.fetch_add(1, Relaxed);
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_backlog()?;
        let lost = self.shared.lost.swap(0, Relaxed);
        if lost > 0 {
            self.encode(&mut Entry {
                action: "EntriesLost".to_owned(),
                resource: format!("count={lost}"),
                outcome: Outcome::Failed,
                code: "data_loss".to_owned(),
                ..Entry::now(self.shared.service)
            });
        }
        self.write_backlog()
    }

    /// After a failure the file is cut back, so that the retry neither tears a line nor needs a new segment.
    fn write_backlog(&mut self) -> io::Result<()> {
        if self.backlog.is_empty() {
            return Ok(());
        }
        let metadata = self.segment.as_ref().and_then(|file| file.metadata().ok());
        let metadata = metadata.filter(|metadata| metadata.nlink() > 0 && metadata.len() < SEGMENT_BYTES_MAX);
        let file = match self.segment.take().filter(|_| metadata.is_some()) {
            Some(file) => file,
            None => create_segment(&self.shared.dir)?,
        };
        let file = self.segment.insert(file);
        if let Err(error) = file.write_all(&self.backlog) {
            file.set_len(metadata.map_or(0, |metadata| metadata.len()))?;
            return Err(error);
        }
        drop(mem::take(&mut self.backlog));
        Ok(())
    }
}

/// Repeats a finished entry in the process's log, from where it can be shipped off the node.
fn log(entry: &Entry) {
    let Entry { user, address, api, action, project, resource, outcome, code, .. } = entry;
    let outcome = outcome.name();
    tracing::info!(target: "audit", user, address, api, action, project, resource, outcome, code, "change");
}

/// Deletes the oldest segments to stay within the limit, and creates the next one.
fn create_segment(dir: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mut segments = Vec::new();
    for file in fs::read_dir(dir)? {
        let file = file?;
        segments
            .extend(file.file_name().to_str().and_then(segment_number).map(|number| (number, file.path())));
    }
    segments.sort();
    for (_, path) in segments.iter().rev().skip(SEGMENTS_MAX - 1) {
        fs::remove_file(path)?;
    }
    let number = segments.last().map_or(1, |(number, _)| number.saturating_add(1));
    // The suffix keeps names unique if the directory is emptied.
    let name = format!("{number:010}-{:08x}.jsonl", rand::random::<u32>());
    OpenOptions::new().append(true).create_new(true).mode(0o600).open(dir.join(name))
}
