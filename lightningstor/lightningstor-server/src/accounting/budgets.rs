//! Per-project budgets for metadata, Object Lock retention and concurrent requests.
//!
//! Metadata is counted in the usage rows that commits write anyway. A process sums a project's rows, and adds
//! its own changes in memory. It sums them again only after using a fraction of the remaining budget, so a
//! project far from its limit causes no scans. Other processes' recent writes can therefore exceed a budget
//! slightly.

mod activation;
mod footprint;
mod limits;
mod read_events;

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::try_join_all;
use metadata_store::{MetadataStore as _, StoreError, Version};
use parking_lot::Mutex;
use photon_projects::SYSTEM_PROJECT;
use photon_records::declarations::dry_run;
use photon_runtime::{Budget, BudgetPermit, feature_level::FeatureGate};
use tokio::time::Instant;

pub(crate) use self::{
    footprint::{Footprint, charge_for},
    limits::{BudgetError, DEFAULT_RETENTION_DAYS, Defaults, Limits},
};
use crate::{
    accounting::quotas::{BucketUsage, Quota},
    clock,
    commits::CommitError,
    metadata::{ServiceStore, encode_replacement, keys, records::BucketRecord, webhooks::WebhookRecord},
    rules::locks::Lock,
};

const CACHE_TTL: Duration = Duration::from_secs(2);
/// Between measurements, a process assumes that this many processes write as much as it does.
const ASSUMED_WRITERS: i64 = 64;
const BUCKETS_PER_PAGE: usize = 64;

/// A request slot, keyed by the project and by whether the request is anonymous.
pub(crate) type RequestPermit = BudgetPermit<(String, bool)>;

/// The budgets of all projects.
#[derive(Debug)]
pub(crate) struct Budgets {
    store: ServiceStore,
    pub(crate) defaults: Defaults,
    /// Open once all nodes support budgets, sessions and the system project.
    pub(crate) gate: FeatureGate,
    pub(crate) read_events: read_events::ReadEvents,
    projects: Mutex<HashMap<String, Arc<Project>>>,
    requests: Budget<(String, bool)>,
    activation: Mutex<activation::Activation>,
}

#[derive(Debug, Default)]
struct Project {
    settings: Mutex<Option<(Instant, Limits, Quota)>>,
    measured: tokio::sync::Mutex<Option<(Instant, Footprint)>>,
    local: Mutex<LocalChanges>,
}

#[derive(Debug, Default)]
struct LocalChanges {
    /// Changes committed since the last measurement.
    committed: Footprint,
    in_flight: Footprint,
}

/// Holds a part of the metadata budget while a commit is in flight.
#[derive(Debug)]
pub(crate) struct Reservation {
    project: Arc<Project>,
    growth: Footprint,
}

impl Reservation {
    fn new(project: Arc<Project>, growth: Footprint) -> Self {
        project.local.lock().in_flight += growth.non_negative();
        Self { project, growth }
    }

    /// Releases the reservation after a failed commit. One that is merely dropped counts as used, since its
    /// commit may still succeed.
    pub(crate) fn cancel(self) {
        self.project.local.lock().committed += -self.growth;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut local = self.project.local.lock();
        local.in_flight += -self.growth.non_negative();
        local.committed += self.growth;
    }
}

impl Project {
    fn unmeasured(&self) -> Footprint {
        let local = self.local.lock();
        local.committed + local.in_flight
    }
}

impl Budgets {
    pub(crate) fn new(store: ServiceStore, defaults: Defaults, gate: FeatureGate) -> Self {
        Self {
            store,
            defaults,
            gate,
            read_events: read_events::ReadEvents::default(),
            projects: Mutex::default(),
            requests: Budget::default(),
            activation: Mutex::default(),
        }
    }

    /// Reserves metadata for a commit, if the budget allows it.
    pub(crate) async fn reserve(&self, id: &str, growth: Footprint) -> Result<Reservation, CommitError> {
        self.reserve_leaving(id, growth, Footprint::default()).await
    }

    /// Like [`Self::reserve`], but `spare` must remain unused.
    async fn reserve_leaving(
        &self,
        id: &str,
        growth: Footprint,
        spare: Footprint,
    ) -> Result<Reservation, CommitError> {
        if growth.non_negative().is_zero() || id == SYSTEM_PROJECT {
            return Ok(self.reserve_unchecked(id, growth));
        }
        let limits = self.limits(id).await?;
        let project = self.project(id);
        let mut measurement = project.measured.lock().await;
        let local = project.unmeasured() + growth;
        let assumed =
            Footprint { records: local.records * ASSUMED_WRITERS, bytes: local.bytes * ASSUMED_WRITERS };
        let is_safe = |used| limits.check_growth(used + spare + assumed.non_negative(), growth).is_ok();
        let used = match *measurement {
            Some((updated_at, used)) if is_safe(used) || updated_at.elapsed() < CACHE_TTL => used,
            _ => {
                let included = project.local.lock().committed;
                let used = Box::pin(self.measure(id)).await?;
                project.local.lock().committed += -included;
                *measurement = Some((Instant::now(), used));
                used
            }
        };
        limits.check_growth(used + spare + project.unmeasured(), growth)?;
        Ok(Reservation::new(Arc::clone(&project), growth))
    }

