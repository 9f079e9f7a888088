//! A power cut for one process: its syncs are made to wait, it is killed while one of them does, and what it had appended
//! to the store's log since then is cut off. Nothing of that was acknowledged.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    faults::services::Program,
    trace::{HELD, SYNCS, Tracer},
    wait::wait_for,
};

const WRITTEN_AT_MOST: Duration = Duration::from_secs(15);
const WRITES: &str = ",write";
/// RocksDB's own log.
const LOG_FILE: &str = ".log";

/// A process whose syncs wait.
pub(super) struct Cut(Tracer);

impl Cut {
    /// From now on nothing that it writes gets to the disk.
    ///
    /// # Errors
    /// When strace is missing, or cannot attach.
    pub(super) async fn begin(pid: u32, logs: &Path) -> Result<Self> {
        Ok(Self(Tracer::attach(pid, logs, HELD, WRITES).await?))
    }

    /// Kills it; returns how many bytes were lost.
    ///
    /// # Errors
    /// When it wrote nothing in time.
    pub(super) async fn take(self, program: &mut Program) -> Result<u64> {
        let held = wait_for("a sync of the log to wait", WRITTEN_AT_MOST, async || {
            self.0.calls().ok().filter(|calls| waits(calls)).map(drop)
        })
        .await;
        program.strike()?;
        let calls = self.0.kill()?;
        program.kill_9()?;
        held?;
        let lost = unsynced(&calls);
        for (file, bytes) in &lost {
            let opened = File::options().write(true).open(file);
            let opened = opened.with_context(|| format!("{} cannot be opened", file.display()))?;
            let length = opened.metadata()?.len();
            ensure!(length >= *bytes, "{} is shorter than what was written", file.display());
            opened.set_len(length - bytes)?;
        }
        Ok(lost.values().sum())
    }
}

/// Whether a sync of the log waits behind a write.
fn waits(calls: &str) -> bool {
    let syncs = |line: &str| SYNCS.split(',').any(|name| line.contains(&format!("{name}(")));
    !unsynced(calls).is_empty() && calls.lines().any(|line| syncs(line) && line.contains(LOG_FILE))
}

/// How much was appended to which log. No sync has ended since strace was there.
fn unsynced(calls: &str) -> BTreeMap<PathBuf, u64> {
    let mut lost = BTreeMap::new();
    for (file, bytes) in calls.lines().filter_map(written) {
        *lost.entry(file).or_default() += bytes;
    }
    lost
}

/// `PID write(FD<PATH>, ""..., LENGTH) = WRITTEN`, or what it wrote is told later and the sync comes after that.
fn written(line: &str) -> Option<(PathBuf, u64)> {
    let (_, rest) = line.split_once(" write(")?;
    let (path, rest) = rest.split_once('<')?.1.split_once('>')?;
    let (_, length) = rest.split_once("..., ")?;
    path.ends_with(LOG_FILE).then_some(())?;
    Some((path.into(), length.split([')', ' ']).next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_appended_since_the_last_sync_is_read_from_the_calls() {
        let calls = "71 write(12</d/000005.log>, \"\"..., 300) = 300\n\
                     71 write(1</d/out.txt>, \"\"..., 9) = 9\n\
                     71 write(12</d/000005.log>, \"\"..., 20 <unfinished ...>\n\
                     71 <... write resumed>) = 20\n";
        assert_eq!(unsynced(calls), BTreeMap::from([("/d/000005.log".into(), 320)]));
        assert!(!waits(calls));
        assert!(waits(&format!("{calls}71 fdatasync(12</d/000005.log> <unfinished ...>\n")));
    }
}
