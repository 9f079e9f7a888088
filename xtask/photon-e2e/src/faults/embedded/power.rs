//! Simulates power loss for one process. Its syncs are blocked, it is killed during one of them, and
//! everything it has appended to the store's log since is truncated. None of that data was acknowledged.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    faults::services::Program,
    trace::{BLOCK_SYNCS, SYNCS, Tracer},
    wait::wait_for,
};

const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
const WRITES: &str = ",write";
/// The suffix of RocksDB's write-ahead log files.
const WAL_SUFFIX: &str = ".log";

/// A process whose syncs are blocked.
pub(super) struct PowerCut(Tracer);

impl PowerCut {
    /// Blocks the process's syncs with strace, so that no further write becomes durable.
    pub(super) async fn begin(pid: u32, logs: &Path) -> Result<Self> {
        Ok(Self(Tracer::attach(pid, logs, BLOCK_SYNCS, WRITES).await?))
    }

    /// Waits for a blocked sync, kills the process and truncates its logs. Returns the number of bytes lost.
    pub(super) async fn finish(self, program: &mut Program) -> Result<u64> {
        let wait_result = wait_for("a sync of the log to block", WRITE_TIMEOUT, async || {
            self.0.calls().ok().filter(|calls| has_blocked_sync(calls)).map(drop)
        })
        .await;
        program.kill_without_waiting()?;
        let calls = self.0.kill()?;
        program.kill_9()?;
        wait_result?;
        let lost = unsynced(&calls);
        for (file, bytes) in &lost {
            let handle = File::options().write(true).open(file);
            let handle = handle.with_context(|| format!("cannot open {}", file.display()))?;
            let length = handle.metadata()?.len();
            ensure!(length >= *bytes, "{} is shorter than what was written", file.display());
            handle.set_len(length - bytes)?;
        }
        Ok(lost.values().sum())
    }
}

/// Whether the trace shows a log write and a blocked sync of the log.
fn has_blocked_sync(calls: &str) -> bool {
    let is_sync = |line: &str| SYNCS.split(',').any(|name| line.contains(&format!("{name}(")));
    !unsynced(calls).is_empty() && calls.lines().any(|line| is_sync(line) && line.contains(WAL_SUFFIX))
}

/// Returns the bytes appended to each log. All are unsynced, because no sync completes while strace is
/// attached.
fn unsynced(calls: &str) -> BTreeMap<PathBuf, u64> {
    let mut lost = BTreeMap::new();
    for (file, bytes) in calls.lines().filter_map(parse_log_write) {
        *lost.entry(file).or_default() += bytes;
    }
    lost
}

/// Parses `PID write(FD<PATH>, ""..., LENGTH) = WRITTEN` for a log file. Uses `LENGTH`, because strace may
/// print the result on a later line.
fn parse_log_write(line: &str) -> Option<(PathBuf, u64)> {
    let (_, rest) = line.split_once(" write(")?;
    let (path, rest) = rest.split_once('<')?.1.split_once('>')?;
    let (_, length) = rest.split_once("..., ")?;
    path.ends_with(WAL_SUFFIX).then_some(())?;
    Some((path.into(), length.split([')', ' ']).next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsynced_bytes_are_parsed_from_trace() {
        let calls = "71 write(12</d/000005.log>, \"\"..., 300) = 300\n\
                     71 write(1</d/out.txt>, \"\"..., 9) = 9\n\
                     71 write(12</d/000005.log>, \"\"..., 20 <unfinished ...>\n\
                     71 <... write resumed>) = 20\n";
        assert_eq!(unsynced(calls), BTreeMap::from([("/d/000005.log".into(), 320)]));
        assert!(!has_blocked_sync(calls));
        assert!(has_blocked_sync(&format!("{calls}71 fdatasync(12</d/000005.log> <unfinished ...>\n")));
    }
}
