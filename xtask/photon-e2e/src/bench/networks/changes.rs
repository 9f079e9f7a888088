//! How soon a change is in force on three machines, beside OVN, with more and more ports around.
//!
//! Both sides say themselves when that is, and ours is checked with a packet. OVN has less to do: its ports have their interfaces before, and
//! the large group is a list of addresses. Its own command-line client would read the whole database each time, so it is not asked.

mod ovn;
mod prismnet;

use std::{
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::{Context as _, Result};

use self::{ovn::Ovn, prismnet::Prismnet};
use crate::{
    bench::{
        Options, Row, Side,
        load::{histogram, side},
        workload::usage,
    },
    isolated::Isolated,
    scenarios::networks::testbed::MACHINES,
};

/// Changes of a round that follow each other. The slowest of them stands for the 99th percentile.
const CHANGES: usize = 10;
const MEMBERS: usize = 10_000;
const RULES: u32 = 10_000;

/// What is measured: a change, and how many other ports there are.
const MEASURED: [(&str, Change, usize); 5] = [
    ("port works, no others", Change::Port, 0),
    ("port works, 500 others", Change::Port, 500),
    ("port works, 2000 others", Change::Port, 2_000),
    ("10000 rules work", Change::Rules, 2_000),
    ("group of 10000 has one more", Change::Member, 2_000),
];

/// What is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// There is one more port, which everybody in the network reaches.
    Port,
    /// Many rules come to a group that has ports on all machines.
    Rules,
    /// A group that all others let in has one more member.
    Member,
}

impl Change {
    /// How often it is made in a round.
    fn times(self) -> usize {
        if self == Self::Rules { 1 } else { CHANGES }
    }
}

/// A network on three machines, as whoever changes it has it.
trait Networks {
    /// Has so many ports that nothing happens to, all plugged in, as many on each machine.
    async fn fill(&mut self, ports: usize) -> Result<()>;

    /// Makes everything that a round of changes needs.
    async fn prepare(&mut self, change: Change) -> Result<()>;

    /// Makes one of the changes; returns when it is in force on all machines.
    async fn make(&mut self, change: Change, number: usize) -> Result<()>;

    /// Takes everything back, so that the next round begins as this one did.
    async fn undo(&mut self, change: Change) -> Result<()>;

    /// All processes.
    fn pids(&self) -> Vec<u32>;
}

/// Measures what is asked for, both sides in turn.
///
/// # Errors
/// When a side does not start, or a change is not in force in time.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let is_wanted = |(name, ..): &(&str, Change, usize)| name.contains(&options.filter);
    let wanted: Vec<_> = MEASURED.into_iter().filter(is_wanted).collect();
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let folder = tempfile::tempdir()?;
    let (place, rounds) = (folder.path().to_owned(), options.rounds);
    Isolated::start(move || compare(place, wanted, rounds)).outcome().await
}

async fn compare(
    folder: PathBuf,
    wanted: Vec<(&'static str, Change, usize)>,
    rounds: u32,
) -> Result<Vec<Row>> {
    let mut ours = Prismnet::start(&folder.join("prismnet")).await?;
    let places = ours.places(MACHINES)?;
    let mut theirs = Ovn::start(&folder.join("ovn"), &places).await?;
    let (mut rows, mut alone) = (Vec::new(), Vec::new());
    for (name, change, ports) in wanted {
        tracing::info!(op = name, "preparing");
        ours.fill(ports).await?;
        theirs.fill(ports).await?;
        let (mut here, mut there) = (Vec::new(), Vec::new());
        for round in 0..rounds {
            tracing::info!(op = name, round, "measuring");
            here.push(once(&mut ours, change, &folder).await.context("prismnet")?);
            there.push(once(&mut theirs, change, &folder).await.context("ovn")?);
        }
        rows.push(Row::of(name, "ovn", 1, &here, &there));
        if ports == 0 {
            alone = here;
        } else if change == Change::Port && !alone.is_empty() {
            // How much slower it is than without other ports.
            rows.push(Row::of(name, "alone", 1, &here, &alone));
        }
    }
    Ok(rows)
}

/// One round of changes, one after the other.
async fn once(networks: &mut impl Networks, change: Change, folder: &Path) -> Result<Side> {
    networks.prepare(change).await?;
    let (pids, mut latencies) = (networks.pids(), histogram()?);
    let (before, began) = (usage(folder, &pids)?, Instant::now());
    for number in 0..change.times() {
        let started = Instant::now();
        networks.make(change, number).await?;
        let micros = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
        latencies.saturating_record(micros.max(1));
    }
    let side = side(&latencies, began.elapsed().as_secs_f64(), before, usage(folder, &pids)?);
    networks.undo(change).await?;
    Ok(side)
}
