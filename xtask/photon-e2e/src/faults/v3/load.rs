//! The etcd v3 workload: register, range and lease clients. Writes use the client library with all endpoints,
//! and reads target one node at a time.

mod leases;
mod ranges;
mod requests;

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use chainfire_client::{Client, Error};
use chainfire_proto::KeyRange;
use parking_lot::Mutex;
use photon_runtime::errors::chain;
use tokio::{sync::watch, task::JoinSet, time::timeout};

use super::{Program, V3, client, cluster_client, watch_stream::RawWatchFeed};
use crate::{
    faults::{
        check::{Revision, lease::Lease, watch::WatchHistory},
        cluster::{Cluster, SLOTS},
        history::{LEASE_PREFIX, Outcome, Recorder},
        load::{
            HISTORY_IDLE_TIMEOUT, NODE_TIMEOUT, PACE, STRONG_CLIENTS, Shared, TIMEOUT, WATCHERS, strong,
            watchers::{Feed as _, PAIR_PREFIX, Watcher},
        },
        subject,
    },
    wait::wait_for,
};

const LEASE_CLIENTS: u32 = 8;
/// The time allowed for all leases to expire once renewals stop on a healthy cluster.
const LEASE_EXPIRY_TIMEOUT: Duration = Duration::from_secs(20);

/// The running clients.
#[derive(Debug)]
pub(in crate::faults) struct Load {
    shared: Arc<Shared>,
    leases: Arc<Mutex<Vec<Lease>>>,
    clients: JoinSet<()>,
    watchers: JoinSet<WatchHistory>,
}

/// The data collected after the clients have stopped.
#[derive(Debug)]
pub(super) struct Observations {
    pub(super) watches: Vec<WatchHistory>,
    /// The whole history.
    pub(super) log: Vec<Revision>,
    /// The holders' records of their leases.
    pub(super) leases: Vec<Lease>,
    /// When the leases were last observed.
    pub(super) ended_ms: u64,
}

impl<P: Program> subject::Load<V3<P>> for Load {
    fn start(cluster: &Cluster<V3<P>>, seed: u64) -> Result<Self> {
        let nodes: Vec<Client> =
            (0..SLOTS).map(|slot| client(&[P::url(slot)], NODE_TIMEOUT)).collect::<Result<_>>()?;
        let nodes = Arc::new(nodes);
        let shared = Arc::new(Shared::new(cluster.members(), PACE));
        let leases = Arc::<Mutex<Vec<Lease>>>::default();
        let mut clients = JoinSet::new();
        let mut watchers = JoinSet::new();
        for number in 0..STRONG_CLIENTS {
            let requests = requests::RoutedRequests::new(cluster_client::<P>(TIMEOUT)?, Arc::clone(&nodes));
            clients.spawn(strong::run(Arc::clone(&shared), requests, number, seed));
        }
        clients.spawn(ranges::run(Arc::clone(&shared), Arc::clone(&nodes), seed));
        for number in 0..LEASE_CLIENTS {
            let router = cluster_client::<P>(TIMEOUT)?;
            clients.spawn(leases::run(Arc::clone(&shared), router, Arc::clone(&leases), number, seed));
        }
        for number in 0..WATCHERS {
            let watcher = Watcher::new(RawWatchFeed::new::<P>()?, number, PAIR_PREFIX);
            watchers.spawn(watcher.run(Arc::clone(&shared), seed));
        }
        Ok(Self { shared, leases, clients, watchers })
    }

    fn recorder(&self) -> &Recorder {
        &self.shared.recorder
    }

    fn set_members(&self, members: Vec<usize>) {
        self.shared.set_members(members);
    }

    async fn prepare_reads(
        &mut self,
        _cluster: &Cluster<V3<P>>,
        slot: usize,
        count: u32,
        read_timeout: Duration,
        start_signal: &watch::Receiver<bool>,
    ) -> Result<()> {
        for number in 0..count {
            let client = client(&[P::url(slot)], read_timeout)?;
            client.revision().await?;
            let shared = Arc::clone(&self.shared);
            let start_signal = start_signal.clone();
            self.clients.spawn(async move {
                let read = async |key: &str| requests::get(&client, key).await;
                strong::read_once(&shared, start_signal, number, read).await;
            });
        }
        Ok(())
    }
}

impl Load {
    /// Stops the clients, waits for the remaining leases to expire, and stops the watchers once they have
    /// caught up.
    pub(super) async fn stop<P: Program>(&mut self, cluster: &Cluster<V3<P>>) -> Result<Observations> {
        self.shared.stop(&mut self.clients).await?;
        let client = cluster_client::<P>(TIMEOUT)?;
        if let Err(error) = wait_for_lease_expiry(&client).await {
            // The lease checker reports which leases remain.
            tracing::warn!("{error:#}");
        }
        let ended_ms = self.shared.recorder.now_ms();
        let mut requests = requests::RoutedRequests::new(client, Arc::default());
        let last_revision = strong::last_write(&self.shared, &mut requests).await?;
        let log = read_history(cluster, last_revision).await?;
        let watches = self.shared.finish_watches(last_revision, &mut self.watchers).await?;
        let leases = std::mem::take(&mut *self.leases.lock());
        Ok(Observations { watches, log, leases, ended_ms })
    }
}

async fn wait_for_lease_expiry(client: &Client) -> Result<()> {
    wait_for("all leases to end", LEASE_EXPIRY_TIMEOUT, async || {
        let response = client.range(ranges::prefix_request(LEASE_PREFIX)).await.ok()?;
        response.kvs.is_empty().then_some(())
    })
    .await
}

/// Reads the complete history through a watch.
async fn read_history<P: Program>(cluster: &Cluster<V3<P>>, last_revision: u64) -> Result<Vec<Revision>> {
    let (leader, _) = cluster.leader().await?;
    let feed = RawWatchFeed::new::<P>()?;
    let from_start = WatchHistory { from: 1, ..WatchHistory::default() };
    let mut stream = feed.open(leader, &from_start).await.context("the history cannot be read back")?;
    let mut log: Vec<Revision> = Vec::new();
    while log.last().is_none_or(|entry| entry.revision < last_revision) {
        let next = timeout(HISTORY_IDLE_TIMEOUT, RawWatchFeed::next(&mut stream)).await;
        let revisions = next.context("timed out reading the history")?.context("the history ended")?;
        log.extend(revisions.into_iter().filter(|entry| !entry.events.is_empty()));
    }
    Ok(log)
}

/// Maps a write's error to an outcome.
fn error_outcome(error: &Error) -> Outcome {
    match error {
        Error::Indeterminate { .. } => Outcome::Unknown(chain(error).to_string()),
        _ => Outcome::Failed(chain(error).to_string()),
    }
}

fn prefix_range(prefix: &str) -> KeyRange {
    KeyRange::prefix(prefix.to_owned())
}
