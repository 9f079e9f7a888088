//! The access log: one JSON line per HTTP request or TCP connection, in one file per project and node.
//!
//! A worker formats lines (`recorder`) into its own [`LogBuffer`] and queues them in batches for the writer
//! (`files`). Traffic never waits for the disk: when the queue is full or a write fails, lines are dropped
//! and counted.

mod files;
mod recorder;

use std::{cell::RefCell, mem};

use photon_runtime::Context;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::mpsc;

pub(crate) use self::{files::LogFiles, recorder::Recorder};

const BATCH_BYTES: usize = 64 << 10;
const QUEUED_BATCHES_MAX: usize = 1_024;

#[derive(Debug)]
struct Batch {
    project: String,
    lines: Vec<u8>,
}

impl Batch {
    fn count(&self) -> u64 {
        memchr::memchr_iter(b'\n', &self.lines).count() as u64
    }
}

/// The queue to the writer, which runs until the last clone is dropped. The default has no writer.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogQueue {
    sender: Option<mpsc::Sender<Batch>>,
    dropped: Counter,
}

impl LogQueue {
    pub(crate) fn start(files: LogFiles, context: &Context) -> Self {
        let (sender, batches) = mpsc::channel(QUEUED_BATCHES_MAX);
        let dropped = Counter::default();
        context.metrics.register(|registry| {
            registry.register(
                "access_log_dropped",
                "Access log lines that could not be written",
                dropped.clone(),
            )
        });
        context.tasks.spawn("access log", files.run(batches, dropped.clone()));
        Self { sender: Some(sender), dropped }
    }

    pub(crate) fn buffer(&self, project: &str) -> LogBuffer {
        LogBuffer {
            queue: self.clone(),
            project: project.to_owned(),
            lines: RefCell::default(),
            second: RefCell::default(),
        }
    }
}

/// One worker's unwritten lines of one project.
#[derive(Debug)]
pub(crate) struct LogBuffer {
    queue: LogQueue,
    project: String,
    lines: RefCell<Vec<u8>>,
    /// The Unix time of the last line, and its formatted form.
    second: RefCell<(u64, String)>,
}

impl LogBuffer {
    /// Queues the buffered lines for the writer. Call it every second.
    pub(crate) fn flush(&self) {
        let mut lines = self.lines.borrow_mut();
        let next = Vec::with_capacity(lines.len() / 8 * 9);
        let lines = mem::replace(&mut *lines, next);
        if let Some(sender) = self.queue.sender.as_ref().filter(|_| !lines.is_empty())
            && let Err(full) = sender.try_send(Batch { project: self.project.clone(), lines })
        {
            self.queue.dropped.inc_by(full.into_inner().count());
        }
    }
}

impl Drop for LogBuffer {
    fn drop(&mut self) {
        self.flush();
    }
}
