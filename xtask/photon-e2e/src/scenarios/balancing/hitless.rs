//! Hitless operation: no request fails during a thousand changes in a minute, a one-minute database outage,
//! or the replacement of every process.

mod edits;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use tokio::time::sleep;

use self::edits::Edits;
use super::{
    Run,
    long_lived::LongLivedClients,
    print_note,
    takeover::{take_over, wait_for_clean_exit},
};
use crate::{
    budget,
    cloud::{Cloud, Layout},
    wrk::Load,
};

/// Process indexes in the cloud.
const DATABASE: usize = 0;
const API: usize = 1;
const NODE: usize = 2;
const TOTAL_BUDGET: Duration = Duration::from_secs(60);
/// The 99th percentile of the time from a change's API response until it takes effect.
const PROPAGATION_BUDGET: Duration = Duration::from_millis(250);
/// The duration of the database outage.
const OUTAGE: Duration = Duration::from_secs(60);
const API_RESTARTS: usize = 5;

/// HTTP and HTTPS load and long-lived connections, none of which may fail.
struct Traffic {
    loads: [Load; 2],
    long_lived: LongLivedClients,
}

impl Traffic {
    async fn start(dir: &Path, edits: &Edits, mut long_lived: LongLivedClients) -> Result<Self> {
        long_lived.connect(edits.http).await?;
        let load =
            |scheme: &str, port: u16| Load::start(dir, scheme, &format!("{scheme}://127.0.0.1:{port}/"));
        Ok(Self { loads: [load("http", edits.http)?, load("https", edits.https)?], long_lived })
    }
}

/// Stops the load generators and returns their total number of requests.
async fn stop_loads(loads: [Load; 2]) -> Result<f64> {
    let mut requests = 0.0;
    for load in loads {
        requests += load.finish().await.context("a request failed")?.requests;
    }
    Ok(requests)
}

/// Starts the database, an API-only process and a node, and puts them under load.
async fn start(dir: &Path) -> Result<(Cloud, Edits, Traffic)> {
    let mut cloud = Cloud::prepare(dir, Layout { dns: false, balancers: 2, ..Layout::default() })?;
    cloud.make_balancer_api_only(0)?;
    for process in [DATABASE, API, NODE] {
        cloud.start_node(process)?;
    }
    cloud.ready().await?;
    let long_lived = LongLivedClients::new().await?;
    let edits = Edits::prepare(&cloud, dir, &long_lived.member).await?;
    let traffic = Traffic::start(dir, &edits, long_lived).await?;
    Ok((cloud, edits, traffic))
}

/// Makes 250 changes each to members, listeners, certificates and policies.
pub(in crate::scenarios) async fn thousand_changes_in_a_minute_are_hitless(run: Run) -> Result<()> {
    let (_cloud, edits, traffic) = start(&run.dir).await?;
    let started = Instant::now();
    let mut latencies = edits.apply_all().await?;
    let elapsed = started.elapsed();
    traffic.long_lived.finish().await.context("a long-lived connection broke")?;
    let requests = stop_loads(traffic.loads).await?;

    latencies.sort_unstable();
    let count = latencies.len();
    let slowest = latencies.last().copied().unwrap_or_default();
    let p99 = latencies.get(count * 99 / 100).copied().unwrap_or_default();
    print_note(&format!(
        "{count} changes in {:.1} s, applied after {} ms at p99 and {} ms at most; {requests} requests, none failed",
        elapsed.as_secs_f64(),
        p99.as_millis(),
        slowest.as_millis()
    ));
    budget::time("making the changes", elapsed, TOTAL_BUDGET)?;
    budget::time("applying a change at p99", p99, PROPAGATION_BUDGET)?;
    Ok(())
}

/// Stops the database for a minute, kills the API process repeatedly, and replaces the node's process.
pub(in crate::scenarios) async fn database_outage_and_process_replacement_are_hitless(
    run: Run,
) -> Result<()> {
    let (mut cloud, edits, traffic) = start(&run.dir).await?;
    cloud.kill_9(DATABASE)?;
    // Long enough for every timeout to expire.
    sleep(OUTAGE).await;
    cloud.restart(DATABASE).await?;
    for _ in 0..API_RESTARTS {
        cloud.kill_9(API)?;
        cloud.restart(API).await?;
    }
    let mut old_process = take_over(&mut cloud, NODE).await?;
    traffic.long_lived.finish().await.context("a long-lived connection broke")?;
    wait_for_clean_exit(&mut old_process).await?;
    cloud.ready().await?;
    edits.apply_one_of_each().await.context("after the takeover")?;
    let requests = stop_loads(traffic.loads).await?;
    print_note(&format!(
        "{requests} requests, none failed: {} s without the database, {API_RESTARTS} restarts of the API, a new binary",
        OUTAGE.as_secs()
    ));
    Ok(())
}
