//! Exit history.
//!
//! How often the processes of this machine have ended by themselves, and why: noted by whoever starts them again, read by `photon status`.
//!
//! Each process has a small file in the cloud's folder. How long a process stays down follows from it.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::files::{PLAIN, write};

// Released names.
#[doc(hidden)]
pub use self::ExitHistory as Ends;

/// How long a process stays down that has ended once, and at most. Each further end doubles it.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));
/// A process that has run for so long after its last end was well in between.
const WELL_AFTER_S: u64 = 120;

/// How a process has ended since somebody started it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitHistory {
    /// Where people reach the process.
    pub endpoint: String,
    /// How often it has ended by itself.
    pub times: u32,
    /// How often without having been well in between.
    in_a_row: u32,
    /// When it has ended last, in seconds since 1970.
    at_s: u64,
    /// Why.
    pub why: String,
}

impl ExitHistory {
    /// Those of a process that has not ended yet.
    pub(crate) fn none(endpoint: &str) -> Self {
        Self { endpoint: endpoint.to_owned(), ..Self::default() }
    }

    /// Notes one more.
    pub(crate) fn add(&mut self, now_s: u64, why: String) {
        let was_well = now_s.saturating_sub(self.at_s) >= WELL_AFTER_S;
        self.in_a_row = if was_well { 1 } else { self.in_a_row.saturating_add(1) };
        self.times = self.times.saturating_add(1);
        (self.at_s, self.why) = (now_s, why);
    }

    /// How long the process stays down after its last end.
    pub(crate) fn pause(&self) -> Duration {
        match self.in_a_row {
            0 => Duration::ZERO,
            times => PAUSES.0.saturating_mul(1 << (times - 1).min(16)).min(PAUSES.1),
        }
    }

    /// How much of that is left. A clock that was set back makes it no longer.
    pub(crate) fn pause_left(&self, now_s: u64) -> Duration {
        self.pause().saturating_sub(Duration::from_secs(now_s.saturating_sub(self.at_s)))
    }

    /// What people are told.
    pub fn words(&self) -> String {
        let times = if self.times == 1 { "once".to_owned() } else { format!("{} times", self.times) };
        let ago = ago(now_s().saturating_sub(self.at_s));
        format!("crashed {times}, last {ago} ago: {}", self.why)
    }
}

/// Seconds since 1970.
pub(crate) fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

fn ago(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// The folder of all such files of a cloud.
pub(crate) fn folder(cloud: &Path) -> PathBuf {
    cloud.join("ends")
}

/// That of one process.
pub(crate) fn file(cloud: &Path, process: &str) -> PathBuf {
    folder(cloud).join(format!("{process}.json"))
}

/// Reads one file; none is there as long as the process has not ended.
pub(crate) fn read(file: &Path) -> Option<ExitHistory> {
    serde_json::from_str(&fs::read_to_string(file).ok()?).ok()
}

/// Writes one file, whole or not at all.
///
/// # Errors
/// When its folder takes no files.
pub(crate) fn note(file: &Path, ends: &ExitHistory) -> Result<()> {
    let unfinished = file.with_extension("new");
    write(&unfinished, &serde_json::to_string(ends)?, PLAIN)?;
    fs::rename(&unfinished, file).with_context(|| format!("{} cannot be written", file.display()))
}

/// Forgets all.
pub(crate) fn forget(cloud: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder(cloud)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::create_dir_all(folder(cloud)),
    }
}

/// Those of all processes of a cloud of this machine that have ended. The cloud is found by its CA's certificate, which is in its folder; of a
/// cloud elsewhere, nothing is known.
pub fn of_cloud(ca: &Path) -> Vec<ExitHistory> {
    let cloud = ca.parent().and_then(Path::parent);
    let files = cloud.and_then(|cloud| fs::read_dir(folder(cloud)).ok()).into_iter().flatten().flatten();
    files.filter_map(|file| read(&file.path())).filter(|ends| ends.times > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_until_the_process_was_well_for_a_while() {
        let mut ends = ExitHistory::none("https://127.0.0.1:7001");
        assert_eq!(ends.pause(), Duration::ZERO);
        let mut now_s = 1_000_000;
        for pause_ms in [250, 500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000] {
            ends.add(now_s, "signal: 9 (SIGKILL)".to_owned());
            assert_eq!(ends.pause(), Duration::from_millis(pause_ms));
            now_s += 10;
        }
        assert_eq!(ends.pause_left(now_s), Duration::from_secs(20));
        assert_eq!(ends.pause_left(now_s + 60), Duration::ZERO);
        ends.add(now_s + WELL_AFTER_S, "exit status: 1".to_owned());
        assert_eq!((ends.times, ends.pause()), (10, PAUSES.0));
    }

    #[test]
    fn status_finds_them_by_the_certificate_of_the_ca() {
        let cloud = tempfile::tempdir().unwrap();
        forget(cloud.path()).unwrap();
        let (ca, file) = (cloud.path().join("pki/ca.crt"), file(cloud.path(), "flaredb-1"));
        assert!(of_cloud(&ca).is_empty() && of_cloud(Path::new("ca.crt")).is_empty());
        let mut ends = ExitHistory::none("https://127.0.0.1:7001");
        ends.add(now_s(), "exit status: 1".to_owned());
        note(&file, &ends).unwrap();
        assert_eq!(of_cloud(&ca), [ends.clone()]);
        assert!(ends.words().starts_with("crashed once, last "), "{}", ends.words());
        forget(cloud.path()).unwrap();
        assert!(of_cloud(&ca).is_empty());
    }

    #[test]
    fn time_that_has_passed_is_told_roughly() {
        for (seconds, words) in
            [(0, "0 s"), (119, "119 s"), (120, "2 min"), (7_200, "2 h"), (200_000, "2 days")]
        {
            assert_eq!(ago(seconds), words);
        }
    }
}
