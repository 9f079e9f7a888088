//! Simulates power loss, which discards all or part of the unsynced end of the Raft log.
//!
//! Killing a process loses no writes, because they are in the page cache. So the node's syncs are blocked, it
//! is killed during one, and its log writes since the last completed sync are zeroed, either entirely or from
//! the middle of a record. This node has acknowledged none of them.

use std::{collections::BTreeMap, fs::File, os::unix::fs::FileExt as _, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use rand::RngExt as _;

use super::{Nemesis, Proof};
use crate::{
    faults::subject::{Load as _, Subject},
    trace::{BLOCK_SYNCS, SYNCS, Tracer},
    wait::wait_for,
};

const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
const WRITES: &str = ",pwrite64";
/// How long clients keep sending while all syncs are blocked.
const BLACKOUT_DURATION: Duration = Duration::from_millis(700);
const LOG_FILE: &str = ".raftlog>";

/// The byte range of one write to a log file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LogWrite {
    file: PathBuf,
    offset: u64,
    bytes: u64,
}

impl<S: Subject> Nemesis<S> {
    pub(super) async fn torn_tail(&mut self) -> Result<Proof> {
        self.power_cut(true).await
    }

    pub(super) async fn lost_tail(&mut self) -> Result<Proof> {
        self.power_cut(false).await
    }

    async fn power_cut(&mut self, torn: bool) -> Result<Proof> {
        let victim = self.random_member()?;
        let (leader, _) = self.cluster.leader().await?;
        let pid = self.cluster.pid(victim)?;
        let logs = self.cluster.dirs().logs();
        let tracer = Tracer::attach(pid, &logs, BLOCK_SYNCS, WRITES).await?;
        let wait_result = wait_for("a sync of the log to block", WRITE_TIMEOUT, async || {
            tracer
                .calls()
                .ok()
                .filter(|calls| !unsynced(calls).is_empty() && has_blocked_sync(calls))
                .map(drop)
        })
        .await;
        self.cluster.kill_without_waiting(victim)?;
        let calls = tracer.kill()?;
        let exit = self.cluster.kill_9(victim)?;
        let since_ms = self.now_ms();
        wait_result?;
        let lost = unsynced(&calls);
        let (first, last) = lost.first().zip(lost.last()).context("nothing was written")?;
        ensure!(first.bytes > 1, "the first write is too short to tear");
        let kept_bytes = if torn { self.rng.random_range(1..first.bytes) } else { 0 };
        tear(&lost, kept_bytes)?;
        let downtime = self.load.wait_for_new_write(since_ms).await?;
        self.cluster.run(victim, &[])?;
        let role = if victim == leader { "the leader" } else { "a follower" };
        let bytes: u64 = lost.iter().map(|write| write.bytes).sum();
        Ok(Proof {
            evidence: format!(
                "{role}, {}: {exit}; of {} writes with {bytes} bytes at the log's end (up to {}) {kept_bytes} bytes were left",
                self.name(victim),
                lost.len(),
                last.offset + last.bytes
            ),
            effect: format!("next write after {} ms; it opened its log again", downtime.as_millis()),
        })
    }
}

impl<S: Subject> Nemesis<S> {
    /// Cuts the power on all nodes. Any write acknowledged while syncs are blocked will be detected as lost.
    pub(super) async fn blackout(&mut self) -> Result<Proof> {
        let members = self.cluster.members();
        let logs = self.cluster.dirs().logs();
        let mut tracers = Vec::new();
        for &slot in &members {
            tracers.push(Tracer::attach(self.cluster.pid(slot)?, &logs, BLOCK_SYNCS, WRITES).await?);
        }
        let has_written = |tracer: &Tracer| tracer.calls().is_ok_and(|calls| !unsynced(&calls).is_empty());
        let wait_result = wait_for("each node to write to its log", WRITE_TIMEOUT, async || {
            tracers.iter().all(has_written).then_some(())
        })
        .await;
        let before = self.load.recorder().totals();
        self.hold(BLACKOUT_DURATION).await;
        let after = self.load.recorder().totals();
        for &slot in &members {
            self.cluster.kill_without_waiting(slot)?;
        }
        let mut lost = Vec::new();
        for (&slot, tracer) in members.iter().zip(tracers) {
            let lost_writes = unsynced(&tracer.kill()?);
            self.cluster.kill_9(slot)?;
            tear(&lost_writes, 0)?;
            let bytes: u64 = lost_writes.iter().map(|write| write.bytes).sum();
            lost.push(format!("{} lost {bytes} bytes", self.name(slot)));
        }
        let since_ms = self.now_ms();
        for &slot in &members {
            self.cluster.run(slot, &[])?;
        }
        wait_result?;
        let downtime = self.load.wait_for_new_write(since_ms).await?;
        Ok(Proof {
            evidence: lost.join(", "),
            effect: format!(
                "{} writes were acknowledged while syncs were blocked; next write {} ms after all were started again",
                after.0 - before.0,
                downtime.as_millis()
            ),
        })
    }
}

