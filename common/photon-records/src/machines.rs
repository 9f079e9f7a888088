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

/// How long a caller waits for the first look at the machines.
const KNOWN_WITHIN: Duration = Duration::from_secs(3);

/// The machines as they say themselves, without those that ChainFire has found dead. Clones share the copy.
#[derive(Clone)]
pub struct Machines<M> {
    records: Arc<Cache>,
    prefix: &'static str,
    /// Whether the machine that ChainFire calls so is dead.
    verdicts: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// What machines have told this process themselves, by their names.
    heard: Arc<watch::Sender<BTreeMap<String, M>>>,
}

/// How far the machines are with a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// Those that do not work by it yet.
    pub waiting_for: Vec<String>,
    /// All that count.
    pub machines: usize,
}

/// Waits for the first look at what machines write.
///
/// # Errors
/// [`StoreError::Unavailable`] when that takes too long.
pub async fn until_known(records: &Cache) -> Result<(), StoreError> {
    let mut changes = records.versions();
    if records.staleness().fresh_at.is_none() && timeout(KNOWN_WITHIN, changes.changed()).await.is_err() {
        return Err(StoreError::unavailable("the nodes are not known yet"));
    }
    Ok(())
}

impl<M: Machine> Machines<M> {
    /// Follows the records of machines, which are under `prefix` by their names. `verdicts` says whether ChainFire has found one dead, by its
    /// name there.
    pub fn follow(
        store: &LazyStore,
        prefix: &'static str,
        verdicts: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    ) -> Self {
        let records = Arc::new(Cache::start(Arc::new(store.clone()), prefix, CacheLimits::default()));
        Self { records, prefix, verdicts, heard: Arc::new(watch::Sender::new(BTreeMap::new())) }
    }

    /// All machines by their names. Right after the start, it waits until they are known.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] when that takes too long.
    pub async fn all(&self) -> Result<BTreeMap<String, M>, StoreError> {
        until_known(&self.records).await?;
        let records = self.records.snapshot();
        let found = records.under(self.prefix).filter_map(|found| read(self.prefix, found));
        let mut machines: BTreeMap<String, M> = found.collect();
        for (name, told) in &*self.heard.borrow() {
            if let Some(machine) = machines.get_mut(name)
                && machine.version() < told.version()
            {
                machine.clone_from(told);
            }
        }
        Ok(machines)
    }

    /// Takes what a machine has told this process itself. It counts until the machine's record is as new.
    pub fn hear(&self, name: String, told: M) {
        self.heard.send_modify(|heard| drop(heard.insert(name, told)));
    }

    /// The last change that a machine has told this process itself to work by.
    pub fn heard_of(&self, name: &str) -> Version {
        self.heard.borrow().get(name).map_or(Version::ABSENT, M::version)
    }

    /// The machines that count: all but those that ChainFire has found dead, whose records are what they said last.
    ///
    /// # Errors
    /// Those of [`Machines::all`].
    pub async fn living(&self) -> Result<BTreeMap<String, M>, StoreError> {
        let mut machines = self.all().await?;
        machines.retain(|_, machine| !(self.verdicts)(machine.node()));
        Ok(machines)
    }

    /// Waits until all machines that count work by a change, at most for `limit`.
    ///
    /// # Errors
    /// Those of [`Machines::all`].
    pub async fn wait_for(&self, version: Version, limit: Duration) -> Result<Progress, StoreError> {
        let is_behind = |machine: &M| machine.version() < version;
        let machines = self.until(limit, |machines| !machines.values().any(is_behind)).await?;
        let behind = machines.iter().filter(|(_, machine)| is_behind(machine));
        Ok(Progress { waiting_for: behind.map(|(name, _)| name.clone()).collect(), machines: machines.len() })
    }

    /// The machines that count, as soon as they have told enough, or as they are after `limit`.
    ///
    /// # Errors
    /// Those of [`Machines::all`].
    pub async fn until(
        &self,
        limit: Duration,
        is_enough: impl Fn(&BTreeMap<String, M>) -> bool,
    ) -> Result<BTreeMap<String, M>, StoreError> {
        let until = Instant::now() + limit;
        let (mut changes, mut heard) = (self.records.versions(), self.heard.subscribe());
        loop {
            let machines = self.living().await?;
            let news = async {
                tokio::select! {
                    _ = changes.changed() => {}
                    _ = heard.changed() => {}
                }
            };
            if is_enough(&machines) || timeout_at(until, news).await.is_err() {
                return Ok(machines);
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

/// What every version writes of a machine.
#[derive(Deserialize)]
struct Newer {
    record: Progressing,
}

#[derive(Deserialize)]
struct Progressing {
    #[serde(default)]
    node: String,
    version: Version,
}

/// Of a machine that is newer than this process, all that counts is how far it is: who waits for all machines waits for that one as well.
fn read<M: Machine>(prefix: &str, found: &Record) -> Option<(String, M)> {
    let name = found.key[prefix.len()..].to_owned();
    match found.decode() {
        Ok(record) => Some((name, record)),
        Err(error) => {
            tracing::warn!(error = %chain(&error), "a node runs a newer version than this process");
            let Progressing { node, version } = serde_json::from_slice::<Newer>(&found.value).ok()?.record;
            Some((name, M::newer(node, version)))
        }
    }
}

#[cfg(test)]
mod tests;
