//! Simulates power loss for one process. Its syncs are blocked, it is killed during one of them, and
//! everything it has appended to the store's log since is truncated. None of that data was acknowledged.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};

use crate::faults::{
    services::Program,
    sync_block::{Log, SyncBlock},
};

/// Waits for a blocked sync, kills the process and truncates its logs. Returns the number of bytes lost.
pub(super) async fn cut(program: &mut Program, mut block: SyncBlock) -> Result<u64> {
    let wait_result = block.wait_for_sync().await;
    program.kill_without_waiting()?;
    let calls = block.end()?;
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
    Log::RocksDb.has_file(Path::new(path)).then_some(())?;
    Some((path.into(), length.split([')', ' ']).next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsynced_bytes_are_parsed_from_trace() {
        let calls = "71 write(12</d/000005.log>, \"\"..., 300) = 300\n\
                     71 write(1</d/fiberlb-7203.log>, \"\"..., 9) = 9\n\
                     71 write(12</d/000005.log>, \"\"..., 20 <unfinished ...>\n\
                     71 <... write resumed>) = 20\n";
        assert_eq!(unsynced(calls), BTreeMap::from([("/d/000005.log".into(), 320)]));
    }
}
