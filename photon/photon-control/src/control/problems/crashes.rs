//! Reports the recent crashes of this node's processes, which restart too quickly for a probe to notice.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use photon_records::unix_ms;
use photon_runtime::{Condition, next_tick};
use serde::Deserialize;

const INTERVAL: Duration = Duration::from_secs(5);
const RECENT_S: u64 = 3_600;

/// The part of `photon up`'s exit history that is reported.
#[derive(Deserialize)]
struct History {
    times: u32,
    at_s: u64,
    why: String,
}

/// Maintains `notice` from the exit histories in `dir`. Runs on every node.
pub(crate) async fn report(dir: PathBuf, notice: Condition) {
    loop {
        let files = fs::read_dir(&dir).into_iter().flatten().flatten();
        let mut crashes: Vec<_> =
            files.filter_map(|file| describe(&file.path(), unix_ms() / 1_000)).collect();
        crashes.sort();
        match crashes.is_empty() {
            true => notice.ok(),
            false => notice.warn(crashes.join("; "), "on that node: photon logs SERVICE"),
        }
        next_tick(INTERVAL).await;
    }
}

fn describe(file: &Path, now_s: u64) -> Option<String> {
    let process = file.file_name()?.to_str()?.strip_suffix(".json")?;
    let History { times, at_s, why } = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
    let count = if times == 1 { "once".to_owned() } else { format!("{times} times") };
    (times > 0 && now_s.abs_diff(at_s) < RECENT_S).then(|| format!("{process} crashed {count}: {why}"))
}
