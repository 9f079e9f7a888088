//! A closed-loop load generator: each client sends its next request when the previous one completes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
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
/// The values of the current round before the first one and after the last.
const WARMING: usize = usize::MAX - 1;
const STOPPED: usize = usize::MAX;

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
    let mut rounds = run_rounds(clients, 1, seconds, usage).await?;
    rounds.pop().context("no round was measured")
}

/// Like [`run`], for consecutive rounds. The load never pauses, so the servers get no free time for background
/// work.
pub(crate) async fn run_rounds<C: Client>(
    clients: Vec<C>,
    rounds: u32,
    seconds: u64,
    usage: impl Fn() -> Result<Usage>,
) -> Result<Vec<Measurement>> {
    let rounds = usize::try_from(rounds)?;
    let current_round = Arc::new(AtomicUsize::new(WARMING));
    let mut tasks = JoinSet::new();
    for (number, client) in (0_u64..).zip(clients) {
        tasks.spawn(drive(client, number, rounds, Arc::clone(&current_round)));
    }
    tokio::time::sleep(WARM_UP).await;
    let mut boundaries = vec![Boundary::now(usage()?)];
    for round in 0..rounds {
        current_round.store(round, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        boundaries.push(Boundary::now(usage()?));
    }
    current_round.store(STOPPED, Ordering::Relaxed);
    let mut histograms = vec![histogram()?; rounds];
    while let Some(result) = tasks.join_next().await {
        for (histogram, latencies_us) in histograms.iter_mut().zip(result??) {
            latencies_us.into_iter().for_each(|latency_us| histogram.saturating_record(latency_us.into()));
        }
    }
    let periods = histograms.iter().zip(boundaries.windows(2));
    periods.map(|(latencies, ends)| summarize_round(latencies, &ends[0], &ends[1])).collect()
}

/// The cumulative usage at the start or the end of a round.
struct Boundary {
    time: Instant,
    servers: Usage,
    generator_cpu_s: f64,
}

impl Boundary {
    fn now(servers: Usage) -> Self {
        Self { time: Instant::now(), servers, generator_cpu_s: process::own_cpu_s([std::process::id()]) }
    }
}

#[expect(clippy::cast_precision_loss, reason = "figures for a table; 52 bits are plenty")]
fn summarize_round(latencies: &Histogram<u64>, start: &Boundary, end: &Boundary) -> Result<Measurement> {
    let elapsed_s = (end.time - start.time).as_secs_f64();
    ensure!(!latencies.is_empty(), "no operation finished in {elapsed_s:.1} s");
    let generator_cpu_us = (end.generator_cpu_s - start.generator_cpu_s) * 1e6 / latencies.len() as f64;
    let measurement = summarize(latencies, elapsed_s, start.servers, end.servers);
    Ok(Measurement { generator_cpu_us: Some(generator_cpu_us), ..measurement })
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
        ..Measurement::default()
    }
}

pub(super) fn histogram() -> Result<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1, 60_000_000, 3)?)
}

/// Runs one client, and returns each round's latencies in microseconds.
async fn drive<C: Client>(
    mut client: C,
    number: u64,
    rounds: usize,
    current_round: Arc<AtomicUsize>,
) -> Result<Vec<Vec<u32>>> {
    let mut latencies_us = vec![Vec::new(); rounds];
    let mut state = 0x9E37_79B9_7F4A_7C15 ^ (number + 1).wrapping_mul(0x0123_4567);
    loop {
        let started = Instant::now();
        client.operate(xorshift(&mut state) % KEYS).await?;
        match current_round.load(Ordering::Relaxed) {
            WARMING => {}
            STOPPED => return Ok(latencies_us),
            round => {
                let latency_us = u32::try_from(started.elapsed().as_micros()).unwrap_or(u32::MAX);
                latencies_us[round].push(latency_us.max(1));
            }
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
