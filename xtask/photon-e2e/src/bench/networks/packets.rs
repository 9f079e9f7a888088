//! What packets and connections cost from one guest to another one, on another machine, when groups say who is let in.
//!
//! PrismNET is beside a bridge whose groups are netfilter's, as Neutron has it, and beside machines that route between guests. All have a cable
//! between the two machines.

mod lanes;
mod traffic;

use std::{iter, path::PathBuf};

use anyhow::{Context as _, Result};

use self::{
    lanes::{Lane, ours, peers},
    traffic::{connections, datagrams},
};
use crate::{
    bench::{Options, Row, Side},
    isolated::Isolated,
    scenarios::networks::testbed::Testbed,
};

const DATAGRAMS: &str = "udp packet of 64 bytes";
const CONNECTIONS: &str = "tcp connection, 1 rule";
const MANY_RULES: &str = "tcp connection, 100000 rules";

/// One round on a lane, of so many seconds.
type Load = fn(&Lane, u64) -> Result<Side>;

/// Measures what is asked for, all in turn.
///
/// # Errors
/// When a side does not start, or a packet does not arrive.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    if ![DATAGRAMS, CONNECTIONS, MANY_RULES].iter().any(|name| name.contains(&options.filter)) {
        return Ok(Vec::new());
    }
    let folder = tempfile::tempdir()?;
    let (place, filter) = (folder.path().to_owned(), options.filter.clone());
    let times = (options.rounds, options.seconds);
    Isolated::start(move || compare(place, filter, times)).outcome().await
}

async fn compare(folder: PathBuf, filter: String, times: (u32, u64)) -> Result<Vec<Row>> {
    let mut site = Testbed::start(&folder).await?;
    let [one_rule, many_rules] = ours(&mut site).await?;
    let peers = peers(&mut site.network)?;
    let beside: Vec<_> = iter::once(&one_rule).chain(&peers).collect();
    let operations: [(&str, Load, Vec<&Lane>); 3] = [
        (DATAGRAMS, datagrams, beside.clone()),
        (CONNECTIONS, connections, beside),
        (MANY_RULES, connections, vec![&many_rules, &one_rule]),
    ];
    let mut rows = Vec::new();
    for (name, load, lanes) in operations {
        if name.contains(&filter) {
            rows.extend(in_turn(name, load, &lanes, times)?);
        }
    }
    Ok(rows)
}

/// Rows of one operation, in which all lanes have each round in turn. The first one is ours.
fn in_turn(name: &str, load: Load, lanes: &[&Lane], (rounds, seconds): (u32, u64)) -> Result<Vec<Row>> {
    let mut sides = vec![Vec::new(); lanes.len()];
    for round in 0..rounds {
        for (lane, sides) in lanes.iter().zip(&mut sides) {
            tracing::info!(op = name, round, lane = lane.name, "measuring");
            sides.push(load(lane, seconds).context(lane.name)?);
        }
    }
    let (ours, theirs) = sides.split_first().context("there is no lane")?;
    let peers = lanes.iter().skip(1).zip(theirs);
    Ok(peers.map(|(lane, side)| Row::of(name, lane.name, 1, ours, side)).collect())
}
