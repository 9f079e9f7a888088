//! Shifts a running node's wall clock an hour forward or back, then restores it. The monotonic clock, which
//! all safety-critical timing uses, is unaffected. Implemented by preloading `clock.c`.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Result, ensure};
use rand::RngExt as _;

use super::{Nemesis, Proof};
use crate::{
    faults::{
        network::output,
        subject::{Load as _, Role, Subject},
    },
    wait::wait_for,
};

const SOURCE: &str = include_str!("clock.c");
const HOUR_MS: u64 = 3_600_000;
const HOUR_NS: i64 = 3_600_000_000_000;
/// The allowed difference between the requested and the observed offset.
const TOLERANCE_MS: u64 = 60_000;
const CLOCK_READ_TIMEOUT: Duration = Duration::from_secs(5);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);

impl<S: Subject> Nemesis<S> {
    pub(super) async fn shift_clock(&mut self) -> Result<Proof> {
        let victim = self.random_member()?;
        let clock = FakeClock::create(&self.cluster.dirs().file("clock"))?;
        self.cluster.stop(victim)?;
        self.cluster.run(victim, &clock.wrapper)?;
        self.cluster.ready().await?;
        let as_leader = self.rng.random_bool(0.7);
        if as_leader {
            self.make_leader(victim).await?;
        }
        let (direction, offset) =
            if self.rng.random_bool(0.5) { ("ahead", HOUR_NS) } else { ("behind", -HOUR_NS) };
        let before = self.load.recorder().totals();
        let duration = self.fault_duration(2_500, 5_000);
        clock.set(offset)?;
        let offset_ms = self.clock_difference_ms(victim, &clock, HOUR_MS).await?;
        ensure!(offset_ms.abs_diff(HOUR_MS) < TOLERANCE_MS, "the clock is {offset_ms} ms off");
        self.hold(duration).await;
        clock.set(0)?;
        let restored_offset_ms = self.clock_difference_ms(victim, &clock, 0).await?;
        ensure!(restored_offset_ms < TOLERANCE_MS, "the clock is still {restored_offset_ms} ms off");
        let after = self.load.recorder().totals();
        self.cluster.stop(victim)?;
        self.cluster.run(victim, &[])?;
        let role = if as_leader { "the leader's clock" } else { "a node's clock" };
        Ok(Proof {
            evidence: format!(
                "{role} ({}) was {} s {direction}, for {} ms",
                self.name(victim),
                offset_ms / 1000,
                duration.as_millis()
            ),
            effect: format!(
                "{} writes acknowledged meanwhile, {} requests refused or unanswered",
                after.0 - before.0,
                after.1 - before.1
            ),
        })
    }

    async fn make_leader(&mut self, slot: usize) -> Result<()> {
        wait_for("leadership to move", TRANSFER_TIMEOUT, async || {
            if self.cluster.replica_status(slot).await.is_ok_and(|status| status.role == Role::Leader) {
                return Some(());
            }
            let result = S::transfer_leadership(&self.cluster, slot).await;
            result.inspect_err(|error| tracing::debug!(%error, "leadership does not move yet")).ok()
        })
        .await
    }

    /// Returns the difference between the node's clock and ours. Uses the node's API if it reports the time,
    /// and otherwise the last value that the preloaded library returned.
    async fn clock_difference_ms(&self, slot: usize, clock: &FakeClock, expected_ms: u64) -> Result<u64> {
        if let Some(node_ms) = S::clock_ms(&self.cluster, slot).await? {
            return Ok(node_ms.abs_diff(now_ms()?));
        }
        wait_for("the node to read the clock", CLOCK_READ_TIMEOUT, async || {
            let offset_ms = clock.last_reading_ms().ok()?.abs_diff(now_ms().ok()?);
            (offset_ms.abs_diff(expected_ms) < TOLERANCE_MS).then_some(offset_ms)
        })
        .await
    }
}

/// The Unix time in milliseconds.
fn now_ms() -> Result<u64> {
    Ok(u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?)
}

/// Controls the wall clock of a process started with `wrapper`.
struct FakeClock {
    /// Two 8-byte values in nanoseconds: the offset, and the last time returned to the process.
    file: File,
    /// The command prefix that preloads the library.
    wrapper: Vec<String>,
}

impl FakeClock {
    /// Compiles the library next to `path` and creates a clock with no offset.
    fn create(path: &Path) -> Result<Self> {
        let source = path.with_extension("c");
        let library = path.with_extension("so");
        fs::write(&source, SOURCE)?;
        let input = source.display().to_string();
        let library_path = library.display().to_string();
        output("cc", &["-O1", "-fPIC", "-shared", "-o", &library_path, &input])?;
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
        file.set_len(16)?;
        let preload = format!("LD_PRELOAD={library_path}");
        let wrapper = vec!["env".to_owned(), preload, format!("PHOTON_CLOCK={}", path.display())];
        let clock = Self { file, wrapper };
        clock.set(0)?;
        Ok(clock)
    }

    /// Sets the offset, with immediate effect.
    fn set(&self, offset_ns: i64) -> Result<()> {
        Ok(self.file.write_all_at(&offset_ns.to_ne_bytes(), 0)?)
    }

    /// The last Unix time returned to the process, in milliseconds, or 0 if it has not read the clock.
    fn last_reading_ms(&self) -> Result<u64> {
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, 8)?;
        Ok(u64::try_from(i64::from_ne_bytes(bytes))? / 1_000_000)
    }
}
