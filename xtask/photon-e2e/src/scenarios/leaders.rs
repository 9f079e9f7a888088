//! Kills the leader repeatedly under many writers, measures the failover time, and checks that no write is
//! lost.

use std::time::Duration;

use anyhow::Result;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{Run, print_note, writers::Writers};
use crate::{
    budget,
    cloud::{Cloud, Layout},
};

const NODES: usize = 3;
const WRITERS: u64 = 64;
/// The number of times the leader is killed.
pub(super) const KILLS: usize = 20;
/// Acknowledged writes between two kills.
const WRITES_BETWEEN: std::ops::Range<u64> = 300..900;
/// The budget for the slowest failover. The stricter target is only printed.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(3);
const FAILOVER_TARGET: Duration = Duration::from_secs(1);
/// Retains the entire history.
const STORAGE_CONFIG: &str = "\n[storage]\nhistory_revisions_max = 10000000\n";

/// Every acknowledged write is applied exactly once, and revisions never decrease.
pub(super) async fn no_write_is_lost_when_the_leader_is_killed_twenty_times_under_64_writers(
    run: Run,
) -> Result<()> {
    let layout = Layout { nodes: NODES, dns: false, flaredb_config: STORAGE_CONFIG, ..Layout::default() };
    let mut cloud = Cloud::start(&run.dir, layout).await?;
    let writers = Writers::start(&cloud, WRITERS, run.seed).await?;
    let mut rng = StdRng::seed_from_u64(run.seed);
    let mut outages = Vec::new();
    for _ in 0..KILLS {
        writers.wait_for_writes(rng.random_range(WRITES_BETWEEN)).await?;
        let leader = cloud.leader().await?;
        cloud.kill_9(leader)?;
        outages.push(writers.time_to_next_write().await?);
        cloud.restart(leader).await?;
    }
    writers.stop_and_verify(&cloud).await?;
    check_failover_times(outages, &format!("{WRITERS} writers"), FAILOVER_TARGET)
}

/// Prints the failover times and checks the slowest against the budget. `target` is the goal for a release
/// build on a dedicated host.
pub(super) fn check_failover_times(
    mut outages: Vec<Duration>,
    writers: &str,
    target: Duration,
) -> Result<()> {
    outages.sort();
    print_note(&format_summary(&outages, writers, target));
    let slowest = outages.last().copied().unwrap_or_default();
    budget::time("the slowest failover", slowest, FAILOVER_TIME_MAX)?;
    Ok(())
}

/// With so few samples, p99 is the maximum.
fn format_summary(sorted: &[Duration], writers: &str, target: Duration) -> String {
    let percentile =
        |percent: usize| sorted.get((sorted.len() * percent / 100).min(sorted.len().saturating_sub(1)));
    let ms = |percent| percentile(percent).copied().unwrap_or_default().as_millis();
    format!(
        "{} leaders killed under {writers}; first new write acknowledged after: p50 {} ms, p99 {} ms (target: {} ms)",
        sorted.len(),
        ms(50),
        ms(99),
        target.as_millis()
    )
}
