//! Measures the CPU cost of packets and connections between guests on two nodes, with security groups
//! enforced.
//!
//! PrismNET is compared with a bridge filtered by netfilter, as in Neutron, and with routing between guests.
//! In every setup a direct link connects the two nodes.

mod paths;
mod traffic;

use std::{iter, path::PathBuf};

use anyhow::{Context as _, Result};

use self::{
    paths::{GuestPath, peer_paths, prismnet_paths},
    traffic::{measure_connections, measure_datagrams},
};
use crate::{
    bench::{Measurement, Options, Row},
    isolated::Isolated,
    scenarios::networks::testbed::Testbed,
};

const DATAGRAMS: &str = "udp packet of 64 bytes";
const CONNECTIONS: &str = "tcp connection, 1 rule";
const MANY_RULES: &str = "tcp connection, 100000 rules";

/// Runs one round on a path for the given number of seconds.
type Load = fn(&GuestPath, u64) -> Result<Measurement>;

/// Measures the selected operations on all paths.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    if ![DATAGRAMS, CONNECTIONS, MANY_RULES].iter().any(|name| name.contains(&options.filter)) {
        return Ok(Vec::new());
    }
    let dir = tempfile::tempdir()?;
    let work_dir = dir.path().to_owned();
    let filter = options.filter.clone();
    let rounds = options.rounds;
    let seconds = options.seconds;
    Isolated::start(move || compare(work_dir, filter, rounds, seconds)).outcome().await
}

async fn compare(dir: PathBuf, filter: String, rounds: u32, seconds: u64) -> Result<Vec<Row>> {
    let mut testbed = Testbed::start(&dir).await?;
    let [one_rule, many_rules] = prismnet_paths(&mut testbed).await?;
    let peers = peer_paths(&mut testbed.network)?;
    let all_paths: Vec<_> = iter::once(&one_rule).chain(&peers).collect();
    let operations: [(&str, Load, Vec<&GuestPath>); 3] = [
        (DATAGRAMS, measure_datagrams, all_paths.clone()),
        (CONNECTIONS, measure_connections, all_paths),
        (MANY_RULES, measure_connections, vec![&many_rules, &one_rule]),
    ];
    let mut rows = Vec::new();
    for (name, load, paths) in operations {
        if name.contains(&filter) {
            rows.extend(compare_paths(name, load, &paths, rounds, seconds)?);
        }
    }
    Ok(rows)
}

/// Measures one operation, alternating between the paths in each round. The first path is compared with each
/// of the others.
fn compare_paths(
    name: &str,
    load: Load,
    paths: &[&GuestPath],
    rounds: u32,
    seconds: u64,
) -> Result<Vec<Row>> {
    let mut samples = vec![Vec::new(); paths.len()];
    for round in 0..rounds {
        for (path, samples) in paths.iter().zip(&mut samples) {
            tracing::info!(op = name, round, lane = path.name, "measuring");
            samples.push(load(path, seconds).context(path.name)?);
        }
    }
    let (our_samples, peer_samples) = samples.split_first().context("no paths to compare")?;
    let peers = paths.iter().skip(1).zip(peer_samples);
    Ok(peers.map(|(path, samples)| Row::from_rounds(name, path.name, 1, our_samples, samples)).collect())
}
