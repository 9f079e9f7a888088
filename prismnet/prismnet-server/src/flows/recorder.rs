//! Takes what the program has noted, and writes it down.
//!
//! That is the work of a thread of its own, so that no port waits for the disk. It ends before the next process begins, which goes on with the notes. What
//! is not written yet is still in the kernel, also when the process is killed.

use std::{
    collections::HashMap,
    iter, mem,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use nix::time::{ClockId, clock_gettime};
use photon_records::unix_ms;
use photon_runtime::errors::chain;
use prismnet_ebpf::{Kernel, Record, Records};
use prismnet_fabric::rows::RuleNumber;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::watch;
use uuid::Uuid;

use super::{Archive, Line, files::Writer, line::Owner};
use crate::{
    plan::Plan,
    services::{Guest, GuestDirectory},
};

/// Between two looks at what is new.
const EVERY: Duration = Duration::from_millis(200);
/// So many are written at a time.
const BATCH: usize = 4_096;
/// How long a port is known that is gone. Its flows end later than it does.
const KNOWN_FOR: Duration = Duration::from_secs(1_200);

/// Has flows written down for as long as it is there.
#[derive(Debug)]
pub(crate) struct Recorder {
    archive: Archive,
    guests: watch::Receiver<Arc<GuestDirectory>>,
    plans: watch::Receiver<Arc<Plan>>,
    /// Who ends the thread by being dropped, and the thread.
    running: Option<(SyncSender<()>, JoinHandle<()>)>,
    /// What the kernel has lost, as far as it is counted.
    counted: u64,
}

/// What the thread has.
struct Scribe {
    records: Records,
    guests: watch::Receiver<Arc<GuestDirectory>>,
    plans: watch::Receiver<Arc<Plan>>,
    /// The guests at the last look.
    book: Arc<GuestDirectory>,
    /// Who is, or was, at an interface, and when that was so.
    known: HashMap<u32, (Arc<Guest>, Instant)>,
    rules: HashMap<RuleNumber, Uuid>,
    writer: Writer,
    lost: Counter,
    /// The log has said that the disk does not take any more.
    is_failing: bool,
}

impl Recorder {
    pub(crate) fn new(
        archive: Archive,
        guests: watch::Receiver<Arc<GuestDirectory>>,
        plans: watch::Receiver<Arc<Plan>>,
    ) -> Self {
        Self { archive, guests, plans, running: None, counted: 0 }
    }

    /// Begins to write down what the program notes.
    pub(crate) fn begin(&mut self, kernel: &mut Kernel) {
        let records = match kernel.records() {
            Ok(Some(records)) => records,
            Ok(None) => return,
            Err(error) => return unwritten(&chain(&error).to_string()),
        };
        let scribe = Scribe {
            records,
            guests: self.guests.clone(),
            plans: self.plans.clone(),
            book: Arc::default(),
            known: HashMap::new(),
            rules: HashMap::new(),
            writer: Writer::new(self.archive.folder.clone()),
            lost: self.archive.lost.clone(),
            is_failing: false,
        };
        let (stop, stopped) = sync_channel(0);
        let began = thread::Builder::new().name("flows".to_owned()).spawn(move || scribe.run(&stopped));
        match began {
            Ok(thread) => self.running = Some((stop, thread)),
            Err(error) => unwritten(&error.to_string()),
        }
    }

    /// Counts what the kernel has lost in all.
    pub(crate) fn count(&mut self, lost: u64) {
        let more = lost.saturating_sub(mem::replace(&mut self.counted, lost));
        self.archive.lost.inc_by(more);
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

impl Scribe {
    fn run(mut self, stopped: &Receiver<()>) {
        while stopped.recv_timeout(EVERY) == Err(RecvTimeoutError::Timeout) {
            self.work();
        }
        self.work();
    }

    /// Writes down all that there is.
    fn work(&mut self) {
        self.meet();
        if self.known.is_empty() {
            // The process has just begun. What the kernel has noted meanwhile waits until it is known whose it is.
            return;
        }
        loop {
            let records: Vec<Record> = iter::from_fn(|| self.records.read()).take(BATCH).collect();
            if records.is_empty() {
                return;
            }
            let started = started();
            let lines = records.iter().filter_map(|record| self.line(record, started)).collect::<Vec<_>>();
            let written = self.write(&lines);
            self.lost.inc_by(u64::try_from(records.len() - written).unwrap_or_default());
        }
    }

    /// Learns who the guests are.
    fn meet(&mut self) {
        if !self.known.is_empty() && !self.guests.has_changed().unwrap_or(false) {
            return;
        }
        let now = Instant::now();
        let seen = |(interface, guest): (u32, &Arc<Guest>)| (interface, (Arc::clone(guest), now));
        let before = mem::replace(&mut self.book, Arc::clone(&self.guests.borrow_and_update()));
        // They were there until now.
        self.known.extend(before.all().map(seen));
        self.known.retain(|_, (_, seen)| seen.elapsed() < KNOWN_FOR);
        self.known.extend(self.book.all().map(seen));
    }

    /// `None`: nobody knows the port any more.
    fn line(&mut self, record: &Record, started: Duration) -> Option<Line> {
        if !self.known.contains_key(&record.interface) {
            // It has come a moment ago.
            self.meet();
        }
        let guest = self.known.get(&record.interface).map(|(guest, _)| Arc::clone(guest))?;
        let rule = record.rule.and_then(|number| self.rule(number, &guest));
        let (project, network) = (guest.project.to_string(), guest.record.network);
        Some(Line::new(record, Owner { project, network, port: guest.port }, rule, started))
    }

    /// The id of a rule of a port's security groups.
    fn rule(&mut self, number: RuleNumber, guest: &Guest) -> Option<Uuid> {
        if let Some(known) = self.rules.get(&number) {
            return Some(*known);
        }
        let plan = Arc::clone(&self.plans.borrow());
        let groups = guest.record.groups.iter().filter_map(|id| plan.fabric.groups.get(id));
        let mut ids = groups.flat_map(|group| &group.rules).map(|rule| rule.id);
        let found = ids.find(|id| id.as_u64_pair().1 == number)?;
        self.rules.insert(number, found);
        Some(found)
    }

    /// Returns how many lines were written.
    fn write(&mut self, lines: &[Line]) -> usize {
        let text: String =
            lines.iter().filter_map(|line| Some(serde_json::to_string(line).ok()? + "\n")).collect();
        match self.writer.append(&text, unix_ms()) {
            Ok(()) => {
                self.is_failing = false;
                lines.len()
            }
            Err(error) => {
                if !mem::replace(&mut self.is_failing, true) {
                    unwritten(&error.to_string());
                }
                0
            }
        }
    }
}

/// When the machine's monotonic clock was 0, since 1970.
fn started() -> Duration {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from);
    Duration::from_millis(unix_ms()).saturating_sub(now.unwrap_or_default())
}

fn unwritten(error: &str) {
    tracing::warn!(error, "cannot write flow records; metrics count the lost ones");
}
