//! Reads the kernel's counters for the node and its processes. Blocking. See proc(5) for the formats.

use std::{collections::BTreeMap, fs, path::Path};

use nix::{
    sys::statvfs::statvfs,
    unistd::{SysconfVar, sysconf},
};

use super::meter::{Counters, Reading};

/// `/proc` counts CPU time in ticks of `USER_HZ`, which is 100 on all supported architectures.
const TICK_MS: u64 = 10;
/// `/proc/diskstats` counts in these, whatever a disk's sector size.
const SECTOR_BYTES: u64 = 512;

/// The CPU time and resident memory of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) cpu_ms: u64,
    pub(super) resident_bytes: u64,
}

pub(super) fn read_process(pid: i32) -> Option<Process> {
    let page_bytes = u64::try_from(sysconf(SysconfVar::PAGE_SIZE).ok()??).ok()?;
    parse_process(&read(&format!("/proc/{pid}/stat"))?, page_bytes)
}

/// Returns the received and sent bytes of every interface.
pub(super) fn read_interfaces() -> Counters<2> {
    read("/proc/net/dev").map(|text| text.lines().filter_map(parse_interface).collect())
}

/// Reads the node's figures. Virtual disks and interfaces are left out, because their I/O would count twice.
pub(super) fn read_node(data_dir: &Path, interfaces: &Counters<2>) -> Reading {
    let cpu = read("/proc/stat").and_then(|text| parse_cpu(&text));
    let memory = read("/proc/meminfo").unwrap_or_default();
    let memory_total_bytes = parse_memory(&memory, "MemTotal:");
    let available_bytes = parse_memory(&memory, "MemAvailable:");
    let is_physical = |(name, _): &(String, [u64; 3])| has_device("/sys/block", name);
    let parse_disks = |text: String| text.lines().filter_map(parse_disk).filter(is_physical).collect();
    Reading {
        cpus: cpu.map_or(0, |(count, _)| count),
        cpu: cpu.map(|(_, busy_ms)| [(String::new(), [busy_ms])].into()),
        disks: read("/proc/diskstats").map(parse_disks),
        interfaces: interfaces.as_ref().map(uplinks),
        memory_bytes: memory_total_bytes.zip(available_bytes).map(|(total, free)| total.saturating_sub(free)),
        memory_total_bytes,
        disk_used_percent: used_percent(data_dir),
    }
}

/// Selects the physical interfaces. A container has none, and uses those of its default routes.
fn uplinks(interfaces: &BTreeMap<String, [u64; 2]>) -> BTreeMap<String, [u64; 2]> {
    let select = |is_uplink: &dyn Fn(&str) -> bool| -> BTreeMap<_, _> {
        let selected = interfaces.iter().filter(|(name, _)| is_uplink(name));
        selected.map(|(name, counters)| (name.clone(), *counters)).collect()
    };
    let physical = select(&|name| has_device("/sys/class/net", name));
    if !physical.is_empty() {
        return physical;
    }
    let routes = read("/proc/net/route").unwrap_or_default();
    select(&|name| routes.lines().any(|route| route.split_whitespace().take(2).eq([name, "00000000"])))
}

fn has_device(class_dir: &str, name: &str) -> bool {
    Path::new(class_dir).join(name).join("device").exists()
}

/// Computed as `df` does, without the blocks that are reserved for root.
fn used_percent(dir: &Path) -> Option<f64> {
    let space = statvfs(dir).ok()?;
    let used = space.blocks().saturating_sub(space.blocks_free()) as f64;
    let usable = used + space.blocks_available() as f64;
    (usable > 0.0).then(|| 100.0 * used / usable)
}

/// A process chooses its own name, which need not be UTF-8.
fn read(path: &str) -> Option<String> {
    fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn numbers<'a>(fields: impl Iterator<Item = &'a str>) -> Vec<u64> {
    fields.map(|field| field.parse().unwrap_or_default()).collect()
}

fn parse_process(stat: &str, page_bytes: u64) -> Option<Process> {
    // The fields after the name, starting with the third.
    let fields = numbers(stat.rsplit_once(')')?.1.split_whitespace());
    let field = |number: usize| fields.get(number - 3).copied();
    // The user time includes the time in guest mode.
    Some(Process { cpu_ms: (field(14)? + field(15)?) * TICK_MS, resident_bytes: field(24)? * page_bytes })
}

/// Returns the number of CPUs and their busy time in milliseconds.
fn parse_cpu(stat: &str) -> Option<(u32, u64)> {
    let times = numbers(stat.lines().next()?.split_whitespace().skip(1));
    let [user, nice, system, _idle, _iowait, irq, softirq, ..] = times[..] else { return None };
    let count = stat.lines().skip(1).take_while(|line| line.starts_with("cpu")).count();
    Some((u32::try_from(count).ok()?, (user + nice + system + irq + softirq) * TICK_MS))
}

fn parse_memory(meminfo: &str, key: &str) -> Option<u64> {
    let value = meminfo.lines().find_map(|line| line.strip_prefix(key))?;
    let kib: u64 = value.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

fn parse_disk(line: &str) -> Option<(String, [u64; 3])> {
    let mut fields = line.split_whitespace().skip(2);
    // sysfs spells names such as `cciss/c0d0` with an exclamation mark.
    let name = fields.next()?.replace('/', "!");
    let [reads, _, read_sectors, _, writes, _, written_sectors, ..] = numbers(fields)[..] else {
        return None;
    };
    Some((name, [read_sectors * SECTOR_BYTES, written_sectors * SECTOR_BYTES, reads + writes]))
}

fn parse_interface(line: &str) -> Option<(String, [u64; 2])> {
    let (name, fields) = line.split_once(':')?;
    let fields = numbers(fields.split_whitespace());
    Some((name.trim().to_owned(), [*fields.first()?, *fields.get(8)?]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_kernels_formats() {
        let stat = "42 (a) R 1 (b) S 1 42 42 0 -1 4194560 9 0 0 0 150 50 0 0 20 0 4 0 777 123456 300 18446 1";
        assert_eq!(parse_process(stat, 4_096), Some(Process { cpu_ms: 2_000, resident_bytes: 300 * 4_096 }));
        assert_eq!(parse_process("42 (a) S 1", 4_096), None);
        assert_eq!(parse_cpu("cpu  1 2 3 400 500 6 7 80 1 0\ncpu0 1\ncpu1 1\nintr 5\n"), Some((2, 190)));
        assert_eq!(parse_memory("MemTotal:  8 kB\nMemAvailable:   2 kB\n", "MemAvailable:"), Some(2_048));
        let disk = " 254  0 vda 3 1 10 7 4 1 20 9 0 1 1";
        assert_eq!(parse_disk(disk), Some(("vda".to_owned(), [5_120, 10_240, 7])));
        let interface = "  eth0:1500 3 0 0 0 0 0 0 900 2 0 0 0 0 0 0";
        assert_eq!(parse_interface(interface), Some(("eth0".to_owned(), [1_500, 900])));
        assert_eq!(parse_interface(" face |bytes    packets errs"), None);
    }

    #[test]
    fn reads_this_node_and_process() {
        let node = read_node(Path::new("/"), &read_interfaces());
        assert!(node.cpus > 0 && node.memory_bytes > Some(0) && node.memory_bytes < node.memory_total_bytes);
        assert!(read_process(std::process::id().cast_signed()).unwrap().resident_bytes > 1 << 20);
    }
}
