//! This node's CPU and memory use, from `/proc`.

use std::fs;

use photon_join_proto::cloud::Inspection;

/// Fills only the CPU and memory fields. Unreadable values are 0.
pub(super) fn read() -> Inspection {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    parse(&stat, &meminfo)
}

fn parse(stat: &str, meminfo: &str) -> Inspection {
    // The columns after the eighth are guests' time, which the first two include (proc_stat(5)).
    let cpu_ticks: u64 = numbers(stat, "cpu ").take(8).sum();
    let idle_ticks: u64 = numbers(stat, "cpu ").skip(3).take(2).sum();
    let bytes = |label| numbers(meminfo, label).sum::<u64>() << 10;
    Inspection {
        cpu_ticks,
        cpu_busy_ticks: cpu_ticks - idle_ticks,
        memory_bytes: bytes("MemTotal:"),
        memory_available_bytes: bytes("MemAvailable:"),
        ..Inspection::default()
    }
}

fn numbers(text: &str, label: &str) -> impl Iterator<Item = u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label));
    line.unwrap_or_default().split_whitespace().filter_map(|word| word.parse().ok())
}

#[cfg(test)]
mod tests {
    #[test]
    fn guest_time_counts_once_and_io_wait_is_idle() {
        let load =
            super::parse("cpu  30 0 10 50 10 0 0 0 20 0\ncpu0 1 1", "MemTotal: 4 kB\nMemAvailable: 1 kB");
        assert_eq!([load.cpu_ticks, load.cpu_busy_ticks], [100, 40]);
        assert_eq!([load.memory_bytes, load.memory_available_bytes], [4_096, 1_024]);
    }
}