    /// Reserves metadata for a commit that must succeed even over budget.
    pub(crate) fn reserve_unchecked(&self, id: &str, growth: Footprint) -> Reservation {
        Reservation::new(self.project(id), growth)
    }

    /// Checks the retention of a new version, which is `requested` or else the bucket's default.
    pub(crate) async fn check_new_lock(
        &self,
        bucket: &BucketRecord,
        requested: Option<Lock>,
    ) -> Result<(), CommitError> {
        let now = clock::unix_ms();
        if let Some(lock) =
            bucket.lock.as_ref().and_then(|config| config.lock_for_new_version(requested, now))
        {
            self.limits(&bucket.project).await?.check_retention(bucket, &lock, now)?;
        }
        Ok(())
    }

    /// Takes a request slot. Anonymous requests have their own, so that visitors cannot lock a project out.
    pub(crate) async fn admit_request(
        &self,
        id: &str,
        is_anonymous: bool,
    ) -> Result<RequestPermit, CommitError> {
        let key = (id.to_owned(), is_anonymous);
        let permit = match self.limits(id).await?.requests {
            Some(limit) => self.requests.try_acquire(key, usize::try_from(limit).unwrap_or(usize::MAX)),
            None => self.requests.try_acquire_share(key, self.defaults.request_capacity as usize),
        };
        Ok(permit.ok_or(BudgetError::Requests)?)
    }

    /// The limits in force. One request refreshes them while the others use the cached ones.
    pub(crate) async fn limits(&self, id: &str) -> Result<Limits, StoreError> {
        let project = self.project(id);
        let cached = match &mut *project.settings.lock() {
            Some((updated_at, limits, quota)) if updated_at.elapsed() < CACHE_TTL => Some((*limits, *quota)),
            Some((updated_at, ..)) if updated_at.elapsed() < 2 * CACHE_TTL => {
                *updated_at = Instant::now();
                None
            }
            _ => None,
        };
        let (limits, quota) = match cached {
            Some(settings) => settings,
            None => Box::pin(self.load(id)).await?,
        };
        Ok(self.effective_limits(id, limits, quota))
    }

    /// Reads the limits from the store, and fills in the metadata defaults.
    pub(crate) async fn reload(&self, id: &str) -> Result<Limits, StoreError> {
        let (limits, quota) = self.load(id).await?;
        Ok(self.effective_limits(id, limits, quota))
    }

    async fn load(&self, id: &str) -> Result<(Limits, Quota), StoreError> {
        let (_, limits) = self.stored_limits(id).await?;
        let quota = self.store.get(&keys::project_quota(id), Version::ABSENT).await?;
        let quota: Quota = quota.map(|record| record.decode()).transpose()?.unwrap_or_default();
        let project = self.project(id);
        let previous = project.settings.lock().replace((Instant::now(), limits, quota));
        if previous.is_some_and(|(_, old_limits, old_quota)| old_limits != limits || old_quota != quota) {
            *project.measured.lock().await = None;
        }
        Ok((limits, quota))
    }

    async fn stored_limits(&self, id: &str) -> Result<(Version, Limits), StoreError> {
        match self.store.get(&keys::project_budget(id), Version::ABSENT).await? {
            Some(record) => Ok((record.version, record.decode()?)),
            None => Ok((Version::ABSENT, Limits::default())),
        }
    }

    /// Changes the limits that `update` sets, and returns all limits.
    pub(crate) async fn set(&self, id: &str, update: Limits) -> Result<Limits, StoreError> {
        let (version, old) = self.stored_limits(id).await?;
        let new = old.merge(update);
        if new != old {
            let key = keys::project_budget(id);
            let value = encode_replacement(&self.store, &key, &new).await?;
            self.store.compare_and_set(&key, version, value).await?;
        }
        self.reload(id).await
    }

    /// Sums the metadata of a project's buckets, their contents and its pending events.
    pub(crate) async fn measure(&self, id: &str) -> Result<Footprint, StoreError> {
        let mut used = Footprint::default();
        for record in self.store.scan(&keys::webhooks(id), 0, None).await?.records {
            let webhook: WebhookRecord = record.decode()?;
            used += BucketUsage::read(&self.store, webhook.id).await?.footprint();
        }
        let mut token = None;
        loop {
            let page = self.store.scan(keys::BUCKETS, BUCKETS_PER_PAGE, token.as_ref()).await?;
            let mut reads = Vec::new();
            for record in &page.records {
                let bucket: BucketRecord = record.decode()?;
                if bucket.project == id {
                    used += Footprint::from_charge(charge_for(record.value.len()));
                    reads.push(BucketUsage::read(&self.store, bucket.id));
                }
            }
            for bucket_usage in try_join_all(reads).await? {
                used += bucket_usage.footprint();
            }
            token = page.next;
            if token.is_none() {
                return Ok(used);
            }
        }
    }

    fn project(&self, id: &str) -> Arc<Project> {
        // The measurements and reservations of a dry run must not count for real changes.
        let private = dry_run::local(Arc::<Mutex<HashMap<String, Arc<Project>>>>::default);
        let mut projects = private.as_deref().unwrap_or(&self.projects).lock();
        match projects.get(id) {
            Some(project) => Arc::clone(project),
            None => Arc::clone(projects.entry(id.to_owned()).or_default()),
        }
    }
}
