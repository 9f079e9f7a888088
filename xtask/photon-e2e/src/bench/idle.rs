//! The cost of a cloud at rest: the CPU time, wake-ups and memory of each node as `photon up` starts it.
//!
//! Memory is summed over a node's processes. They share one executable, whose pages RSS counts in each process,
//! and PSS once. With several nodes on this host, PSS also divides those pages among the nodes.

use std::{collections::BTreeSet, fs};

use anyhow::Result;
use clap::Args;
use serde::Deserialize;

use super::results::Figure;
use crate::scenarios::scripts::run_script;

/// The first nodes of a cloud are its voters.
const VOTERS: usize = 3;

/// Options of the idle benchmark.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The sizes at which the growing cloud is measured, at most 30.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 30], value_parser = clap::value_parser!(u8).range(1..=30))]
    nodes: Vec<u8>,
    /// Seconds to wait at each size before measuring.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(..=600))]
    settle_seconds: u64,
    /// Seconds to measure at each size.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

#[derive(Debug, Deserialize)]
struct CloudCost {
    nodes: Vec<NodeCost>,
}

#[derive(Debug, Deserialize)]
struct NodeCost {
    /// The share of one core.
    cpu_percent: f64,
    wake_ups_per_s: f64,
    pss_mib: f64,
    rss_mib: f64,
}

/// Measures each size, prints a table, and returns the main figures.
#[expect(clippy::print_stdout, reason = "the report is this command's result")]
pub(super) async fn measure(options: &Options) -> Result<Vec<Figure>> {
    let sizes: BTreeSet<_> = options.nodes.iter().collect();
    let sizes: Vec<_> = sizes.into_iter().map(u8::to_string).collect();
    let variables = vec![
        ("SIZES", sizes.join(" ")),
        ("SETTLE_SECONDS", options.settle_seconds.to_string()),
        ("MEASURED_SECONDS", options.seconds.to_string()),
    ];
    let dir = tempfile::tempdir()?;
    run_script(dir.path().to_owned(), "large_cloud/bench.sh", variables).await?;
    let costs = fs::read_to_string(dir.path().join("costs"))?;
    let clouds: Vec<CloudCost> = costs.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;

    println!("nodes  mean of    % of a core  wake-ups/s  PSS MiB  RSS MiB");
    for CloudCost { nodes } in &clouds {
        print_mean(nodes.len(), "all", nodes);
        if nodes.len() > VOTERS {
            print_mean(nodes.len(), "voters", &nodes[..VOTERS]);
            print_mean(nodes.len(), "workers", &nodes[VOTERS..]);
        }
    }
    Ok(clouds.iter().flat_map(|cloud| figures(&cloud.nodes)).collect())
}

fn figures(nodes: &[NodeCost]) -> Vec<Figure> {
    let cpu_percent = mean(nodes, |node| node.cpu_percent);
    match nodes {
        [node] => vec![
            Figure::new("CPU of one node", cpu_percent, "% of a core"),
            Figure::new("memory of one node, PSS", node.pss_mib, "MiB"),
            Figure::new("memory of one node, sum of RSS", node.rss_mib, "MiB"),
        ],
        _ => vec![Figure::new(
            format!("mean CPU of each of {} nodes", nodes.len()),
            cpu_percent,
            "% of a core",
        )],
    }
}

fn mean(nodes: &[NodeCost], figure: fn(&NodeCost) -> f64) -> f64 {
    nodes.iter().map(figure).sum::<f64>() / nodes.len() as f64
}

#[expect(clippy::print_stdout, reason = "the report is this command's result")]
fn print_mean(size: usize, label: &str, nodes: &[NodeCost]) {
    println!(
        "{size:>5}  {label:<9}  {:>11.2}  {:>10.0}  {:>7.0}  {:>7.0}",
        mean(nodes, |node| node.cpu_percent),
        mean(nodes, |node| node.wake_ups_per_s),
        mean(nodes, |node| node.pss_mib),
        mean(nodes, |node| node.rss_mib),
    );
}
