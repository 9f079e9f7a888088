//! Packets go on whatever happens to the processes that arranged that, to the database, and to what they have made.

mod damage;

use std::{fs, mem, time::Duration};

use anyhow::{Context as _, Result};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::sleep;

use super::{
    Run, say,
    testbed::{DATABASE, PROJECT, Station, Testbed, Traffic},
};
use crate::{
    isolated::Isolated,
    scenarios::balancing::{takeovers, until_ended},
    wait::wait_for,
};

/// Between the machines with these numbers.
const BUSY: [usize; 2] = [0, 1];
/// A process is killed so long after its start at most, which is before it is ready, or after.
const KILLED_WITHIN_MS: u64 = 1_500;
/// From then on that the database is back.
const CHANGES_WITHIN: Duration = Duration::from_secs(10);
const TAKEN_OVER_AT_MOST: Duration = Duration::from_secs(20);

/// How much happens.
#[derive(Debug, Clone, Copy)]
struct Length {
    kills: usize,
    replacements: usize,
    /// How long the database is away.
    outage: Duration,
}

pub(in crate::scenarios) async fn packets_go_on_whatever_happens_to_the_process(run: Run) -> Result<()> {
    let length = Length { kills: 5, replacements: 2, outage: Duration::from_secs(2) };
    Isolated::start(move || go_on(run, length)).outcome().await
}

/// The same for longer.
pub(in crate::scenarios) async fn packets_go_on_through_fifty_kills_and_five_minutes_without_a_database(
    run: Run,
) -> Result<()> {
    let length = Length { kills: 50, replacements: 10, outage: Duration::from_secs(300) };
    Isolated::start(move || go_on(run, length)).outcome().await
}

async fn go_on(run: Run, length: Length) -> Result<()> {
    let mut site = Testbed::start(&run.folder).await?;
    site.create_network(PROJECT, 1, "")?;
    let sender = site.guest(PROJECT, BUSY[0], Station::new(1, 10), "")?;
    let receiver = site.guest(PROJECT, BUSY[1], Station::new(1, 11), "")?;
    let other = site.guest(PROJECT, 2, Station::new(1, 12), "")?;
    let mut traffic = Traffic::start(&sender, &receiver).await?;

    let mut random = StdRng::seed_from_u64(run.seed);
    for number in 0..length.kills {
        let machine = BUSY[number % BUSY.len()];
        sleep(Duration::from_millis(random.random_range(0..KILLED_WITHIN_MS))).await;
        site.processes[machine].kill_9()?;
        site.processes[machine] = site.launch(machine)?;
    }
    for machine in BUSY {
        site.until_ready(machine).await?;
    }
    traffic.goes_on().await.context("a process was killed")?;

    for number in 0..length.replacements {
        replace(&mut site, BUSY[number % BUSY.len()]).await?;
    }
    traffic.goes_on().await.context("a process was replaced")?;
    for machine in BUSY {
        replace_layout(&mut site, machine).await?;
    }
    traffic.goes_on().await.context("the tables got another layout")?;

    site.cloud.kill_9(DATABASE)?;
    sleep(length.outage).await;
    for guest in [&sender, &other] {
        guest.connect(receiver.at(false, Traffic::PORT)).await.context("there is no database")?;
    }
    traffic.goes_on().await.context("there is no database")?;
    site.cloud.restart(DATABASE).await?;
    let changes = async || site.photon("net update net-1 --description changed").ok();
    wait_for("networks to change again", CHANGES_WITHIN, changes).await?;
    let late = site.guest(PROJECT, BUSY[0], Station::new(1, 13), "").context("the database is back")?;
    late.connect(receiver.at(true, Traffic::PORT)).await.context("the database is back")?;

    let repaired = damage::is_repaired(&site, BUSY[0], &late, &other).await?;
    traffic.goes_on().await.context("something of another port was deleted")?;
    say(&format!("{}; {repaired}", traffic.end().await?));
    Ok(())
}

/// Has another process take over from the one of a machine.
async fn replace(site: &mut Testbed, machine: usize) -> Result<()> {
    let log = site.log(machine);
    let before = takeovers(&log);
    let new = site.launch(machine)?;
    let mut old = mem::replace(&mut site.processes[machine], new);
    let taken_over = async || (takeovers(&log) > before).then_some(());
    let done = wait_for("the new process to take over", TAKEN_OVER_AT_MOST, taken_over).await;
    done.with_context(|| old.last_words())?;
    until_ended(&mut old).await?;
    site.until_ready(machine).await
}

/// Has the next process find a program at work whose tables are in another format than its own. It must fill new ones before its program takes over.
async fn replace_layout(site: &mut Testbed, machine: usize) -> Result<()> {
    // A process that lives would miss its tables, and make them again.
    site.processes[machine].kill_9()?;
    let (own, other) = (damage::folder(machine).join("rows-1"), damage::folder(machine).join("rows-0"));
    fs::rename(&own, &other).with_context(|| format!("there are no tables in {}", own.display()))?;
    site.processes[machine] = site.launch(machine)?;
    let are_gone = async || (own.exists() && !other.exists()).then_some(());
    wait_for("the old tables to be gone", TAKEN_OVER_AT_MOST, are_gone).await?;
    site.until_ready(machine).await
}
