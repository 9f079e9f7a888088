//! Compares the servers' CPU time to list many guests with their states.
//!
//! libvirt returns each guest's name, UUID, state and reason from its memory. PlasmaVMC returns whole instances,
//! and its figure includes the database.

use std::time::Duration;

use anyhow::{Context as _, Result};
use nix::{
    time::{clock_getcpuclockid, clock_gettime},
    unistd::Pid,
};
use tokio::time::sleep;

use super::{
    CHANGED_LIST, LIST, LISTED_GUESTS, Measurement, Row, Usage, api::Plasmavmc, libvirt::Libvirt, record,
    summarize_sequential,
};
use crate::bench::load::histogram;

/// The products take turns this many times in each round.
const TURNS: u32 = 5;
/// Back-to-back lists in each turn.
const LISTS: usize = 100;
/// Lists in each turn that follow a change.
const CHANGED_LISTS: usize = 10;
/// The work that a change causes in the background ends within this time, and is not counted.
const SETTLE_TIME: Duration = Duration::from_millis(50);

/// A VM manager that can list its guests.
pub(super) trait Lister {
    async fn add_paused_guest(&mut self, guest: usize) -> Result<()>;

    /// Gives a guest a description that it has not had before.
    async fn describe(&mut self, guest: usize) -> Result<()>;

    /// Lists all guests with their states, and returns how long that took.
    async fn list(&mut self) -> Result<Duration>;

    /// The IDs of the server processes.
    fn pids(&self) -> Vec<u32>;
}

pub(super) async fn compare(
    plasmavmc: &mut Plasmavmc,
    libvirt: &mut Libvirt,
    selected: &[&str],
    rounds: u32,
) -> Result<Vec<Row>> {
    tracing::info!(op = LIST, "preparing");
    for guest in 0..LISTED_GUESTS {
        plasmavmc.add_paused_guest(guest).await.context("plasmavmc")?;
        libvirt.add_paused_guest(guest).await.context("libvirt")?;
    }
    let mut rows = Vec::new();
    for name in [LIST, CHANGED_LIST].into_iter().filter(|name| selected.contains(name)) {
        tracing::info!(op = name, "measuring");
        let mut our_samples = Vec::new();
        let mut libvirt_samples = Vec::new();
        for _ in 0..rounds * TURNS {
            our_samples.push(measure_turn(plasmavmc, name).await.context("plasmavmc")?);
            libvirt_samples.push(measure_turn(libvirt, name).await.context("libvirt")?);
        }
        rows.push(Row::from_rounds(name, "libvirt", 1, &our_samples, &libvirt_samples));
    }
    Ok(rows)
}

async fn measure_turn(lister: &mut impl Lister, name: &str) -> Result<Measurement> {
    let has_changes = name == CHANGED_LIST;
    let series = if has_changes { CHANGED_LISTS } else { 1 };
    let lists_per_series = if has_changes { 1 } else { LISTS };
    let pids = lister.pids();
    let mut latencies = histogram()?;
    let mut usage = Usage::default();
    for guest in 0..series {
        if has_changes {
            lister.describe(guest).await?;
            sleep(SETTLE_TIME).await;
        }
        let before_s = cpu_s(&pids)?;
        for _ in 0..lists_per_series {
            record(&mut latencies, lister.list().await?);
        }
        // The clock of another process lags while one of its threads is running.
        sleep(Duration::from_millis(1)).await;
        usage.cpu_s += cpu_s(&pids)? - before_s;
    }
    Ok(Measurement { resident_mib: None, ..summarize_sequential(&latencies, usage) })
}

/// Returns the processes' total CPU time. The ticks in `/proc` are too coarse for a single list.
fn cpu_s(pids: &[u32]) -> Result<f64> {
    let mut total = Duration::ZERO;
    for pid in pids {
        let clock = clock_getcpuclockid(Pid::from_raw(i32::try_from(*pid)?))?;
        total += Duration::from(clock_gettime(clock)?);
    }
    Ok(total.as_secs_f64())
}
