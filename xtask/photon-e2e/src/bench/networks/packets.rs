//! Measures the CPU cost of packets and connections between guests on two nodes, with security groups
//! enforced.
//!
//! PrismNET is compared with a bridge filtered by netfilter, as in Neutron, and with routing between guests.
//! In every setup a direct link connects the two nodes. The paths take turns in slices of a fraction of a
//! second, so that a change in the host's speed affects them alike.

mod paths;
mod traffic;

use std::{fs, iter, path::PathBuf};

use anyhow::{Context as _, Result};

use self::{
    paths::{GuestPath, PrismnetPaths, peer_paths},
    traffic::{
        CONNECTIONS_PER_SLICE, UNUSED_PORT_SLICES, measure_connections, measure_datagrams,
        measure_unused_ports,
    },
};
use crate::{
    bench::{
        Measurement, Options, Row,
        results::{Figure, note_figure, note_version},
    },
    isolated::Isolated,
    process::{Process, own_cpu_s},
    scenarios::networks::testbed::Testbed,
};

const DATAGRAMS: &str = "udp packet of 64 bytes";
/// A client that connects this fast reuses its ports while their closed connections are still tracked.
const CONNECTIONS: &str = "tcp connection, 1 rule";
const UNUSED_PORTS: &str = "tcp connection, unused ports";
const MANY_RULES: &str = "tcp connection, 100000 rules";
/// Slices of each path for each second of `--seconds`.
const SLICES_PER_S: u64 = 10;

/// Runs the slice with this number on a path.
type Load = fn(&GuestPath, u64) -> Result<Measurement>;

/// Measures the selected operations on all paths.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let mut selected = vec![DATAGRAMS, UNUSED_PORTS, CONNECTIONS, MANY_RULES];
    selected.retain(|name| name.contains(&options.filter));
    if selected.is_empty() {
        return Ok(Vec::new());
    }
    let release = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    note_version("Linux", release.trim().split('-').next().unwrap_or_default());
    let dir = tempfile::tempdir()?;
    let work_dir = dir.path().to_owned();
    let slices = u64::from(options.rounds) * options.seconds * SLICES_PER_S;
    Isolated::start(move || compare(work_dir, selected, slices)).outcome().await
}

async fn compare(dir: PathBuf, selected: Vec<&'static str>, slices: u64) -> Result<Vec<Row>> {
    let mut testbed = Testbed::start(&dir).await?;
    let prismnet = PrismnetPaths::set_up(&mut testbed).await?;
    let one_rule = prismnet.with_one_rule(&mut testbed).await?;
    let peers = peer_paths(&mut testbed.network)?;
    let paths: Vec<_> = iter::once(&one_rule).chain(&peers).collect();
    let mut rows = Vec::new();
    if selected.contains(&DATAGRAMS) {
        rows.extend(compare_paths(DATAGRAMS, |path, _| measure_datagrams(path), &paths, slices)?);
    }
    if selected.contains(&UNUSED_PORTS) {
        rows.extend(compare_paths(
            UNUSED_PORTS,
            measure_unused_ports,
            &paths,
            slices.min(UNUSED_PORT_SLICES),
        )?);
    }
    if selected.contains(&CONNECTIONS) {
        let servers_cpu_s = || own_cpu_s(testbed.processes.iter().map(Process::pid));
        let before_s = servers_cpu_s();
        rows.extend(compare_paths(CONNECTIONS, |path, _| measure_connections(path), &paths, slices)?);
        let connections = f64::from(u32::try_from(slices)?) * f64::from(CONNECTIONS_PER_SLICE);
        let log_us = (servers_cpu_s() - before_s) * 1e6 / connections;
        let name = "writing a connection's flow logs on both nodes, which the rows omit and the peers lack";
        note_figure(Figure::new(name, log_us, "µs of CPU"));
    }
    if selected.contains(&MANY_RULES) {
        let many_rules = prismnet.with_many_rules(&mut testbed).await?;
        let paths = [&many_rules, &one_rule];
        rows.extend(compare_paths(MANY_RULES, |path, _| measure_connections(path), &paths, slices)?);
    }
    Ok(rows)
}

/// Measures one operation, and compares the first path's median slice with that of each other path.
fn compare_paths(name: &str, load: Load, paths: &[&GuestPath], slices: u64) -> Result<Vec<Row>> {
    tracing::info!(op = name, slices, "measuring");
    let mut samples = vec![Vec::new(); paths.len()];
    for slice in 0..slices {
        for (path, samples) in paths.iter().zip(&mut samples) {
            samples.push(load(path, slice).context(path.name)?);
        }
    }
    let (our_samples, peer_samples) = samples.split_first().context("no paths to compare")?;
    let peers = paths.iter().skip(1).zip(peer_samples);
    Ok(peers.map(|(path, samples)| Row::from_rounds(name, path.name, 1, our_samples, samples)).collect())
}
