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

/// The loop iterations of one run, which take about 0.04 ms on real hardware.
const LOOPS: u32 = 40_000;
/// KVM is selected as soon as one run is this fast.
const RUN_TIME_MAX: Duration = Duration::from_millis(10);
/// The first run includes KVM's own setup, and a busy node can delay any other.
const RUNS_MAX: u32 = 16;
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
        let mut vcpu = BenchmarkVcpu::new(LOOPS).map_err(unusable)?;
        let timed_run = || {
            let start = Instant::now();
            vcpu.run().map(|()| start.elapsed())
        };
        Self::kvm(check_speed(timed_run)?)
    }

    /// Selects KVM at any speed, provided that it can create a vCPU.
    pub(super) fn require_kvm() -> Result<Self, String> {
        BenchmarkVcpu::new(LOOPS).map_err(unusable)?;
        Self::kvm("set in the configuration".to_owned())
    }

    fn kvm(reason: String) -> Result<Self, String> {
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

fn unusable(error: io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => format!("there is no {DEVICE}"),
        _ => format!("{DEVICE} does not work: {error}"),
    }
}

/// Judges KVM by its fastest run. Both outcomes carry an explanation.
fn check_speed(mut timed_run: impl FnMut() -> io::Result<Duration>) -> Result<String, String> {
    let mut fastest = Duration::MAX;
    for _ in 0..RUNS_MAX {
        fastest = fastest.min(timed_run().map_err(unusable)?);
        if fastest <= RUN_TIME_MAX {
            return Ok(format!("{DEVICE} runs {LOOPS} loops in {:.2} ms", fastest.as_secs_f64() * 1e3));
        }
    }
    let time_ms = fastest.as_millis();
    Err(format!("{DEVICE} is too slow: {LOOPS} loops take {time_ms} ms at best, instead of about 0.04 ms"))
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
    use crate::{config::Accelerate, hypervisor::select_accelerator};

    #[test]
    fn kvm_is_judged_by_its_fastest_run() {
        let check = |times_ms: &[u64]| {
            let mut times_ms = times_ms.iter().cycle();
            check_speed(|| Ok(Duration::from_millis(*times_ms.next().unwrap())))
        };
        assert_eq!(check(&[780, 300, 4]).unwrap(), "/dev/kvm runs 40000 loops in 4.00 ms");
        let slow = check(&[780, 60, 90]).unwrap_err();
        assert!(slow.contains("take 60 ms at best"), "{slow}");
        let broken = check_speed(|| Err(io::Error::other("no vCPU")));
        assert_eq!(broken.unwrap_err(), "/dev/kvm does not work: no vCPU");
    }

    #[tokio::test]
    async fn required_kvm_is_not_timed_and_its_absence_is_retried() {
        match select_accelerator(Accelerate::Kvm).await {
            Ok(kvm) => assert_eq!((kvm.name, kvm.reason.as_str()), ("kvm", "set in the configuration")),
            Err(error) => assert!(!error.is_config() && error.to_string().contains(DEVICE), "{error}"),
        }
    }

    #[test]
    fn kvm_probe_finishes_quickly() {
        let start = Instant::now();
        match Accelerator::probe_kvm() {
            Ok(kvm) => assert_eq!(kvm.name, "kvm"),
            Err(reason) => assert!(reason.contains(DEVICE), "{reason}"),
        }
        photon_testkit::budget::time("probing KVM", start.elapsed(), Duration::from_millis(2_500));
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
