//! Selects the accelerator: KVM if it is fast, otherwise QEMU's emulation (TCG).
//!
//! The presence of `/dev/kvm` is not enough. Under nested virtualization, KVM may emulate each instruction, a
//! thousand times more slowly than QEMU. The probe therefore creates a vCPU and times it.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    time::{Duration, Instant},
};

use super::kvm::{BenchmarkVcpu, DEVICE};

/// The probe's loop iterations, which take about a millisecond on real hardware.
const LOOPS: u32 = 1_000_000;
/// The iterations run in batches, so that a slow probe can be abandoned early.
const BATCHES: u32 = 100;
const TIMEOUT: Duration = Duration::from_millis(250);
/// The minimum and maximum size of TCG's translation cache. QEMU's default exceeds a small guest's memory,
/// and a much smaller cache causes constant retranslation.
const TRANSLATION_CACHE_MIB: (u32, u32) = (64, 256);

/// How processors are virtualized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Accelerator {
    /// `kvm` or `tcg`.
    pub(super) name: &'static str,
    /// A human-readable reason for the choice.
    pub(super) reason: String,
    /// The group required to open `/dev/kvm`, if any.
    pub(super) group: Option<u32>,
}

impl Accelerator {
    /// Selects TCG.
    pub(super) fn emulated(reason: impl Into<String>) -> Self {
        Self { name: "tcg", reason: reason.into(), group: None }
    }

    /// Selects KVM if it is usable and fast, or returns a human-readable reason why not.
    pub(super) fn probe_kvm() -> Result<Self, String> {
        let unusable = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => format!("there is no {DEVICE}"),
            _ => format!("{DEVICE} does not work: {error}"),
        };
        let reason = evaluate_benchmark(run_benchmark().map_err(unusable)?)?;
        let metadata = fs::metadata(DEVICE).map_err(unusable)?;
        let group = required_group(metadata.gid(), metadata.mode())?;
        Ok(Self { name: "kvm", reason, group })
    }

    /// Returns the value of QEMU's `-accel` option.
    pub(super) fn option(&self, memory_mib: u32) -> String {
        match self.name {
            "tcg" => format!("tcg,tb-size={}", translation_cache_mib(memory_mib)),
            name => name.to_owned(),
        }
    }

    /// The memory that a QEMU process needs in addition to the guest's RAM.
    pub(super) fn overhead_mib(memory_mib: u32) -> u32 {
        // Allow for the kernel's page tables and QEMU's device buffers.
        translation_cache_mib(memory_mib) + memory_mib / 32 + 512
    }
}

fn translation_cache_mib(memory_mib: u32) -> u32 {
    (memory_mib / 8).clamp(TRANSLATION_CACHE_MIB.0, TRANSLATION_CACHE_MIB.1)
}

/// Runs a test vCPU. Returns the completed iterations and the elapsed time.
fn run_benchmark() -> io::Result<(u32, Duration)> {
    let mut processor = BenchmarkVcpu::new(LOOPS / BATCHES)?;
    let start = Instant::now();
    let mut batches = 0;
    while batches < BATCHES && start.elapsed() < TIMEOUT {
        processor.run()?;
        batches += 1;
    }
    Ok((batches * (LOOPS / BATCHES), start.elapsed()))
}

/// Accepts KVM if the benchmark completed. Both outcomes carry an explanation.
fn evaluate_benchmark((loops, elapsed): (u32, Duration)) -> Result<String, String> {
    let time_ms = elapsed.as_secs_f64() * 1e3;
    if loops == LOOPS {
        return Ok(format!("{DEVICE} runs {LOOPS} loops in {time_ms:.1} ms"));
    }
    let projected_ms = time_ms * f64::from(LOOPS) / f64::from(loops.max(1));
    Err(format!(
        "{DEVICE} is too slow: it would take {projected_ms:.0} ms for {LOOPS} loops, and processors take about 1 ms"
    ))
}

/// Returns the group that an unprivileged guest needs for `/dev/kvm`, or `None` if all users have access.
fn required_group(group: u32, mode: u32) -> Result<Option<u32>, String> {
    match (mode & 0o006 == 0o006, mode & 0o060 == 0o060) {
        (true, _) => Ok(None),
        // Membership in root's group would grant too much else.
        (false, true) if group != 0 => Ok(Some(group)),
        _ => Err(format!(
            "only root may use {DEVICE}, but guests run unprivileged; assign it to the group kvm, with mode 0660"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_benchmark_rejects_kvm() {
        assert_eq!(
            evaluate_benchmark((LOOPS, Duration::from_micros(1_234))).unwrap(),
            "/dev/kvm runs 1000000 loops in 1.2 ms"
        );
        let slow = evaluate_benchmark((170_000, Duration::from_millis(255))).unwrap_err();
        assert!(slow.contains("would take 1500 ms for 1000000 loops"), "{slow}");
        evaluate_benchmark((0, Duration::from_secs(1))).unwrap_err();
    }

    #[test]
    fn kvm_probe_finishes_quickly() {
        let start = Instant::now();
        match Accelerator::probe_kvm() {
            Ok(kvm) => assert_eq!(kvm.name, "kvm"),
            Err(reason) => assert!(reason.contains(DEVICE), "{reason}"),
        }
        photon_testkit::budget::time("probing KVM", start.elapsed(), TIMEOUT * 10);
    }

    #[test]
    fn guests_join_kvm_group_only_if_required() {
        for (owner, mode, expected) in [
            (104, 0o20_660, Some(Some(104))),
            (104, 0o20_666, Some(None)),
            (0, 0o20_666, Some(None)),
            (0, 0o20_660, None),
            (0, 0o20_600, None),
        ] {
            assert_eq!(required_group(owner, mode).ok(), expected, "{owner} {mode:o}");
        }
    }

    #[test]
    fn translation_cache_scales_with_guest_memory() {
        let options = [128, 1_024, 65_536].map(|memory_mib| Accelerator::emulated("").option(memory_mib));
        assert_eq!(options, ["tcg,tb-size=64", "tcg,tb-size=128", "tcg,tb-size=256"]);
    }
}
