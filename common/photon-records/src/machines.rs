//! A watched cache of the status reports of all nodes.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use metadata_store::{Cache, CacheLimits, LazyStore, Record, StoreError, Version};
use photon_runtime::errors::chain;
use serde::Deserialize;
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use crate::Machine;

/// How long a caller waits for the cache's initial list.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(3);

/// The latest status that each node reported, combined with liveness from ChainFire. Clones share the cache.
#[derive(Clone)]
pub struct Machines<M> {
    records: Arc<Cache>,
    prefix: &'static str,
    /// Whether the node with this ChainFire name is dead.
    is_dead: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// Statuses that nodes sent directly to this process, by node name.
    direct_reports: Arc<watch::Sender<BTreeMap<String, M>>>,
}

/// The rollout progress of a change across the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The names of the nodes that have not applied the change yet.
    pub waiting_for: Vec<String>,
    /// The number of live nodes.
    pub machines: usize,
}

/// Waits until a cache of node records has loaded its initial list.
///
/// # Errors
/// [`StoreError::Unavailable`] on timeout.
pub async fn until_known(records: &Cache) -> Result<(), StoreError> {
    let mut changes = records.versions();
    if records.staleness().fresh_at.is_none()
        && timeout(INITIAL_SYNC_TIMEOUT, changes.changed()).await.is_err()
    {
        return Err(StoreError::unavailable("the nodes are not known yet"));
    }
    Ok(())
}

impl<M: Machine> Machines<M> {
    /// Watches the status records stored under `prefix` by node name. `is_dead` takes a node's ChainFire name
    /// and returns whether ChainFire has declared it dead.
    pub fn follow(
        store: &LazyStore,
        prefix: &'static str,
        is_dead: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    ) -> Self {
        let records = Arc::new(Cache::start(Arc::new(store.clone()), prefix, CacheLimits::default()));
        Self { records, prefix, is_dead, direct_reports: Arc::new(watch::Sender::new(BTreeMap::new())) }
    }

    /// Returns the statuses of all nodes by name, including dead nodes. At startup, waits for the cache to
    /// load.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] if loading times out.
    pub async fn all(&self) -> Result<BTreeMap<String, M>, StoreError> {
        until_known(&self.records).await?;
        let records = self.records.snapshot();
        let statuses = records.under(self.prefix).filter_map(|record| decode_status(self.prefix, record));
        let mut nodes: BTreeMap<String, M> = statuses.collect();
        for (name, report) in &*self.direct_reports.borrow() {
            if let Some(status) = nodes.get_mut(name)
                && status.version() < report.version()
            {
                status.clone_from(report);
            }
        }
        Ok(nodes)
    }

    /// Stores a status that a node sent directly to this process. It overrides the node's record until the
    /// record catches up.
    pub fn record_direct_report(&self, name: String, report: M) {
        self.direct_reports.send_modify(|direct_reports| drop(direct_reports.insert(name, report)));
    }

    /// Returns the revision in a node's last direct report, or [`Version::ABSENT`] if it has sent none.
    pub fn direct_report_version(&self, name: &str) -> Version {
        self.direct_reports.borrow().get(name).map_or(Version::ABSENT, M::version)
    }

    /// Like [`Machines::all`], but omits the nodes that ChainFire has declared dead, whose records are stale.
    pub async fn living(&self) -> Result<BTreeMap<String, M>, StoreError> {
        let mut nodes = self.all().await?;
        nodes.retain(|_, status| !(self.is_dead)(status.node()));
        Ok(nodes)
    }

    /// Returns the name of the first of [`Machines::living`], and decodes no record after it.
    pub async fn first_living(&self) -> Result<Option<String>, StoreError> {
        until_known(&self.records).await?;
        let records = self.records.snapshot();
        let mut statuses =
            records.under(self.prefix).filter_map(|record| decode_status::<M>(self.prefix, record));
        Ok(statuses.find(|(_, status)| !(self.is_dead)(status.node())).map(|(name, _)| name))
    }

    /// Waits until all live nodes have applied `version` or `time_limit` elapses, and returns the progress.
    ///
    /// # Errors
    /// See [`Machines::all`].
    pub async fn wait_for(&self, version: Version, time_limit: Duration) -> Result<Progress, StoreError> {
        let is_behind = |status: &M| status.version() < version;
        let nodes = self.until(time_limit, |nodes| !nodes.values().any(is_behind)).await?;
        let lagging = nodes.iter().filter(|(_, status)| is_behind(status));
        Ok(Progress { waiting_for: lagging.map(|(name, _)| name.clone()).collect(), machines: nodes.len() })
    }

    /// Waits until the live nodes' statuses satisfy `predicate` or `time_limit` elapses, and returns them in
    /// either case.
    ///
    /// # Errors
    /// See [`Machines::all`].
    pub async fn until(
        &self,
        time_limit: Duration,
        predicate: impl Fn(&BTreeMap<String, M>) -> bool,
    ) -> Result<BTreeMap<String, M>, StoreError> {
        let deadline = Instant::now() + time_limit;
        let mut changes = self.records.versions();
        let mut direct_reports = self.direct_reports.subscribe();
        loop {
            let nodes = self.living().await?;
            let next_change = async {
                tokio::select! {
                    _ = changes.changed() => {}
                    _ = direct_reports.changed() => {}
                }
            };
            if predicate(&nodes) || timeout_at(deadline, next_change).await.is_err() {
                return Ok(nodes);
            }
        }
    }
}

impl<M> fmt::Debug for Machines<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { records, prefix, .. } = self;
        f.debug_struct("Machines").field("records", records).field("prefix", prefix).finish_non_exhaustive()
    }
}

/// The part of a stored status record that is the same in every schema version.
#[derive(Deserialize)]
struct StatusEnvelope {
    record: CommonStatusFields,
}

#[derive(Deserialize)]
struct CommonStatusFields {
    #[serde(default)]
    node: String,
    version: Version,
}

/// Decodes a status record. From a newer schema, only the node and revision are read, so that callers still
/// wait for that node.
fn decode_status<M: Machine>(prefix: &str, entry: &Record) -> Option<(String, M)> {
    let name = entry.key[prefix.len()..].to_owned();
    match entry.decode() {
        Ok(record) => Some((name, record)),
        Err(error) => {
            tracing::warn!(error = %chain(&error), "a node runs a newer version than this process");
            let CommonStatusFields { node, version } =
                serde_json::from_slice::<StatusEnvelope>(&entry.value).ok()?.record;
            Some((name, M::newer(node, version)))
        }
    }
}

#[cfg(test)]
mod tests;
