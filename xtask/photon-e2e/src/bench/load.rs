//! A closed-loop load generator: each client sends its next request when the previous one completes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use hdrhistogram::Histogram;
use tokio::task::JoinSet;

use super::{Measurement, Usage};
use crate::process;

/// How long clients run before measurement starts.
pub(super) const WARM_UP: Duration = Duration::from_secs(1);
/// The size of the key space.
pub(crate) const KEYS: u64 = 100_000;
/// The share of a core below which the servers count as idle.
const IDLE_SHARE: f64 = 0.1;
const SETTLE_SECONDS_MAX: u32 = 300;
const MIB: f64 = 1_048_576.0;
const WARMING: u8 = 0;
const MEASURING: u8 = 1;
const STOPPED: u8 = 2;

/// A client that runs operations sequentially.
pub(crate) trait Client: Send + 'static {
    /// Runs one operation on the key with this number.
    fn operate(&mut self, key: u64) -> impl Future<Output = Result<()>> + Send;
}

/// Runs the clients for `seconds` after the warm-up. `usage` reads the servers' cumulative resource usage.
///
/// Any failed operation is an error, because it would invalidate the rate.
pub(crate) async fn run<C: Client>(
    clients: Vec<C>,
    seconds: u64,
    usage: impl Fn() -> Result<Usage>,
) -> Result<Measurement> {
    let phase = Arc::new(AtomicU8::new(WARMING));
    let mut tasks = JoinSet::new();
    for (number, client) in (0_u64..).zip(clients) {
        tasks.spawn(drive(client, number, Arc::clone(&phase)));
    }
    tokio::time::sleep(WARM_UP).await;
    let before = usage()?;
    let started = Instant::now();
    phase.store(MEASURING, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    phase.store(STOPPED, Ordering::Relaxed);
    let elapsed_s = started.elapsed().as_secs_f64();
    let after = usage()?;
    let mut latencies = histogram()?;
    while let Some(result) = tasks.join_next().await {
        latencies.add(result??)?;
    }
    ensure!(!latencies.is_empty(), "no operation finished in {elapsed_s:.1} s");
    Ok(summarize(&latencies, elapsed_s, before, after))
}

/// Waits for the compactions that filling has caused, so that their cost is not charged to the next requests.
pub(super) async fn settle(pids: &[u32]) -> Result<()> {
    let cpu_s = || process::cpu_s(pids.iter().copied());
    for _ in 0..SETTLE_SECONDS_MAX {
        let before_s = cpu_s()?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        if cpu_s()? - before_s < IDLE_SHARE {
            return Ok(());
        }
    }
    bail!("the servers are still busy {SETTLE_SECONDS_MAX} s after they were filled")
}

/// Computes a round's figures from its latencies and the change in resource usage.
#[expect(clippy::cast_precision_loss, reason = "figures for a table; 52 bits are plenty")]
pub(super) fn summarize(
    latencies: &Histogram<u64>,
    elapsed_s: f64,
    before: Usage,
    after: Usage,
) -> Measurement {
    let operations = latencies.len() as f64;
    Measurement {
        rate: operations / elapsed_s,
        p50_us: latencies.value_at_quantile(0.5) as f64,
        p99_us: latencies.value_at_quantile(0.99) as f64,
        cpu_us: (after.cpu_s - before.cpu_s) * 1e6 / operations,
        resident_mib: Some(after.resident_bytes as f64 / MIB),
        written_bytes: Some(after.written_bytes.saturating_sub(before.written_bytes) as f64 / operations),
    }
}

pub(super) fn histogram() -> Result<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1, 60_000_000, 3)?)
}

async fn drive<C: Client>(mut client: C, number: u64, phase: Arc<AtomicU8>) -> Result<Histogram<u64>> {
    let mut latencies = histogram()?;
    let mut state = 0x9E37_79B9_7F4A_7C15 ^ (number + 1).wrapping_mul(0x0123_4567);
    loop {
        let started = Instant::now();
        client.operate(xorshift(&mut state) % KEYS).await?;
        match phase.load(Ordering::Relaxed) {
            WARMING => {}
            MEASURING => {
                let micros = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
                latencies.saturating_record(micros.max(1));
            }
            _ => return Ok(latencies),
        }
    }
}

/// Marsaglia's xorshift64, so that both products see the same key sequence.
fn xorshift(state: &mut u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state
}
