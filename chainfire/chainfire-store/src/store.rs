//! The [`Store`] type: applies log entries and gives access to leases, alarms, members and auth state.

mod mend;
mod prefetch;

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use chainfire_proto::etcdserverpb::{AlarmMember, AlarmType};
use flaredb_engine::{
    Applied, Engine, EngineError, Entry, NamespaceInfo, PrefixSubscription, Region, RegionId,
};
use prost::Message as _;

use crate::{
    Auth, LEASE_KEYS_MAX, StoreError,
    apply::{ApplyBatch, MEMBERS_MAX, ROLES_MAX, USERS_MAX},
    internal::{LeaseRow, MemberAttributes, Settings},
    number::signed,
    pages::PageCounts,
    refusal::{COMPACTED, CORRUPT, FUTURE_REVISION},
    rows,
};

/// The engine namespace that holds all keys and auxiliary rows.
pub(crate) const KEYS: &str = "keys";
/// The revision of an empty store.
pub(crate) const FIRST_REVISION: u64 = 1;
const LEASE_KEYS_PAGE_SIZE: usize = 10_000;

/// ChainFire's replicated state. Clones share it.
#[derive(Debug, Clone)]
pub struct Store(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    region: Region,
    cache: Mutex<Cache>,
    pages: PageCounts,
    /// The number of keys that one command may delete or read.
    key_limit: usize,
}

/// Cached auth state and settings.
#[derive(Debug, Default)]
struct Cache {
    /// The last loaded users and roles. Checked against the settings before use.
    auth: Arc<Auth>,
    /// The settings after the last applied batch, or `None` if they must be read from storage.
    settings: Option<Arc<Settings>>,
    /// The region's snapshot install count when the cache was filled. An install invalidates the cache.
    installs: u64,
}

/// A lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The lease ID.
    pub id: i64,
    /// The granted TTL.
    pub ttl_s: i64,
    /// The log index of the grant, which distinguishes reuses of the same ID.
    pub epoch: u64,
    /// Number of attached keys.
    pub keys: u64,
    /// The remaining time at the last checkpoint, or 0 for the full TTL.
    pub left_ms: u64,
}

impl Store {
    /// Opens the store in a region. A new region yields an empty store.
    ///
    /// # Errors
    /// If the region's rows are corrupt.
    pub fn open(engine: &Engine, region: RegionId) -> Result<Self, EngineError> {
        Self::open_with_key_limit(engine, region, LEASE_KEYS_MAX)
    }

    /// Lets tests reach the limits of a command with few keys. Replicas with different limits would diverge.
    #[doc(hidden)]
    pub fn open_with_key_limit(
        engine: &Engine,
        region: RegionId,
        key_limit: usize,
    ) -> Result<Self, EngineError> {
        Ok(Self(Arc::new(Inner {
            region: engine.region(region)?,
            cache: Mutex::default(),
            pages: PageCounts::default(),
            key_limit,
        })))
    }

    /// The underlying region, for the applied position, flushes, snapshots and hashes.
    pub fn region(&self) -> &Region {
        &self.0.region
    }

    pub(crate) fn key_limit(&self) -> usize {
        self.0.key_limit
    }

    /// The count cache for paginated ranges.
    pub(crate) fn pages(&self) -> &PageCounts {
        &self.0.pages
    }

