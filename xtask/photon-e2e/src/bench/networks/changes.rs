//! Compares how long PrismNET and OVN take to apply a change on three nodes, as the number of ports grows.
//!
//! Each system reports completion itself, and PrismNET's report is verified with a packet. OVN has less work
//! to do: its interfaces are created in advance, and its large group is a plain address set. OVN's CLI is not
//! used, because it reads the whole database on every call.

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
        Measurement, Options, Row,
        load::{histogram, summarize},
        results::note_program,
        workload::usage,
    },
    isolated::Isolated,
    scenarios::networks::testbed::NODE_COUNT,
};

/// Sequential changes per round. The slowest is reported as the 99th percentile.
const CHANGES: usize = 10;
const MEMBERS: usize = 10_000;
const RULES: u32 = 10_000;

/// Each case's name, change and number of background ports.
const CASES: [(&str, Change, usize); 5] = [
    ("port works, no others", Change::Port, 0),
    ("port works, 500 others", Change::Port, 500),
    ("port works, 2000 others", Change::Port, 2_000),
    ("10000 rules work", Change::Rules, 2_000),
    ("group of 10000 has one more", Change::Member, 2_000),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// Adds a port that the whole network can reach.
    Port,
    /// Adds many rules to a security group that has ports on all nodes.
    Rules,
    /// Adds a member to a security group that all other ports allow traffic from.
    Member,
}

impl Change {
    fn count_per_round(self) -> usize {
        if self == Self::Rules { 1 } else { CHANGES }
    }
}

/// The control plane of a three-node network under test.
trait ControlPlane {
    /// Adds idle, attached ports, spread evenly over the nodes, until there are `ports` of them.
    async fn fill(&mut self, ports: usize) -> Result<()>;

    /// Creates the resources that a round needs.
    async fn prepare(&mut self, change: Change) -> Result<()>;

    /// Applies one change and waits until it has taken effect on all nodes.
    async fn apply(&mut self, change: Change, number: usize) -> Result<()>;

    /// Reverts the round's changes, so that every round starts from the same state.
    async fn undo(&mut self, change: Change) -> Result<()>;

    /// The IDs of all server processes.
    fn pids(&self) -> Vec<u32>;
}

/// Measures the selected cases, alternating between PrismNET and OVN.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let is_selected = |(name, ..): &(&str, Change, usize)| name.contains(&options.filter);
    let cases: Vec<_> = CASES.into_iter().filter(is_selected).collect();
    if cases.is_empty() {
        return Ok(Vec::new());
    }
    note_program("OVN", "ovn-northd", "--version")?;
    let dir = tempfile::tempdir()?;
    let path = dir.path().to_owned();
    let rounds = options.rounds;
    Isolated::start(move || compare(path, cases, rounds)).outcome().await
}

async fn compare(dir: PathBuf, cases: Vec<(&'static str, Change, usize)>, rounds: u32) -> Result<Vec<Row>> {
    let mut prismnet = Prismnet::start(&dir.join("prismnet")).await?;
    let namespaces = prismnet.create_namespaces(NODE_COUNT)?;
    let mut ovn = Ovn::start(&dir.join("ovn"), &namespaces).await?;
    let mut rows = Vec::new();
    let mut baseline = Vec::new();
    for (name, change, ports) in cases {
        tracing::info!(op = name, "preparing");
        prismnet.fill(ports).await?;
        ovn.fill(ports).await?;
        let mut our_samples = Vec::new();
        let mut peer_samples = Vec::new();
        for round in 0..rounds {
            tracing::info!(op = name, round, "measuring");
            our_samples.push(run_round(&mut prismnet, change, &dir).await.context("prismnet")?);
            peer_samples.push(run_round(&mut ovn, change, &dir).await.context("ovn")?);
        }
        rows.push(Row::from_rounds(name, "ovn", 1, &our_samples, &peer_samples));
        if ports == 0 {
            baseline = our_samples;
        } else if change == Change::Port && !baseline.is_empty() {
            // Report the slowdown relative to a network without background ports.
            rows.push(Row::from_rounds(name, "alone", 1, &our_samples, &baseline));
        }
    }
    Ok(rows.into_iter().map(Row::into_duration).collect())
}

async fn run_round(control_plane: &mut impl ControlPlane, change: Change, dir: &Path) -> Result<Measurement> {
    control_plane.prepare(change).await?;
    let pids = control_plane.pids();
    let mut latencies = histogram()?;
    let before = usage(dir, &pids)?;
    let round_start = Instant::now();
    for number in 0..change.count_per_round() {
        let started = Instant::now();
        control_plane.apply(change, number).await?;
        let micros = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
        latencies.saturating_record(micros.max(1));
    }
    let elapsed_s = round_start.elapsed().as_secs_f64();
    let after = usage(dir, &pids)?;
    let sample = summarize(&latencies, elapsed_s, before, after);
    control_plane.undo(change).await?;
    Ok(sample)
}
