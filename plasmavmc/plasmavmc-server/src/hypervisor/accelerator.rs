//! Selects the accelerator: KVM if it is fast, otherwise QEMU's emulation (TCG).
//!
//! That there is `/dev/kvm` says little. Where a machine is a guest itself, it may be there and emulate one instruction after the other, a thousand
//! times more slowly than QEMU would. So a processor is made there, and has to run.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    time::{Duration, Instant},
};

use super::kvm::{DEVICE, Processor};

/// The processor has to run so many loops, which takes any real one about a millisecond.
const LOOPS: u32 = 1_000_000;
/// They are run in parts, so that nobody waits for one that is slow.
const PARTS: u32 = 100;
const TIMEOUT: Duration = Duration::from_millis(250);
/// How much memory QEMU takes for what it has translated. Its default would be more than small guests have. With much less, it translates
/// everything again and again.
const TRANSLATED_MIB: (u32, u32) = (64, 256);

/// How processors are virtualized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Accelerator {
    /// `kvm` or `tcg`.
    pub(super) name: &'static str,
    /// Why that one, for people.
    pub(super) reason: String,
    /// Who is in this group may use it.
    pub(super) group: Option<u32>,
}

impl Accelerator {
    /// QEMU emulates them.
    pub(super) fn emulated(reason: impl Into<String>) -> Self {
        Self { name: "tcg", reason: reason.into(), group: None }
    }

    /// The machine's own processors run them, if they do.
    ///
    /// # Errors
    /// Why not, for people.
    pub(super) fn own() -> Result<Self, String> {
        let unusable = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => format!("there is no {DEVICE}"),
            _ => format!("{DEVICE} does not work: {error}"),
        };
        let reason = judge(try_out().map_err(unusable)?)?;
        let about = fs::metadata(DEVICE).map_err(unusable)?;
        let group = group(about.gid(), about.mode())?;
        Ok(Self { name: "kvm", reason, group })
    }

    /// As QEMU is told.
    pub(super) fn option(&self, memory_mib: u32) -> String {
        match self.name {
            "tcg" => format!("tcg,tb-size={}", translated_mib(memory_mib)),
            name => name.to_owned(),
        }
    }

    /// How much memory a guest's process has beyond the guest's own.
    pub(super) fn overhead_mib(memory_mib: u32) -> u32 {
        // The kernel writes down where the guest's memory is, and QEMU has devices with their buffers.
        translated_mib(memory_mib) + memory_mib / 32 + 512
    }
}

fn translated_mib(memory_mib: u32) -> u32 {
    (memory_mib / 8).clamp(TRANSLATED_MIB.0, TRANSLATED_MIB.1)
}

/// Lets a processor run. Returns how many loops it has made, and in what time.
fn try_out() -> io::Result<(u32, Duration)> {
    let mut processor = Processor::new(LOOPS / PARTS)?;
    let (begin, mut parts) = (Instant::now(), 0);
    while parts < PARTS && begin.elapsed() < TIMEOUT {
        processor.run()?;
        parts += 1;
    }
    Ok((parts * (LOOPS / PARTS), begin.elapsed()))
}

/// Whether a processor is fast that has made so many loops in such a time.
fn judge((loops, time): (u32, Duration)) -> Result<String, String> {
    let time_ms = time.as_secs_f64() * 1e3;
    if loops == LOOPS {
        return Ok(format!("{DEVICE} runs {LOOPS} loops in {time_ms:.1} ms"));
    }
    let whole_ms = time_ms * f64::from(LOOPS) / f64::from(loops.max(1));
    Err(format!(
        "{DEVICE} is too slow: it would take {whole_ms:.0} ms for {LOOPS} loops, and processors take about 1 ms"
    ))
}

/// Who may use it besides root, which no guest is: everybody, or a group.
fn group(group: u32, mode: u32) -> Result<Option<u32>, String> {
    match (mode & 0o006 == 0o006, mode & 0o060 == 0o060) {
        (true, _) => Ok(None),
        // Those who are in root's group may do much else.
        (false, true) if group != 0 => Ok(Some(group)),
        _ => Err(format!(
            "only root may use {DEVICE}, and guests are other users; give it to the group kvm, with mode 0660"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_is_judged_by_its_time() {
        assert_eq!(
            judge((LOOPS, Duration::from_micros(1_234))).unwrap(),
            "/dev/kvm runs 1000000 loops in 1.2 ms"
        );
        let slow = judge((170_000, Duration::from_millis(255))).unwrap_err();
        assert!(slow.contains("would take 1500 ms for 1000000 loops"), "{slow}");
        judge((0, Duration::from_secs(1))).unwrap_err();
    }

    #[test]
    fn nobody_waits_long_for_a_processor_that_is_slow() {
        let begin = Instant::now();
        match Accelerator::own() {
            Ok(own) => assert_eq!(own.name, "kvm"),
            Err(why) => assert!(why.contains(DEVICE), "{why}"),
        }
        photon_testkit::budget::time("probing KVM", begin.elapsed(), TIMEOUT * 10);
    }

    #[test]
    fn guests_are_in_no_group_that_they_do_not_need() {
        for (owner, mode, expected) in [
            (104, 0o20_660, Some(Some(104))),
            (104, 0o20_666, Some(None)),
            (0, 0o20_666, Some(None)),
            (0, 0o20_660, None),
            (0, 0o20_600, None),
        ] {
            assert_eq!(group(owner, mode).ok(), expected, "{owner} {mode:o}");
        }
    }

    #[test]
    fn small_guests_take_little_memory_for_what_is_translated() {
        let options = [128, 1_024, 65_536].map(|memory_mib| Accelerator::emulated("").option(memory_mib));
        assert_eq!(options, ["tcg,tb-size=64", "tcg,tb-size=128", "tcg,tb-size=256"]);
    }
}
