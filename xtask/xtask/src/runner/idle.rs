//! Tells from `/proc/stat` whether the host has a core to spare.

use std::{fs, num::NonZero, thread, time::Duration};

const WINDOW: Duration = Duration::from_secs(1);
/// The clock ticks, of 100 per second and core, that must be idle in a window.
const IDLE_TICKS_MIN: u64 = 80;

/// Watches the host for a second. Time spent waiting for a disk counts as busy.
pub(super) fn has_idle_core() -> bool {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let sample = || idle_ticks(&fs::read_to_string("/proc/stat").ok()?, cores);
    let before = sample();
    thread::sleep(WINDOW);
    before.zip(sample()).is_some_and(|(before, after)| after.saturating_sub(before) >= IDLE_TICKS_MIN)
}

/// Returns `None` if this process may use only some of the host's cores, whose idle time is then misleading.
fn idle_ticks(stat: &str, cores: usize) -> Option<u64> {
    let mut lines = stat.lines().filter(|line| line.starts_with("cpu"));
    let idle = lines.next()?.split_whitespace().nth(4)?.parse().ok()?;
    (lines.count() == cores).then_some(idle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_counts_only_if_all_cores_are_usable() {
        let stat = "cpu  10 0 20 300 40 0\ncpu0 5 0 10 100 20 0\ncpu1 5 0 10 200 20 0\nintr 7\n";

        assert_eq!(idle_ticks(stat, 2), Some(300));
        assert_eq!(idle_ticks(stat, 1), None);
    }
}
