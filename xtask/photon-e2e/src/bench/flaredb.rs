//! Compares FlareDB with etcd and with an earlier build, using the same keys, values and numbers of clients and
//! nodes. All sync to disk before they respond.
//!
//! All use TLS for clients and mutual TLS between nodes, because FlareDB requires it. FlareDB also checks a
//! bearer token on every call; etcd does not. The clients run in this process, and share at most 16
//! connections. Every get reads an existing record.
//!
//! etcd has one kind of client, so the rows of one operation share its measurement.

mod builds;
mod generated;
mod limits;
mod native;
pub(super) mod size;
mod start;
mod sync_latency;
mod trial;

use anyhow::Result;

pub(crate) use self::builds::BuildOptions;
use self::{
    builds::Builds,
    trial::{ClientKind, Product, Trial},
};
use super::{Measurement, Options, Row, etcd::peer_name, workload::Operation};

/// The FlareDB namespace that holds the benchmark's records.
const NAMESPACE: &str = "bench";

/// A row's name and FlareDB's client in it.
type Case = (&'static str, ClientKind);

const PUT: &str = "put";

const OPERATIONS: [(Operation, &[Case]); 5] = [
    (
        Operation::Put,
        &[
            (PUT, ClientKind::Native),
            ("put with an id", ClientKind::NativeWithIds),
            ("put, generated clients", ClientKind::Generated),
        ],
    ),
    (
        Operation::Get,
        &[("get linearizable", ClientKind::Native), ("get, generated clients", ClientKind::Generated)],
    ),
    (
        Operation::Swap,
        &[
            ("compare and swap", ClientKind::Native),
            ("compare and swap, generated clients", ClientKind::Generated),
        ],
    ),
    (Operation::Mix, &[("mix 90 % get 10 % put", ClientKind::Native)]),
    (
        Operation::Batch,
        &[
            ("batch of 32 puts", ClientKind::Native),
            ("batch of 32 puts, generated clients", ClientKind::Generated),
        ],
    ),
];

/// Both databases compact their history after a minute, so the last two thirds of this row pay for that.
const LONG_PUT: Case = ("put for three minutes", ClientKind::Native);
const LONG_SECONDS: u64 = 180;
/// This row's peer is FlareDB without the watches.
const PUT_BESIDE_WATCHES: Case = ("put beside 1,000 unrelated watches", ClientKind::NativeBesideWatches);

struct Comparison<'a> {
    options: &'a Options,
    builds: &'a Builds,
    measures_etcd: bool,
    rows: Vec<Row>,
}

/// Measures the selected rows.
pub(super) async fn measure(options: &Options, builds: &Builds, measures_etcd: bool) -> Result<Vec<Row>> {
    if options.filter.is_empty() {
        limits::measure(&builds.current, options).await?;
    }
    let mut comparison = Comparison { options, builds, measures_etcd, rows: Vec::new() };
    if comparison.is_selected(start::NAME) {
        comparison.rows = start::measure(builds, measures_etcd, options.rounds).await?;
    }
    for (operation, cases) in OPERATIONS {
        for &clients in &options.clients {
            comparison.measure_cases(Trial::new(options, operation, clients), cases).await?;
        }
    }
    for &clients in &options.clients {
        comparison.measure_watches(Trial::new(options, Operation::Put, clients)).await?;
    }
    if let Some(&clients) = options.clients.iter().max() {
        let trial =
            Trial { rounds: 1, seconds: LONG_SECONDS, ..Trial::new(options, Operation::Put, clients) };
        comparison.measure_cases(trial, &[LONG_PUT]).await?;
    }
    Ok(comparison.rows)
}

impl Trial {
    fn new(options: &Options, operation: Operation, clients: u32) -> Self {
        let &Options { nodes, rounds, seconds, endpoints, .. } = options;
        Self { operation, clients, nodes, rounds, seconds, endpoints }
    }
}

impl Comparison<'_> {
    fn is_selected(&self, name: &str) -> bool {
        let filter = self.options.filter.as_str();
        let mut cases = OPERATIONS.iter().flat_map(|(_, cases)| *cases);
        let is_whole_name = cases.any(|(name, _)| *name == filter);
        if is_whole_name { name == filter } else { name.contains(filter) }
    }

    /// Adds a row for each selected case and each peer.
    async fn measure_cases(&mut self, trial: Trial, cases: &[Case]) -> Result<()> {
        let cases: Vec<Case> = cases.iter().copied().filter(|(name, _)| self.is_selected(name)).collect();
        let Some((first_name, _)) = cases.first() else { return Ok(()) };
        let mut etcd = None;
        if self.measures_etcd {
            etcd = Some((peer_name()?, trial.measure(first_name, Product::Etcd).await?));
        }
        for (name, kind) in cases {
            let ours = trial.measure(name, Product::FlareDb(&self.builds.current, kind)).await?;
            let mut peers: Vec<(String, Vec<Measurement>)> = etcd.iter().cloned().collect();
            if let Some(previous) = &self.builds.previous {
                let theirs = trial.measure(name, Product::FlareDb(previous, kind)).await?;
                peers.push((previous.name.to_owned(), theirs));
            }
            self.rows.extend(rows(name, trial.clients, &ours, &peers));
        }
        Ok(())
    }

    async fn measure_watches(&mut self, trial: Trial) -> Result<()> {
        let (name, kind) = PUT_BESIDE_WATCHES;
        if self.is_selected(name) {
            let build = &self.builds.current;
            let with_watches = trial.measure(name, Product::FlareDb(build, kind)).await?;
            let without_watches = trial.measure(PUT, Product::FlareDb(build, ClientKind::Native)).await?;
            self.rows.push(Row::from_rounds(
                name,
                "no watches",
                trial.clients,
                &with_watches,
                &without_watches,
            ));
        }
        Ok(())
    }
}

/// Returns a row for each peer, or one without the peer's figures if there is none.
fn rows(name: &str, clients: u32, ours: &[Measurement], peers: &[(String, Vec<Measurement>)]) -> Vec<Row> {
    if peers.is_empty() {
        return vec![Row::from_rounds(name, "none", clients, ours, &[])];
    }
    peers.iter().map(|(peer, theirs)| Row::from_rounds(name, peer, clients, ours, theirs)).collect()
}