/// Whether a sync of the log has started since the last write.
fn has_blocked_sync(calls: &str) -> bool {
    calls.lines().rev().take_while(|line| !line.contains("pwrite64")).any(|line| {
        line.contains(LOG_FILE) && SYNCS.split(',').any(|name| line.contains(&format!("{name}(")))
    })
}

/// Returns the log writes in order. All are unsynced: one thread alternates between writing and syncing, and
/// no sync completes while strace is attached.
fn unsynced(calls: &str) -> Vec<LogWrite> {
    calls.lines().filter_map(parse_log_write).collect()
}

/// Parses `PID pwrite64(FD<PATH>, ""..., LENGTH, OFFSET) = WRITTEN` for a log file.
fn parse_log_write(line: &str) -> Option<LogWrite> {
    let (_, rest) = line.split_once("pwrite64(")?;
    let (_, rest) = rest.split_once('<')?;
    let (path, rest) = rest.split_once('>')?;
    path.ends_with(LOG_FILE.trim_end_matches('>')).then_some(())?;
    let (arguments, _) = rest.split_once(')').or_else(|| rest.split_once(" <unfinished"))?;
    let mut numbers = arguments.rsplit(", ");
    let offset = numbers.next()?.parse().ok()?;
    let bytes = numbers.next()?.parse().ok()?;
    Some(LogWrite { file: path.into(), offset, bytes })
}

/// Zeroes the `lost` writes, except for the first `kept_bytes` of the first one.
fn tear(lost: &[LogWrite], kept_bytes: u64) -> Result<()> {
    let mut files = BTreeMap::new();
    let mut skip_bytes = kept_bytes;
    for LogWrite { file, offset, bytes } in lost {
        if !files.contains_key(file) {
            let handle = File::options().write(true).open(file);
            files.insert(file, handle.with_context(|| format!("cannot open {}", file.display()))?);
        }
        let zeros = vec![0; usize::try_from(bytes - skip_bytes)?];
        files[file].write_all_at(&zeros, offset + skip_bytes)?;
        skip_bytes = 0;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLS: &str = "71 pwrite64(12</d/log/0000000000000001.raftlog>, \"\"..., 300, 4096) = 300\n\
                         72 pwrite64(9</d/state/000012.sst>, \"\"..., 50, 0) = 50\n\
                         71 fdatasync(12</d/log/0000000000000001.raftlog> <unfinished ...>\n";

    #[test]
    fn log_writes_are_parsed_from_trace() {
        let log = LogWrite { file: "/d/log/0000000000000001.raftlog".into(), offset: 4096, bytes: 300 };
        assert_eq!(unsynced(CALLS), [log]);
        assert!(has_blocked_sync(CALLS));
        assert!(!has_blocked_sync(CALLS.rsplit_once("71 fdatasync").unwrap().0));
    }

    #[test]
    fn tear_keeps_only_start_of_first_write() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("log");
        std::fs::write(&file, [7; 10]).unwrap();
        let write = |offset, bytes| LogWrite { file: file.clone(), offset, bytes };
        tear(&[write(2, 4), write(6, 3)], 1).unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), [7, 7, 7, 0, 0, 0, 0, 0, 0, 7]);
    }
}
