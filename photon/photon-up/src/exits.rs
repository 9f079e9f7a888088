//! Crash history of this node's processes. The supervisor or the systemd hooks record it, and `photon status`
//! reads it.
//!
//! Each process has a small file in the data directory, which also determines its restart backoff.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::files::{PUBLIC_MODE, write};

// Aliases for names from earlier releases.
#[doc(hidden)]
pub use self::ExitHistory as Ends;
#[allow(deprecated, reason = "keeps the released paths")]
pub use crate::deprecated::of_cloud;

/// Initial and maximum restart delay. Each consecutive crash doubles the delay.
const BACKOFF_BOUNDS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));
/// The backoff resets if this much time passes between two crashes.
const BACKOFF_RESET_S: u64 = 120;

/// The unexpected exits of a process since the operator started it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitHistory {
    /// The process's API endpoint.
    pub endpoint: String,
    /// Total number of crashes.
    pub times: u32,
    /// Number of crashes since the backoff was last reset.
    in_a_row: u32,
    /// Time of the last crash, in Unix seconds.
    at_s: u64,
    /// Reason for the last crash.
    pub why: String,
}

impl ExitHistory {
    /// Returns an empty history.
    pub(crate) fn new(endpoint: &str) -> Self {
        Self { endpoint: endpoint.to_owned(), ..Self::default() }
    }

    /// Records a crash.
    pub(crate) fn record_crash(&mut self, now_s: u64, reason: String) {
        let was_stable = now_s.saturating_sub(self.at_s) >= BACKOFF_RESET_S;
        self.in_a_row = if was_stable { 1 } else { self.in_a_row.saturating_add(1) };
        self.times = self.times.saturating_add(1);
        self.at_s = now_s;
        self.why = reason;
    }

    /// Returns the restart delay after the last crash.
    pub(crate) fn backoff(&self) -> Duration {
        match self.in_a_row {
            0 => Duration::ZERO,
            times => BACKOFF_BOUNDS.0.saturating_mul(1 << (times - 1).min(16)).min(BACKOFF_BOUNDS.1),
        }
    }

    /// Returns the rest of the restart delay. Never exceeds the full delay, even if the clock was set back.
    pub(crate) fn remaining_backoff(&self, now_s: u64) -> Duration {
        self.backoff().saturating_sub(Duration::from_secs(now_s.saturating_sub(self.at_s)))
    }

    /// Returns a one-line summary for `photon status`.
    pub fn summary(&self) -> String {
        let times = if self.times == 1 { "once".to_owned() } else { format!("{} times", self.times) };
        let age = format_age(now_s().saturating_sub(self.at_s));
        format!("crashed {times}, last {age} ago: {}", self.why)
    }
}

/// Returns the Unix time in seconds.
pub(crate) fn now_s() -> u64 {
    now_ms() / 1_000
}

/// Returns the Unix time in milliseconds.
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

fn format_age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Returns the directory of the history files.
pub(crate) fn history_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("ends")
}

/// Returns the path of a process's history file.
pub(crate) fn history_file(data_dir: &Path, process: &str) -> PathBuf {
    history_dir(data_dir).join(format!("{process}.json"))
}

/// Reads a history file. Returns `None` if it is unreadable or missing, as it is until the first crash.
pub(crate) fn read(file: &Path) -> Option<ExitHistory> {
    serde_json::from_str(&fs::read_to_string(file).ok()?).ok()
}

/// Atomically writes a history file.
pub(crate) fn save(file: &Path, history: &ExitHistory) -> Result<()> {
    let temp_file = file.with_extension("new");
    write(&temp_file, &serde_json::to_string(history)?, PUBLIC_MODE)?;
    fs::rename(&temp_file, file).with_context(|| format!("{} cannot be written", file.display()))
}

/// Deletes all histories.
pub(crate) fn clear(data_dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(history_dir(data_dir)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::create_dir_all(history_dir(data_dir)),
    }
}

/// Returns the histories of the local processes that have crashed. The data directory is derived from `ca`,
/// the path of the CA certificate, so the result is empty for a remote cloud.
pub fn read_local_histories(ca: &Path) -> Vec<ExitHistory> {
    let data_dir = ca.parent().and_then(Path::parent);
    let files = data_dir
        .and_then(|data_dir| fs::read_dir(history_dir(data_dir)).ok())
        .into_iter()
        .flatten()
        .flatten();
    files.filter_map(|file| read(&file.path())).filter(|history| history.times > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_and_resets_after_stable_run() {
        let mut history = ExitHistory::new("https://127.0.0.1:7001");
        assert_eq!(history.backoff(), Duration::ZERO);
        let mut now_s = 1_000_000;
        for backoff_ms in [250, 500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000] {
            history.record_crash(now_s, "signal: 9 (SIGKILL)".to_owned());
            assert_eq!(history.backoff(), Duration::from_millis(backoff_ms));
            now_s += 10;
        }
        assert_eq!(history.remaining_backoff(now_s), Duration::from_secs(20));
        assert_eq!(history.remaining_backoff(now_s + 60), Duration::ZERO);
        history.record_crash(now_s + BACKOFF_RESET_S, "exit status: 1".to_owned());
        assert_eq!((history.times, history.backoff()), (10, BACKOFF_BOUNDS.0));
    }

    #[test]
    fn histories_are_found_from_ca_path() {
        let data_dir = tempfile::tempdir().unwrap();
        clear(data_dir.path()).unwrap();
        let ca = data_dir.path().join("pki/ca.crt");
        let file = history_file(data_dir.path(), "flaredb-1");
        assert!(read_local_histories(&ca).is_empty() && read_local_histories(Path::new("ca.crt")).is_empty());
        let mut history = ExitHistory::new("https://127.0.0.1:7001");
        history.record_crash(now_s(), "exit status: 1".to_owned());
        save(&file, &history).unwrap();
        assert_eq!(read_local_histories(&ca), [history.clone()]);
        assert!(history.summary().starts_with("crashed once, last "), "{}", history.summary());
        clear(data_dir.path()).unwrap();
        assert!(read_local_histories(&ca).is_empty());
    }

    #[test]
    fn age_is_formatted_in_coarse_units() {
        for (seconds, expected) in
            [(0, "0 s"), (119, "119 s"), (120, "2 min"), (7_200, "2 h"), (200_000, "2 days")]
        {
            assert_eq!(format_age(seconds), expected);
        }
    }
}
