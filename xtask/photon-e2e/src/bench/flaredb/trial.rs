//! Measures one product under one load, on a cluster of its own.
//!
//! The cluster is new, filled and settled when the load starts, and no other cluster runs. So a trial pays for
//! all the background work that it causes while it lasts, and for no other.

use std::{path::Path, process::Command};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;

use super::{builds::Build, generated, native};
use crate::{
    bench::{
        EndpointSelection, Measurement,
        etcd::EtcdConnector,
        load::{self, Client, settle},
        results::{Figure, note_figure},
        workload::{Operation, Round, usage},
    },
    cloud::{Cloud, Layout},
    etcd::Etcd,
    process::Process,
};

/// How FlareDB is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientKind {
    /// Through `flaredb-client`.
    Native,
    /// Like `Native`, with an idempotency id on each commit.
    NativeWithIds,
    /// Like `Native`, beside many watches that no write concerns.
    NativeBesideWatches,
    /// Through generated stubs, exactly as etcd is called.
    Generated,
}

/// A server and its kind of client.
#[derive(Clone, Copy, Debug)]
pub(super) enum Product<'a> {
    Etcd,
    FlareDb(&'a Build, ClientKind),
}

/// A load and its duration.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trial {
    pub(super) operation: Operation,
    pub(super) clients: u32,
    pub(super) nodes: usize,
    pub(super) rounds: u32,
    pub(super) seconds: u64,
    /// `None` selects the faster routing.
    pub(super) endpoints: Option<EndpointSelection>,
}

impl Product<'_> {
    fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::FlareDb(build, _) => build.name,
        }
    }
}

impl Trial {
    /// Returns the rounds of the row `name`. Where the client leaves the routing open, they are those of the
    /// faster one, and the other's first round is noted.
    pub(super) async fn measure(self, name: &str, product: Product<'_>) -> Result<Vec<Measurement>> {
        tracing::info!(op = name, clients = self.clients, server = product.name(), "measuring");
        let has_choice = matches!(product, Product::Etcd | Product::FlareDb(_, ClientKind::Generated))
            && self.endpoints.is_none()
            && self.clients > 1
            && self.nodes > 1;
        let rounds = self.run(product, self.endpoints.unwrap_or(EndpointSelection::Leader)).await?;
        if !has_choice {
            return Ok(rounds);
        }
        let note_slower = |routing: &str, rate: f64| {
            let label = format!("{name} ({}), slower routing of {}: {routing}", self.clients, product.name());
            note_figure(Figure::new(label, rate, "/s"));
        };
        let spread_round = Self { rounds: 1, ..self }.run(product, EndpointSelection::All).await?;
        if spread_round[0].rate <= rounds[0].rate {
            note_slower("all nodes", spread_round[0].rate);
            return Ok(rounds);
        }
        note_slower("leader only", rounds[0].rate);
        if self.rounds == 1 {
            return Ok(spread_round);
        }
        self.run(product, EndpointSelection::All).await
    }

    async fn run(self, product: Product<'_>, endpoints: EndpointSelection) -> Result<Vec<Measurement>> {
        let dir = tempfile::tempdir()?;
        match product {
            Product::Etcd => self.run_etcd(dir.path(), endpoints).await,
            Product::FlareDb(build, kind) => self.run_flaredb(dir.path(), build, kind, endpoints).await,
        }
    }

    async fn run_etcd(self, dir: &Path, endpoints: EndpointSelection) -> Result<Vec<Measurement>> {
        // The cloud only provides the certificates.
        let cloud = Cloud::prepare(dir, Layout { nodes: self.nodes, dns: false, ..Layout::default() })?;
        let etcd = Etcd::start_compacting(dir, self.nodes, &cloud.certificates(self.nodes)).await?;
        let connector = EtcdConnector::for_cluster(&etcd, endpoints).await?;
        connector.fill().await?;
        let pids: Vec<u32> = etcd.processes().map(Process::pid).collect();
        self.run_settled(dir, &pids, connector.clients(self.round()).await?).await
    }

    async fn run_flaredb(
        self,
        dir: &Path,
        build: &Build,
        kind: ClientKind,
        endpoints: EndpointSelection,
    ) -> Result<Vec<Measurement>> {
        let cloud = build.start(dir, self.nodes, "").await?;
        native::fill(&cloud).await?;
        let pids = cloud.database_pids();
        if kind == ClientKind::Generated {
            let clients = generated::clients(&connector(&cloud, endpoints).await?, self.round()).await?;
            return self.run_settled(dir, &pids, clients).await;
        }
        let new_id = if kind == ClientKind::NativeWithIds { build.new_id } else { Bytes::new };
        let clients = native::clients(&cloud, self.round(), new_id).await?;
        if kind != ClientKind::NativeBesideWatches {
            return self.run_settled(dir, &pids, clients).await;
        }
        let mut watches = native::open_unrelated_watches(&cloud).await?;
        let rounds = self.run_settled(dir, &pids, clients).await?;
        if let Some(result) = watches.try_join_next() {
            result??;
            bail!("a watch ended during the measurement");
        }
        Ok(rounds)
    }

    /// Waits until the servers and their disk are idle, and runs the clients.
    pub(super) async fn run_settled<C: Client>(
        self,
        dir: &Path,
        pids: &[u32],
        clients: Vec<C>,
    ) -> Result<Vec<Measurement>> {
        let status = Command::new("sync").arg("--file-system").arg(dir).status()?;
        ensure!(status.success(), "sync failed: {status}");
        settle(pids).await?;
        let rounds = load::run_rounds(clients, self.rounds, self.seconds, || usage(dir, pids)).await?;
        let rates: Vec<f64> = rounds.iter().map(|round| round.rate.round()).collect();
        tracing::info!(?rates, "measured");
        Ok(rounds)
    }

    fn round(self) -> Round {
        Round { operation: self.operation, clients: self.clients, number: 0 }
    }
}

/// Connects to FlareDB's nodes by the same rules as to etcd's.
pub(super) async fn connector(cloud: &Cloud, endpoints: EndpointSelection) -> Result<EtcdConnector> {
    let urls = cloud.database_urls();
    let leader = urls[cloud.leader().await?].clone();
    Ok(EtcdConnector { urls, leader, credentials: cloud.operator()?, endpoints })
}
