//! A load balancer is at work while much happens to it, and no client notices: a thousand changes in a minute, a minute without the
//! database, and new processes in the place of all the old ones.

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
    say,
    takeover::{take_over, until_ended},
};
use crate::{
    budget,
    cloud::{Cloud, Layout},
    wrk::Load,
};

/// In the order in which the cloud has its processes.
const DATABASE: usize = 0;
const API: usize = 1;
const MACHINE: usize = 2;
const MADE_WITHIN: Duration = Duration::from_secs(60);
/// From the answer to a change on, for 99 of 100 changes.
const IN_FORCE_WITHIN: Duration = Duration::from_millis(250);
/// How long the database is away.
const OUTAGE: Duration = Duration::from_secs(60);
const API_RESTARTS: usize = 5;

/// Clients of all kinds, none of whom may notice anything.
struct Traffic {
    loads: [Load; 2],
    lasting: LongLivedClients,
}

impl Traffic {
    async fn start(folder: &Path, edits: &Edits, mut lasting: LongLivedClients) -> Result<Self> {
        lasting.begin(edits.http).await?;
        let load =
            |scheme: &str, port: u16| Load::start(folder, scheme, &format!("{scheme}://127.0.0.1:{port}/"));
        Ok(Self { loads: [load("http", edits.http)?, load("https", edits.https)?], lasting })
    }
}

/// Ends the clients that ask all the time; returns how many of their requests were answered.
async fn end(loads: [Load; 2]) -> Result<f64> {
    let mut requests = 0.0;
    for load in loads {
        requests += load.end().await.context("a client has noticed something")?.requests;
    }
    Ok(requests)
}

/// The database, a process that serves the API alone, and one that balances load.
async fn start(folder: &Path) -> Result<(Cloud, Edits, Traffic)> {
    let mut cloud = Cloud::prepare(folder, Layout { dns: false, balancers: 2, ..Layout::default() })?;
    cloud.without_machine(0)?;
    for process in [DATABASE, API, MACHINE] {
        cloud.start_node(process)?;
    }
    cloud.ready().await?;
    let lasting = LongLivedClients::new().await?;
    let edits = Edits::prepare(&cloud, folder, &lasting.member).await?;
    let traffic = Traffic::start(folder, &edits, lasting).await?;
    Ok((cloud, edits, traffic))
}

/// Changes of members, listeners, certificates and policies, 250 of each.
pub(in crate::scenarios) async fn no_client_notices_a_thousand_changes_in_a_minute(run: Run) -> Result<()> {
    let (_cloud, edits, traffic) = start(&run.folder).await?;
    let began = Instant::now();
    let mut in_force = edits.make_all().await?;
    let made = began.elapsed();
    traffic.lasting.end().await.context("something that lasts has broken off")?;
    let requests = end(traffic.loads).await?;

    in_force.sort_unstable();
    let (count, last) = (in_force.len(), in_force.last().copied().unwrap_or_default());
    let p99 = in_force.get(count * 99 / 100).copied().unwrap_or_default();
    say(&format!(
        "{count} changes in {:.1} s, in force after {} ms at p99 and {} ms at most; {requests} requests, none failed",
        made.as_secs_f64(),
        p99.as_millis(),
        last.as_millis()
    ));
    budget::time("making the changes", made, MADE_WITHIN)?;
    budget::time("applying a change at p99", p99, IN_FORCE_WITHIN)?;
    Ok(())
}

/// The database is away for a minute, the API is killed again and again, and the machine's process is replaced.
pub(in crate::scenarios) async fn no_client_notices_a_minute_without_the_database_and_new_processes(
    run: Run,
) -> Result<()> {
    let (mut cloud, edits, traffic) = start(&run.folder).await?;
    cloud.kill_9(DATABASE)?;
    // Whatever has a time-out has the time to reach it.
    sleep(OUTAGE).await;
    cloud.restart(DATABASE).await?;
    for _ in 0..API_RESTARTS {
        cloud.kill_9(API)?;
        cloud.restart(API).await?;
    }
    let mut replaced = take_over(&mut cloud, MACHINE).await?;
    traffic.lasting.end().await.context("something that lasts has broken off")?;
    until_ended(&mut replaced).await?;
    cloud.ready().await?;
    edits.make_one_of_each().await.context("after all that")?;
    let requests = end(traffic.loads).await?;
    say(&format!(
        "{requests} requests, none failed: {} s without the database, {API_RESTARTS} restarts of the API, a new binary",
        OUTAGE.as_secs()
    ));
    Ok(())
}
