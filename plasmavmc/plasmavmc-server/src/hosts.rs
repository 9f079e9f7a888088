//! The machines that instances can be put at: a copy in memory that follows the store.
//!
//! It is a hint that keeps the choice of a machine quick, however many there are: the commit that puts an instance somewhere compares what is
//! reserved there. So it does not matter how old this is. Whoever finds out that it is, says so.

mod inventory;

use std::{
    collections::BTreeMap,
    fmt, mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use metadata_store::{
    Event, Follow, MetadataStore as _, Page, Record, Revision, StoreError, Update, Version,
};
use plasmavmc_placement::{PlacementRequest, Refusals, Resources};
use tokio::{sync::watch, task::JoinSet, time::timeout};

use self::inventory::Inventory;
pub(crate) use self::inventory::{Found, total};
use crate::metadata::{
    ServiceStore, keys,
    records::{HostRecord, ReservedRecord},
};

/// Where everything about machines is that counts for instances.
const PREFIXES: [&str; 3] = [keys::HOSTS, keys::CORDONS, keys::RESERVED];
/// How long a caller waits for the first look at the machines.
const KNOWN_WITHIN: Duration = Duration::from_secs(3);

/// A machine that instances can be put at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) record: HostRecord,
    /// What instances have there, and volumes.
    pub(crate) reserved: Resources,
    pub(crate) instances: usize,
    /// No new instance is put there.
    pub(crate) is_cordoned: bool,
    /// ChainFire has found it dead.
    pub(crate) is_dead: bool,
}

/// All machines. Clones share the copy, which follows the store for as long as anybody has it.
#[derive(Clone)]
pub(crate) struct Hosts(Arc<Followed>);

struct Followed {
    store: ServiceStore,
    known: Arc<Mutex<Inventory>>,
    /// How many of [`PREFIXES`] were listed.
    listed: watch::Receiver<usize>,
    /// Ends when it is dropped.
    _tasks: JoinSet<()>,
}

impl Hosts {
    /// Starts to follow the store. Needs a tokio runtime. `is_dead` says whether ChainFire has found a machine dead, by its name there.
    pub(crate) fn follow(store: &ServiceStore, is_dead: Arc<dyn Fn(&str) -> bool + Send + Sync>) -> Self {
        let known = Arc::new(Mutex::new(Inventory::new(is_dead)));
        let (count, listed) = watch::channel(0);
        let mut tasks = JoinSet::new();
        for prefix in PREFIXES {
            let follow = Follow::new(Arc::new(store.clone()), prefix);
            tasks.spawn(keep(follow, Arc::clone(&known), count.clone()));
        }
        Self(Arc::new(Followed { store: store.clone(), known, listed, _tasks: tasks }))
    }

    /// All machines by their names. Right after the start, it waits until they are known.
    pub(crate) async fn all(&self) -> Result<Arc<BTreeMap<String, Host>>, StoreError> {
        Ok(self.known().await?.all())
    }

    /// One of them, if this process knows it already.
    pub(crate) fn get(&self, machine: &str) -> Option<Host> {
        lock(&self.0.known).all().get(machine).cloned()
    }

    /// Where an instance would be put, as far as this process knows.
    pub(crate) async fn find(
        &self,
        wish: &PlacementRequest<'_>,
        salt: u64,
    ) -> Result<Result<Found, Refusals>, StoreError> {
        Ok(self.known().await?.find(wish, salt))
    }

    /// Takes over what is reserved at a machine, from somebody who has just read it.
    pub(crate) fn learn(&self, machine: &str, version: Version, record: ReservedRecord) {
        lock(&self.0.known).learn(machine, version, record);
    }

    /// Asks the store for everything.
    pub(crate) async fn refresh(&self) -> Result<(), StoreError> {
        for prefix in PREFIXES {
            let (mut listed, mut token) = (Vec::new(), None);
            loop {
                let Page { records, revision, next, .. } =
                    self.0.store.scan(prefix, 0, token.as_ref()).await?;
                listed.extend(records);
                token = next;
                if token.is_none() {
                    lock(&self.0.known).list(prefix, revision, &listed);
                    break;
                }
            }
        }
        Ok(())
    }

    /// What is known, once there was a first look.
    async fn known(&self) -> Result<MutexGuard<'_, Inventory>, StoreError> {
        let mut listed = self.0.listed.clone();
        let all = timeout(KNOWN_WITHIN, listed.wait_for(|count| *count >= PREFIXES.len())).await;
        match all {
            Ok(Ok(_all)) => Ok(lock(&self.0.known)),
            _ => Err(StoreError::unavailable("the nodes are not known yet")),
        }
    }
}

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosts").finish_non_exhaustive()
    }
}

fn lock(known: &Mutex<Inventory>) -> MutexGuard<'_, Inventory> {
    // Half of a change is as good as any other hint.
    known.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn keep(mut follow: Follow, known: Arc<Mutex<Inventory>>, count: watch::Sender<usize>) {
    let (mut listing, mut is_listed): (Vec<Record>, bool) = (Vec::new(), false);
    loop {
        match follow.next().await {
            Update::Page(Page { records, revision, next, .. }) => {
                listing.extend(records);
                if next.is_none() {
                    lock(&known).list(follow.prefix(), revision, &mem::take(&mut listing));
                    if !mem::replace(&mut is_listed, true) {
                        count.send_modify(|count| *count += 1);
                    }
                }
            }
            Update::Revision(Revision { version, events }) => {
                let mut known = lock(&known);
                for Event { key, value, .. } in events {
                    known.take(&key, version, value.as_deref());
                }
            }
            Update::Lost(_why) => listing.clear(),
        }
    }
}

#[cfg(test)]
mod tests;