    /// Applies entries that hold encoded [`Command`](crate::internal::Command)s and advances the position to
    /// `applied`, in one atomic write. Returns an encoded [`Outcome`](crate::internal::Outcome) per entry,
    /// which is empty if the entry has no command or was already applied.
    ///
    /// # Errors
    /// If storage fails or a command cannot be decoded. The replica can then no longer be trusted.
    pub fn apply(&self, entries: &[Entry<'_>], applied: Applied) -> Result<Vec<Bytes>, EngineError> {
        let installs = self.region().installs();
        let mut batch = ApplyBatch::new(self.cached(installs).0, self.key_limit());
        let outcomes = self.region().apply_with(entries, applied, |transaction, index, command| {
            batch.apply(transaction, index, command)
        })?;
        let (auth, settings) = batch.finish();
        self.update_cache(auth, settings, installs);
        let encoded =
            outcomes.into_iter().map(|outcome| outcome.map(|outcome| outcome.encode_to_vec().into()));
        Ok(encoded.map(Option::unwrap_or_default).collect())
    }

    /// Whether the region is empty or holds only ChainFire's namespace.
    pub fn owns_region(&self) -> bool {
        self.region().namespaces().iter().all(|info| info.name == KEYS)
    }

    /// Calls `listener` after each apply that changed something, and after a snapshot install. It must not
    /// block.
    pub fn set_listener(&self, listener: Box<dyn Fn() + Send + Sync>) {
        self.region().set_listener(Box::new(move |_| listener()));
    }

    /// Subscribes to the keys under `prefix`, as [`Region::subscribe`] does. Returns `None` until the first
    /// command has been applied.
    pub fn subscribe(
        &self,
        prefix: &[u8],
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Option<PrefixSubscription> {
        Some(self.region().subscribe(self.namespace()?.id, prefix, wake))
    }

    /// The revision of the last change, or 1 for an empty store.
    pub fn revision(&self) -> i64 {
        signed(self.namespace().map_or(FIRST_REVISION, |info| info.revision))
    }

    /// The compaction revision, or 0 if nothing has been compacted.
    pub fn compacted(&self) -> Result<i64, StoreError> {
        Ok(self.settings()?.compacted)
    }

    /// Whether garbage collection is needed: compacted history still occupies space, or a revoked lease still
    /// has keys. The leader then proposes [`Free`](crate::internal::Free).
    pub fn has_to_free(&self) -> Result<bool, StoreError> {
        let Some(info) = self.namespace() else { return Ok(false) };
        Ok(signed(info.oldest_stored_revision()) < self.compacted()?
            || !self.rows(rows::leftovers(), 1)?.is_empty())
    }

    /// Whether a revoked lease still has keys waiting to be deleted.
    pub fn has_leftovers(&self, lease: i64) -> Result<bool, StoreError> {
        let Some(info) = self.namespace() else { return Ok(false) };
        Ok(self.region().aux(info.id, &rows::leftover(lease))?.is_some())
    }

    /// Looks up a lease by ID.
    pub fn lease(&self, id: i64) -> Result<Option<Lease>, StoreError> {
        let Some(info) = self.namespace() else { return Ok(None) };
        let row = self.region().aux(info.id, &rows::lease(id))?;
        Ok(row.map(|row| lease(id, row)).transpose()?)
    }

    /// Returns up to `limit` leases in ID order, starting after `after` if given.
    pub fn leases(&self, after: Option<i64>, limit: usize) -> Result<Vec<Lease>, StoreError> {
        let entries = self.rows(rows::leases(after), limit)?.into_iter();
        Ok(entries.map(|(key, row)| lease(rows::lease_id(&key)?, row)).collect::<Result<_, EngineError>>()?)
    }

    /// Returns up to `limit` live leases granted after the epoch `after`, in grant order.
    pub fn granted(&self, after: u64, limit: usize) -> Result<Vec<Lease>, StoreError> {
        let mut leases = Vec::new();
        for (_, lease) in self.rows(rows::grants(after), limit)? {
            // Skip a lease that was revoked during the scan.
            leases.extend(self.lease(rows::lease_id(&lease)?)?);
        }
        Ok(leases)
    }

    /// The keys attached to a lease, in order.
    pub fn lease_keys(&self, id: i64) -> Result<Vec<Bytes>, StoreError> {
        let (mut start, end) = rows::lease_keys(id);
        let mut keys = Vec::new();
        loop {
            let page = self.rows((start, end.clone()), LEASE_KEYS_PAGE_SIZE)?;
            keys.extend(page.iter().map(|(row, _)| rows::key_of_lease(row)));
            match page.last().filter(|_| page.len() == LEASE_KEYS_PAGE_SIZE) {
                Some((last, _)) => start = [&last[..], &[0]].concat(),
                None => return Ok(keys),
            }
        }
    }

    /// The latest term begun in the log. Only its leader may expire leases.
    pub fn term(&self) -> Result<u64, StoreError> {
        Ok(self.settings()?.term)
    }

    /// The active alarms.
    pub fn alarms(&self) -> Result<Vec<AlarmMember>, StoreError> {
        Ok(self.settings()?.alarms.clone())
    }

    /// The members' published attributes, in ID order.
    pub fn members(&self) -> Result<Vec<MemberAttributes>, StoreError> {
        let entries = self.rows(rows::members(), MEMBERS_MAX)?.into_iter();
        Ok(entries.map(|(_, row)| rows::decode(Some(row))).collect::<Result<_, EngineError>>()?)
    }

    /// The current users, roles and permissions.
    pub fn auth(&self) -> Result<Arc<Auth>, StoreError> {
        loop {
            let installs = self.region().installs();
            let cached_auth = self.cached(installs).0;
            let settings = self.settings()?;
            if cached_auth.is_current(&settings) {
                return Ok(cached_auth);
            }
            let users = self.rows(rows::users(), USERS_MAX)?;
            let roles = self.rows(rows::roles(), ROLES_MAX)?;
            // Retry if the state changed between the reads, because the rows could be inconsistent.
            if self.settings()? == settings && self.region().installs() == installs {
                let auth = Arc::new(Auth::from_rows(&settings, users, roles)?);
                self.update_cache(Arc::clone(&auth), None, installs);
                return Ok(auth);
            }
        }
    }

    /// The cached auth state and settings, or defaults if a snapshot has been installed since.
    fn cached(&self, installs: u64) -> (Arc<Auth>, Option<Arc<Settings>>) {
        let cache = self.0.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.installs == installs {
            (Arc::clone(&cache.auth), cache.settings.clone())
        } else {
            Default::default()
        }
    }

    /// Updates the cache. Only the apply path passes `settings`, because a reader's copy may already be
    /// stale.
    fn update_cache(&self, auth: Arc<Auth>, settings: Option<Settings>, installs: u64) {
        let mut cache = self.0.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.installs != installs {
            *cache = Cache { installs, ..Cache::default() };
        }
        cache.auth = auth;
        if let Some(settings) = settings
            && cache.settings.as_deref() != Some(&settings)
        {
            cache.settings = Some(Arc::new(settings));
        }
    }

    /// `None` until the first command.
    pub(crate) fn namespace(&self) -> Option<NamespaceInfo> {
        self.region().namespace(KEYS)
    }

    pub(crate) fn settings(&self) -> Result<Arc<Settings>, StoreError> {
        if let (_, Some(settings)) = self.cached(self.region().installs()) {
            return Ok(settings);
        }
        let Some(info) = self.namespace() else { return Ok(Arc::default()) };
        Ok(Arc::new(rows::decode(self.region().aux(info.id, rows::SETTINGS)?)?))
    }

    /// Rejects a compacted or future revision (0 means the current one). Returns the compaction revision.
    pub(crate) fn check_readable(&self, revision: i64) -> Result<i64, StoreError> {
        let settings = self.settings()?;
        if is_corrupt(&settings) {
            return Err(CORRUPT.into());
        }
        if revision > 0 && (revision < settings.compacted || settings.is_in_gap(revision)) {
            return Err(COMPACTED.into());
        }
        if revision > self.revision() { Err(FUTURE_REVISION.into()) } else { Ok(settings.compacted) }
    }

    fn rows(&self, range: (Vec<u8>, Vec<u8>), limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let Some(info) = self.namespace() else { return Ok(Vec::new()) };
        Ok(self.region().aux_rows(info.id, &range.0, &range.1, limit)?)
    }
}

fn lease(id: i64, row: Bytes) -> Result<Lease, EngineError> {
    let LeaseRow { ttl_s, epoch, keys, left_ms } = rows::decode(Some(row))?;
    Ok(Lease { id, ttl_s, epoch, keys, left_ms })
}

/// Whether a `CORRUPT` alarm is active, which blocks reads and writes until an operator clears it.
pub(crate) fn is_corrupt(settings: &Settings) -> bool {
    settings.alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt)
}
