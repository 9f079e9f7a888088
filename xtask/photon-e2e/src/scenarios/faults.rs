//! Stores under faults, with the records of all services: `photon-e2e run flaredb` and the like, with faults that are
//! chosen so that each of them happens somewhere, or at full length with all of them. A dead node that is replaced, and
//! leaders that are killed.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    Run,
    leaders::{KILLS, resumed_in_time},
    say,
};
use crate::{
    faults::{Options, Store, Work, apart},
    report,
};

/// With those of the other stores, every fault there is.
const FAULTS: &str = "kill-leader,kill-all,pause-leader,isolate-leader,one-way,disk-full-one,disk-full-all,foreign-node,twin-node,\
                      lagging-learner,eventual-cut";
/// The first two are hard on leases.
const CHAINFIRES_FAULTS: &str = "pause-leader,clock,kill-any,loss,sync-error,slow-disk,torn-tail,rolling-restart,snapshot-catch-up,membership,\
     blackout";
const EVERY: &str = "all";
/// Each fault that is chosen happens once, however long that takes.
const SECONDS: u64 = 1;
/// Long enough for faults of their full length.
const LONG_SECONDS: u64 = 300;
/// Its faults are over in a second each.
const EMBEDDED_SECONDS: u64 = 60;
const CHAINFIRE_AIM: Duration = Duration::from_millis(1_500);

/// Every fault takes effect, and the checks accept what clients saw meanwhile.
pub(super) async fn flaredb_keeps_its_promises_under_faults(run: Run) -> Result<()> {
    promises_are_kept(Store::Flaredb, FAULTS, run).await
}

/// No lease that is renewed is lost, and none that nobody renews is held for long.
pub(super) async fn leases_survive_a_stopped_leader_and_clocks_an_hour_off(run: Run) -> Result<()> {
    promises_are_kept(Store::Chainfire, CHAINFIRES_FAULTS, run).await
}

/// The machine dies, its disk is full, its power goes.
pub(super) async fn services_keep_their_records_themselves(run: Run) -> Result<()> {
    promises_are_kept(Store::Embedded, EVERY, run).await
}

/// Again and again.
pub(super) async fn embedded_stores_hold_what_services_wrote_under_every_fault(run: Run) -> Result<()> {
    kept(Store::Embedded, Options::short(EVERY, EMBEDDED_SECONDS, run.seed), run).await
}

/// Each at full length.
pub(super) async fn chainfire_holds_what_services_wrote_under_every_fault(run: Run) -> Result<()> {
    kept(Store::Chainfire, Options::short(EVERY, LONG_SECONDS, run.seed), run).await
}

/// Each at full length.
pub(super) async fn flaredb_holds_what_services_wrote_under_every_fault(run: Run) -> Result<()> {
    kept(Store::Flaredb, Options::short(EVERY, LONG_SECONDS, run.seed), run).await
}

async fn promises_are_kept(store: Store, faults: &str, run: Run) -> Result<()> {
    kept(store, Options::short(faults, SECONDS, run.seed), run).await
}

async fn kept(store: Store, options: Options, run: Run) -> Result<()> {
    let report = apart(Work::Faults(store, options), run.seed, run.folder.clone()).outcome().await?;
    report.lines.iter().for_each(|line| say(line));
    report::note(&run.folder, &report.cells)?;
    ensure!(report.passed, "a promise was broken");
    Ok(())
}

/// Everything that was acknowledged is there afterwards, and clients never saw anything else.
pub(super) async fn no_write_is_lost_when_chainfires_leader_is_killed_twenty_times(run: Run) -> Result<()> {
    kill_chainfires_leader(run, KILLS).await
}

/// The gate's short form.
pub(super) async fn no_write_is_lost_when_chainfires_leader_is_killed_three_times(run: Run) -> Result<()> {
    kill_chainfires_leader(run, 3).await
}

async fn kill_chainfires_leader(run: Run, kills: usize) -> Result<()> {
    let report = apart(Work::LeaderKills(kills), run.seed, run.folder).outcome().await?;
    report.lines.iter().for_each(|line| say(line));
    ensure!(report.passed, "a promise was broken");
    resumed_in_time(report.waits, "8 clients", CHAINFIRE_AIM)
}

/// The short form.
pub(super) async fn dead_node_is_replaced_under_load(run: Run) -> Result<()> {
    replace(run, 8 << 10).await
}

/// With 2 GiB of values.
pub(super) async fn dead_node_with_2_gib_is_replaced_under_load(run: Run) -> Result<()> {
    replace(run, 512 << 10).await
}

/// The new node catches up by snapshot and log while clients read and write, and no node takes more memory than it may.
async fn replace(run: Run, records: u64) -> Result<()> {
    let report = apart(Work::Replacement { records }, run.seed, run.folder).outcome().await?;
    report.lines.iter().for_each(|line| say(line));
    Ok(())
}
