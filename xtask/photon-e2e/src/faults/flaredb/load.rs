//! The FlareDB workload. Writes use the client library with all endpoints. Reads target one node at a time,
//! so they also reach nodes that must not serve them.

mod eventual;
mod requests;

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use flaredb_client::{Error, RdbClient};
use futures::StreamExt as _;
use tokio::{sync::watch, task::JoinSet, time::timeout};

use super::{Flaredb, STRONG, watch_stream::RawWatchFeed};
use crate::faults::{
    check::{Event, Revision, watch::WatchHistory},
    cluster::{Cluster, SLOTS},
    history::Recorder,
    load::{
        HISTORY_IDLE_TIMEOUT, NODE_TIMEOUT, PACE, STRONG_CLIENTS, Shared, TIMEOUT, WATCHERS, strong,
        watchers::{PAIR_PREFIX, Watcher},
    },
    subject,
};

const EVENTUAL_CLIENTS: u32 = 4;

/// The running clients.
#[derive(Debug)]
pub(in crate::faults) struct Load {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
    watchers: JoinSet<WatchHistory>,
}

/// The data collected after the clients have stopped.
#[derive(Debug)]
pub(super) struct Observations {
    pub(super) watches: Vec<WatchHistory>,
    /// The whole history of the Strong namespace.
    pub(super) log: Vec<Revision>,
}

impl subject::Load<Flaredb> for Load {
    fn start(cluster: &Cluster<Flaredb>, seed: u64) -> Result<Self> {
        let all_slots: Vec<usize> = (0..SLOTS).collect();
        let nodes = || {
            all_slots.iter().map(|&slot| cluster.client(&[slot], NODE_TIMEOUT)).collect::<Result<Vec<_>>>()
        };
        let shared = Arc::new(Shared::new(cluster.members(), PACE));
        let mut clients = JoinSet::new();
        let mut watchers = JoinSet::new();
        let readers = Arc::new(nodes()?);
        for number in 0..STRONG_CLIENTS {
            let requests =
                requests::RoutedRequests::new(cluster.client(&all_slots, TIMEOUT)?, Arc::clone(&readers));
            clients.spawn(strong::run(Arc::clone(&shared), requests, number, seed));
        }
        for number in 0..EVENTUAL_CLIENTS {
            let router = cluster.client(&all_slots, TIMEOUT)?;
            clients.spawn(eventual::run(Arc::clone(&shared), router, nodes()?, number, seed));
        }
        for number in 0..WATCHERS {
            let watcher = Watcher::new(RawWatchFeed::new(cluster)?, number, PAIR_PREFIX);
            watchers.spawn(watcher.run(Arc::clone(&shared), seed));
        }
        Ok(Self { shared, clients, watchers })
    }

    fn recorder(&self) -> &Recorder {
        &self.shared.recorder
    }

    fn set_members(&self, members: Vec<usize>) {
        self.shared.set_members(members);
    }

    async fn prepare_reads(
        &mut self,
        cluster: &Cluster<Flaredb>,
        slot: usize,
        count: u32,
        read_timeout: Duration,
        start_signal: &watch::Receiver<bool>,
    ) -> Result<()> {
        for number in 0..count {
            let client = cluster.client(&[slot], read_timeout)?;
            client.maintenance().state_hash().await?;
            let shared = Arc::clone(&self.shared);
            let start_signal = start_signal.clone();
            self.clients.spawn(async move {
                let read = async |key: &str| requests::read_outcome(client.get(STRONG, key.to_owned()).await);
                strong::read_once(&shared, start_signal, number, read).await;
            });
        }
        Ok(())
    }
}

impl Load {
    /// Stops the clients, reads back the history, and stops the watchers once they have caught up.
    pub(super) async fn stop(&mut self, cluster: &Cluster<Flaredb>) -> Result<Observations> {
        self.shared.stop(&mut self.clients).await?;
        let client = cluster.admin()?;
        let last_revision =
            client.get(STRONG, "end").await.context("cannot read the last revision")?.revision;
        let log = read_history(&client, last_revision).await?;
        let watches = self.shared.finish_watches(last_revision, &mut self.watchers).await?;
        Ok(Observations { watches, log })
    }
}

/// Reads the Strong namespace's complete history through a watch.
async fn read_history(client: &RdbClient, last_revision: u64) -> Result<Vec<Revision>> {
    let mut log = Vec::new();
    let mut revisions = client.watch(STRONG, b"", 1).await.context("the history cannot be read back")?;
    let mut received_revision = 0;
    while received_revision < last_revision {
        let next =
            timeout(HISTORY_IDLE_TIMEOUT, revisions.next()).await.context("timed out reading the history")?;
        let response = next.context("the history ended")??;
        received_revision = response.revision;
        if !response.events.is_empty() {
            log.push(to_revision(response));
        }
    }
    Ok(log)
}

/// Converts a watch response to the form that the checkers use.
pub(super) fn to_revision(response: flaredb_client::WatchResponse) -> Revision {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let events = response.events.iter().map(|event| Event {
        key: text(&event.key),
        value: event.value.as_deref().map(text),
        previous: event.previous_version,
        meta: None,
    });
    Revision { revision: response.revision, events: events.collect() }
}

/// Returns whether the request's outcome is unknown, and the error's message.
fn classify_error(error: &Error) -> (bool, String) {
    let source = std::error::Error::source(error).map(|source| format!(": {source}")).unwrap_or_default();
    (matches!(error, Error::Indeterminate { .. }), format!("{error}{source}"))
}
