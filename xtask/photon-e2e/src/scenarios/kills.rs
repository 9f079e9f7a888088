//! Sends SIGKILL to the leader, and then to all nodes, under write load.

use std::{ops::Range, time::Duration};

use anyhow::Result;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{Run, print_note, writers::Writers};
use crate::{
    budget,
    cloud::{Cloud, Layout},
    dns::{Query, QueryLoop},
};

const NODES: usize = 3;
const WRITERS: u64 = 8;
/// How many writes are acknowledged between two rounds.
const WRITES_BETWEEN: Range<u64> = 100..400;
const LEADER_ROUNDS: u32 = 5;
const ALL_ROUNDS: u32 = 3;
const WRITE_OUTAGE_MAX: Duration = Duration::from_secs(2);
const ZONE: &str = "kills.example.";

/// Every acknowledged write is applied exactly once, writes resume within 2 s, and DNS is never interrupted.
pub(super) async fn acknowledged_writes_survive_kills_of_the_leader_and_of_all_nodes(run: Run) -> Result<()> {
    let mut cloud = Cloud::start(&run.dir, Layout { nodes: NODES, ..Layout::default() }).await?;
    cloud.photon(&["dns", "zone", "create", ZONE])?;
    cloud.photon(&["dns", "record", "create", ZONE, "www", "A", "192.0.2.7"])?;
    let writers = Writers::start(&cloud, WRITERS, run.seed).await?;
    let dns_load = QueryLoop::start(cloud.dns_port(), Query::new(&format!("www.{ZONE}"), 1), |response| {
        response.ends_with(&[192, 0, 2, 7])
    });
    let mut rng = StdRng::seed_from_u64(run.seed);
    let slowest = kill_leaders(&mut cloud, &writers, &mut rng).await?;
    print_note(&format!("writes resumed after the leader died within {} ms", slowest.as_millis()));
    let slowest = kill_all_nodes(&mut cloud, &writers, &mut rng).await?;
    print_note(&format!(
        "writes resumed after all nodes were started again within {} ms",
        slowest.as_millis()
    ));
    let responses = dns_load.stop().await?;
    print_note(&format!("DNS answered {responses} queries without a failure"));
    writers.stop_and_verify(&cloud).await?;
    cloud.photon(&["dns", "record", "update", ZONE, "www", "A", "192.0.2.8"])?;
    Ok(())
}

/// Returns the longest time until writes resumed.
async fn kill_leaders(cloud: &mut Cloud, writers: &Writers, rng: &mut StdRng) -> Result<Duration> {
    let mut slowest = Duration::ZERO;
    for round in 0..LEADER_ROUNDS {
        writers.wait_for_writes(rng.random_range(WRITES_BETWEEN)).await?;
        let leader = cloud.leader().await?;
        cloud.kill_9(leader)?;
        slowest = slowest.max(measure_outage(writers, round).await?);
        cloud.restart(leader).await?;
    }
    Ok(slowest)
}

/// Returns the longest time from restarting the last node until writes resumed.
async fn kill_all_nodes(cloud: &mut Cloud, writers: &Writers, rng: &mut StdRng) -> Result<Duration> {
    let mut slowest = Duration::ZERO;
    for round in 0..ALL_ROUNDS {
        writers.wait_for_writes(rng.random_range(WRITES_BETWEEN)).await?;
        for node in 0..NODES {
            cloud.kill_9(node)?;
        }
        for node in 0..NODES {
            cloud.start_node(node)?;
        }
        slowest = slowest.max(measure_outage(writers, round).await?);
        cloud.ready().await?;
    }
    Ok(slowest)
}

/// Returns the time until writes resume, and checks it against the budget.
async fn measure_outage(writers: &Writers, round: u32) -> Result<Duration> {
    let outage = writers.time_to_next_write().await?;
    budget::time(&format!("resuming writes in round {round}"), outage, WRITE_OUTAGE_MAX)?;
    Ok(outage)
}
