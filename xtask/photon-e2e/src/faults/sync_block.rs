//! Blocks a process's syncs and records its log writes, so that a simulated power cut can discard them.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};

use crate::{
    trace::{SYNCS, Tracer},
    wait::Timeout,
};

/// An injection that blocks syncs for five minutes, by which time the process has been killed.
const BLOCK_SYNCS: &str = "delay_enter=300s";
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// How much of the trace a timeout reports.
const REPORTED_CALLS_MAX: usize = 20;

/// A kind of write-ahead log.
#[derive(Clone, Copy, Debug)]
pub(super) enum Log {
    Raft,
    RocksDb,
}

/// How far the log's writer has come since its syncs were blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Idle,
    /// The writer is blocked in the sync of a write that preceded the trace, so it cannot write again.
    MissedWrite,
    Written,
    /// The writer is blocked in the sync of a traced write.
    Syncing,
}

impl Log {
    pub(super) fn has_file(self, path: &Path) -> bool {
        let extension = match self {
            Self::Raft => "raftlog",
            Self::RocksDb => "log",
        };
        // The process's output is also a `.log` file, but its name is not a number.
        let is_numbered =
            path.file_stem().and_then(OsStr::to_str).is_some_and(|stem| stem.parse::<u64>().is_ok());
        is_numbered && path.extension() == Some(OsStr::new(extension))
    }

    fn write_call(self) -> &'static str {
        match self {
            Self::Raft => "pwrite64",
            Self::RocksDb => "write",
        }
    }

    /// Returns the name in `PID NAME(FD<PATH>...`, if the path is one of this log's files.
    fn parse_call(self, line: &str) -> Option<&str> {
        let (head, arguments) = line.split_once('(')?;
        let (path, _) = arguments.split_once('<')?.1.split_once('>')?;
        let (_, name) = head.rsplit_once(' ')?;
        self.has_file(Path::new(path)).then_some(name)
    }

    fn progress(self, calls: &str) -> Progress {
        let names: Vec<&str> = calls.lines().filter_map(|line| self.parse_call(line)).collect();
        let has_written = names.contains(&self.write_call());
        let is_syncing = names.last().is_some_and(|last| SYNCS.split(',').any(|name| name == *last));
        match (has_written, is_syncing) {
            (false, false) => Progress::Idle,
            (false, true) => Progress::MissedWrite,
            (true, false) => Progress::Written,
            (true, true) => Progress::Syncing,
        }
    }
}

/// A process whose syncs are blocked, so that no further write becomes durable.
#[derive(Debug)]
pub(super) struct SyncBlock {
    tracer: Tracer,
    pid: u32,
    log: Log,
    trace_dir: PathBuf,
}

impl SyncBlock {
    pub(super) async fn begin(pid: u32, log: Log, trace_dir: &Path) -> Result<Self> {
        let writes = format!(",{}", log.write_call());
        let tracer = Tracer::attach(pid, trace_dir, BLOCK_SYNCS, &writes).await?;
        Ok(Self { tracer, pid, log, trace_dir: trace_dir.to_owned() })
    }

    /// Waits until the process has written to its log.
    pub(super) async fn wait_for_write(&mut self) -> Result<()> {
        self.wait_for("a write to the log", &[Progress::Written, Progress::Syncing]).await
    }

    /// Waits until the process is blocked in the sync of a traced log write.
    pub(super) async fn wait_for_sync(&mut self) -> Result<()> {
        self.wait_for("a sync of the log to block", &[Progress::Syncing]).await
    }

    /// Releases the syncs and returns the trace. Kill the process first.
    pub(super) fn end(mut self) -> Result<String> {
        self.tracer.kill()
    }

    async fn wait_for(&mut self, description: &str, goals: &[Progress]) -> Result<()> {
        let timeout = Timeout::new(description, WRITE_TIMEOUT);
        loop {
            let calls = self.tracer.calls()?;
            let progress = self.log.progress(&calls);
            if goals.contains(&progress) {
                return Ok(());
            }
            timeout
                .tick()
                .await
                .with_context(|| format!("the trace begins with {:?}", first_calls(&calls)))?;
            if progress == Progress::MissedWrite {
                // The extent of that write is unknown. Let it become durable, and block the next one.
                self.tracer.kill()?;
                *self = Self::begin(self.pid, self.log, &self.trace_dir).await?;
            }
        }
    }
}

/// Returns the first calls on files, without those on sockets and pipes.
fn first_calls(calls: &str) -> Vec<&str> {
    calls.lines().filter(|line| line.contains("</")).take(REPORTED_CALLS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = "70    write(2</d/fiberlb-7203.log>, \"\"..., 90) = 90\n";
    const CHECKPOINT_SYNC: &str = "72    fsync(9</d/checkpoint.tmp> <unfinished ...>\n";

    #[test]
    fn progress_follows_only_calls_on_the_log() {
        let cases = [
            (
                Log::RocksDb,
                "71    write(12</d/000005.log>, \"\"..., 300) = 300\n",
                "71    fdatasync(12</d/000005.log>",
            ),
            (
                Log::Raft,
                "71    pwrite64(12</d/0000000000000001.raftlog>, \"\"..., 300, 4096) = 300\n",
                "71    fdatasync(12</d/0000000000000001.raftlog> <unfinished ...>\n",
            ),
        ];
        for (log, write, sync) in cases {
            assert_eq!(log.progress(&[OUTPUT, CHECKPOINT_SYNC].concat()), Progress::Idle);
            assert_eq!(log.progress(&[OUTPUT, sync].concat()), Progress::MissedWrite);
            assert_eq!(log.progress(&[write, CHECKPOINT_SYNC].concat()), Progress::Written);
            assert_eq!(log.progress(&[write, OUTPUT, sync].concat()), Progress::Syncing);
        }
    }
}
