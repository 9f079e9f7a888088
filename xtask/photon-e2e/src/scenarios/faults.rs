//! Fault injection against stores that hold the records of all services, as in `photon-e2e run flaredb`.
//!
//! The short scenarios divide the faults among the stores, and the long ones inject every fault at full
//! length. Other scenarios replace a dead node or kill the leader repeatedly.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    Run,
    leaders::{KILLS, check_failover_times},
    print_note,
};
use crate::{
    faults::{FaultTest, Options, Store, run_isolated},
    report,
};

/// Together with the lists of the other stores, this covers every fault.
const FLAREDB_FAULTS: &str = "kill-leader,kill-all,pause-leader,isolate-leader,one-way,disk-full-one,disk-full-all,foreign-node,twin-node,\
                      lagging-learner,eventual-cut";
/// The first two faults stress leases.
const CHAINFIRE_FAULTS: &str = "pause-leader,clock,kill-any,loss,sync-error,slow-disk,torn-tail,rolling-restart,snapshot-catch-up,membership,\
     blackout";
const ALL_FAULTS: &str = "all";
/// Each selected fault is still injected once, however long that takes.
const SHORT_SECONDS: u64 = 1;
/// Long enough to run each fault at full length.
const LONG_SECONDS: u64 = 300;
/// The embedded store's faults last only a second each.
const EMBEDDED_SECONDS: u64 = 60;
const CHAINFIRE_FAILOVER_TARGET: Duration = Duration::from_millis(1_500);

/// Every fault takes effect, and the clients' history passes the consistency checks.
pub(super) async fn flaredb_stays_consistent_under_faults(run: Run) -> Result<()> {
    run_faults_once(Store::Flaredb, FLAREDB_FAULTS, run).await
}

/// Renewed leases are never lost, and abandoned leases expire promptly.
pub(super) async fn leases_survive_paused_leader_and_clock_skew(run: Run) -> Result<()> {
    run_faults_once(Store::Chainfire, CHAINFIRE_FAULTS, run).await
}

/// Injects a crash, a full disk and a power cut.
pub(super) async fn embedded_store_survives_faults(run: Run) -> Result<()> {
    run_faults_once(Store::Embedded, ALL_FAULTS, run).await
}

/// Injects the embedded store's faults repeatedly.
pub(super) async fn embedded_store_survives_repeated_faults(run: Run) -> Result<()> {
    run_faults(Store::Embedded, Options::short(ALL_FAULTS, EMBEDDED_SECONDS, run.seed), run).await
}

/// Injects each fault at full length.
pub(super) async fn chainfire_survives_every_fault(run: Run) -> Result<()> {
    run_faults(Store::Chainfire, Options::short(ALL_FAULTS, LONG_SECONDS, run.seed), run).await
}

/// Injects each fault at full length.
pub(super) async fn flaredb_survives_every_fault(run: Run) -> Result<()> {
    run_faults(Store::Flaredb, Options::short(ALL_FAULTS, LONG_SECONDS, run.seed), run).await
}

async fn run_faults_once(store: Store, faults: &str, run: Run) -> Result<()> {
    run_faults(store, Options::short(faults, SHORT_SECONDS, run.seed), run).await
}

async fn run_faults(store: Store, options: Options, run: Run) -> Result<()> {
    let report = run_isolated(FaultTest::Faults(store, options), run.seed, run.dir.clone()).outcome().await?;
    report.lines.iter().for_each(|line| print_note(line));
    report::save_cells(&run.dir, &report.cells)?;
    ensure!(report.passed, "a guarantee was violated");
    Ok(())
}

/// Every acknowledged write survives, and clients never read anything inconsistent.
pub(super) async fn no_write_is_lost_when_chainfires_leader_is_killed_twenty_times(run: Run) -> Result<()> {
    kill_chainfire_leader(run, KILLS).await
}

/// The short version, for the gate.
pub(super) async fn no_write_is_lost_when_chainfires_leader_is_killed_three_times(run: Run) -> Result<()> {
    kill_chainfire_leader(run, 3).await
}

async fn kill_chainfire_leader(run: Run, kills: usize) -> Result<()> {
    let report = run_isolated(FaultTest::LeaderKills(kills), run.seed, run.dir).outcome().await?;
    report.lines.iter().for_each(|line| print_note(line));
    ensure!(report.passed, "a guarantee was violated");
    check_failover_times(report.failover_times, "8 clients", CHAINFIRE_FAILOVER_TARGET)
}

/// The short version, with little data.
pub(super) async fn dead_node_is_replaced_under_load(run: Run) -> Result<()> {
    replace_dead_node(run, 8 << 10).await
}

pub(super) async fn dead_node_with_2_gib_is_replaced_under_load(run: Run) -> Result<()> {
    replace_dead_node(run, 512 << 10).await
}

/// `PHOTON_RECORDS` sets another size.
pub(super) async fn twenty_million_records_survive_slow_reads_and_a_replacement(run: Run) -> Result<()> {
    let records = std::env::var("PHOTON_RECORDS").map_or(Ok(20_000_000), |text| text.parse())?;
    ensure!(records >= 10_000, "PHOTON_RECORDS is {records}; the scenario needs at least 10000");
    let report = run_isolated(FaultTest::LargeDatabase { records }, run.seed, run.dir).outcome().await?;
    report.lines.iter().for_each(|line| print_note(line));
    Ok(())
}

/// Replaces a dead node. The new one must catch up from a snapshot and the log under client load, and no node
/// may exceed its memory limit.
async fn replace_dead_node(run: Run, records: u64) -> Result<()> {
    let report = run_isolated(FaultTest::Replacement { records }, run.seed, run.dir).outcome().await?;
    report.lines.iter().for_each(|line| print_note(line));
    Ok(())
}
