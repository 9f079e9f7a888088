//! Copies flow records from the kernel's ring buffer to the log files.
//!
//! A dedicated thread does this, so that disk I/O never delays port changes. The thread stops before a
//! successor process starts reading. Unread records stay in the kernel, even if the process is killed.

use std::{
    collections::HashMap,
    io::{self, PipeReader, PipeWriter},
    iter, mem,
    os::fd::{AsFd as _, BorrowedFd},
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use nix::{
    poll::{PollFd, PollFlags, poll},
    time::{ClockId, clock_gettime},
};
use photon_records::unix_ms;
use photon_runtime::errors::chain;
use prismnet_ebpf::{Kernel, Record, Records};
use prismnet_fabric::rows::RuleNumber;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::watch;
use uuid::Uuid;

use super::{FlowLog, Line, files::Writer, line::Owner};
use crate::{
    plan::Plan,
    services::{Guest, GuestDirectory},
};

/// How long records accumulate before they are written.
const BATCH_DELAY_MS: u16 = 200;
/// The ring buffer is unmapped after this long without records. It also bounds the delay of the records of an
/// earlier release's program, which never wakes its reader.
const IDLE_TIMEOUT_MS: u16 = 10_000;
/// The maximum number of records per write.
const BATCH_SIZE: usize = 4_096;
/// How long to remember a removed port, because its flows expire after it is gone.
const PORT_RETENTION: Duration = Duration::from_secs(1_200);

/// Owns the writer thread, and stops it on drop.
#[derive(Debug)]
pub(crate) struct Recorder {
    log: FlowLog,
    guests: watch::Receiver<Arc<GuestDirectory>>,
    plans: watch::Receiver<Arc<Plan>>,
    /// The writer thread, with a pipe that stops it when dropped.
    worker: Option<(PipeWriter, JoinHandle<()>)>,
    /// The last value seen of the kernel's counter of lost records.
    kernel_lost: u64,
}

/// The writer thread's state.
struct FlowWriter {
    records: Records,
    guests: watch::Receiver<Arc<GuestDirectory>>,
    plans: watch::Receiver<Arc<Plan>>,
    /// The guest directory as of the last refresh.
    directory: Arc<GuestDirectory>,
    /// Current and recent guests by interface index, with the time each was last seen.
    recent_guests: HashMap<u32, (Arc<Guest>, Instant)>,
    rules: HashMap<RuleNumber, Uuid>,
    writer: Writer,
    lost: Counter,
    /// Whether the current run of write errors has been logged.
    is_failing: bool,
}

impl Recorder {
    pub(crate) fn new(
        log: FlowLog,
        guests: watch::Receiver<Arc<GuestDirectory>>,
        plans: watch::Receiver<Arc<Plan>>,
    ) -> Self {
        Self { log, guests, plans, worker: None, kernel_lost: 0 }
    }

    /// Starts the writer thread, unless the ring buffer was already taken.
    pub(crate) fn start(&mut self, kernel: &mut Kernel) {
        let records = match kernel.records() {
            Ok(Some(records)) => records,
            Ok(None) => return,
            Err(error) => return warn_write_failed(&chain(&error).to_string()),
        };
        let writer = FlowWriter {
            records,
            guests: self.guests.clone(),
            plans: self.plans.clone(),
            directory: Arc::default(),
            recent_guests: HashMap::new(),
            rules: HashMap::new(),
            writer: Writer::new(self.log.dir.clone()),
            lost: self.log.lost.clone(),
            is_failing: false,
        };
        let worker = io::pipe().and_then(|(stop_signal, stop)| {
            let thread = thread::Builder::new().name("flows".to_owned());
            Ok((stop, thread.spawn(move || writer.run(&stop_signal))?))
        });
        match worker {
            Ok(worker) => self.worker = Some(worker),
            Err(error) => warn_write_failed(&error.to_string()),
        }
    }

    /// Adds the increase of the kernel's cumulative `lost` counter to the metric.
    pub(crate) fn update_lost(&mut self, lost: u64) {
        let increase = lost.saturating_sub(mem::replace(&mut self.kernel_lost, lost));
        self.log.lost.inc_by(increase);
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.worker.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

impl FlowWriter {
    fn run(mut self, stop_signal: &PipeReader) {
        loop {
            if !wait_for_any([stop_signal.as_fd(), self.records.as_fd()], IDLE_TIMEOUT_MS) {
                self.records.unmap();
                continue;
            }
            let is_stopping = wait_for_any([stop_signal.as_fd()], BATCH_DELAY_MS);
            self.drain();
            if is_stopping {
                return;
            }
        }
    }

    /// Writes all buffered records.
    fn drain(&mut self) {
        self.refresh_guests();
        if self.recent_guests.is_empty() {
            // At startup, leave the records in the kernel until their ports are known.
            return;
        }
        loop {
            let records: Vec<Record> = iter::from_fn(|| self.records.read()).take(BATCH_SIZE).collect();
            if records.is_empty() {
                return;
            }
            let boot_time = monotonic_epoch();
            let lines =
                records.iter().filter_map(|record| self.build_line(record, boot_time)).collect::<Vec<_>>();
            let written = self.write(&lines);
            self.lost.inc_by(u64::try_from(records.len() - written).unwrap_or_default());
        }
    }

    fn refresh_guests(&mut self) {
        if !self.recent_guests.is_empty() && !self.guests.has_changed().unwrap_or(false) {
            return;
        }
        let now = Instant::now();
        let seen_now = |(interface, guest): (u32, &Arc<Guest>)| (interface, (Arc::clone(guest), now));
        let previous = mem::replace(&mut self.directory, Arc::clone(&self.guests.borrow_and_update()));
        // The previous directory's guests were present until now.
        self.recent_guests.extend(previous.all().map(seen_now));
        self.recent_guests.retain(|_, (_, last_seen)| last_seen.elapsed() < PORT_RETENTION);
        self.recent_guests.extend(self.directory.all().map(seen_now));
    }

    /// Returns `None` if the record's port is unknown.
    fn build_line(&mut self, record: &Record, boot_time: Duration) -> Option<Line> {
        if !self.recent_guests.contains_key(&record.interface) {
            // The port may have just been attached.
            self.refresh_guests();
        }
        let guest = self.recent_guests.get(&record.interface).map(|(guest, _)| Arc::clone(guest))?;
        let rule = record.rule.and_then(|number| self.rule_id(number, &guest));
        let project = guest.project.to_string();
        let network = guest.record.network;
        Some(Line::new(record, Owner { project, network, port: guest.port }, rule, boot_time))
    }

    /// Maps a rule number to the rule's ID, searching the guest's security groups.
    fn rule_id(&mut self, number: RuleNumber, guest: &Guest) -> Option<Uuid> {
        if let Some(cached) = self.rules.get(&number) {
            return Some(*cached);
        }
        let plan = Arc::clone(&self.plans.borrow());
        let groups = guest.record.groups.iter().filter_map(|id| plan.fabric.groups.get(id));
        let mut ids = groups.flat_map(|group| &group.rules).map(|rule| rule.id);
        let rule_id = ids.find(|id| id.as_u64_pair().1 == number)?;
        self.rules.insert(number, rule_id);
        Some(rule_id)
    }

    /// Returns how many lines were written.
    fn write(&mut self, lines: &[Line]) -> usize {
        let mut text = String::new();
        for line in lines.iter().filter_map(|line| serde_json::to_string(line).ok()) {
            text.push_str(&line);
            text.push('\n');
        }
        match self.writer.append(&text, unix_ms()) {
            Ok(()) => {
                self.is_failing = false;
                lines.len()
            }
            Err(error) => {
                if !mem::replace(&mut self.is_failing, true) {
                    warn_write_failed(&error.to_string());
                }
                0
            }
        }
    }
}

/// Waits until one of the files is readable or closed. Returns false if the wait timed out or was interrupted.
fn wait_for_any<const N: usize>(files: [BorrowedFd<'_>; N], timeout_ms: u16) -> bool {
    let mut requests = files.map(|file| PollFd::new(file, PollFlags::POLLIN));
    poll(&mut requests, timeout_ms).is_ok_and(|ready| ready > 0)
}

/// Returns the Unix time at which the monotonic clock was 0.
fn monotonic_epoch() -> Duration {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from);
    Duration::from_millis(unix_ms()).saturating_sub(now.unwrap_or_default())
}

fn warn_write_failed(error: &str) {
    tracing::warn!(error, "cannot write flow records; metrics count the lost ones");
}
