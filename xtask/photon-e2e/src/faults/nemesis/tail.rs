//! Simulates power loss, which discards all or part of the unsynced end of the Raft log.
//!
//! Killing a process loses no writes, because they are in the page cache. So the node's syncs are blocked, it
//! is killed during one, and its log writes since the last completed sync are zeroed, either entirely or from
//! the middle of a record. This node has acknowledged none of them.

use std::{
    collections::BTreeMap,
    fs::File,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use rand::RngExt as _;

use super::{Nemesis, Proof};
use crate::faults::{
    subject::{Load as _, Subject},
    sync_block::{Log, SyncBlock},
};

/// How long clients keep sending while all syncs are blocked.
const BLACKOUT_DURATION: Duration = Duration::from_millis(700);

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
        let mut block = SyncBlock::begin(pid, Log::Raft, &logs).await?;
        let wait_result = block.wait_for_sync().await;
        self.cluster.kill_without_waiting(victim)?;
        let calls = block.end()?;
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
        let mut blocks = Vec::new();
        for &slot in &members {
            blocks.push(SyncBlock::begin(self.cluster.pid(slot)?, Log::Raft, &logs).await?);
        }
        let wait_results = join_all(blocks.iter_mut().map(SyncBlock::wait_for_write)).await;
        let before = self.load.recorder().totals();
        self.hold(BLACKOUT_DURATION).await;
        let after = self.load.recorder().totals();
        for &slot in &members {
            self.cluster.kill_without_waiting(slot)?;
        }
        let mut lost = Vec::new();
        for (&slot, block) in members.iter().zip(blocks) {
            let lost_writes = unsynced(&block.end()?);
            self.cluster.kill_9(slot)?;
            tear(&lost_writes, 0)?;
            let bytes: u64 = lost_writes.iter().map(|write| write.bytes).sum();
            lost.push(format!("{} lost {bytes} bytes", self.name(slot)));
        }
        let since_ms = self.now_ms();
        for &slot in &members {
            self.cluster.run(slot, &[])?;
        }
        wait_results.into_iter().collect::<Result<()>>()?;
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
    Log::Raft.has_file(Path::new(path)).then_some(())?;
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
