//! Per-project limits on the number and size of a service's records.
//!
//! Usage is measured by scanning, and never stored, so restores and older nodes cannot falsify it. Between
//! scans, a process adds up its own writes. It scans again before it refuses a change, and after it has added
//! 1/32 of a limit, which is thus the most by which each further process can exceed that limit.
//!
//! Index entries are not counted: their number and size follow from the resources.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use futures::future::try_join_all;
use metadata_store::{LazyStore, Scan, StoreError};
use photon_runtime::feature_level::FeatureGate;

use crate::{CommitError, Countable, QuotaUsage, Transaction, declarations::dry_run, scan_all};

const SCANS_PER_LIMIT: u64 = 32;
/// Updates up to this growth pass at the limit, because stopping or deleting a resource can enlarge its
/// record.
const SMALL_UPDATE_BYTES: u64 = 4 << 10;

/// A dimension of the metadata budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MetadataKind {
    /// The number of records.
    Records,
    /// The total size of the records' keys and values.
    Bytes,
}

impl MetadataKind {
    const ALL: [Self; 2] = [Self::Records, Self::Bytes];

    /// The name in stored quotas and in APIs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Records => "metadata_records",
            Self::Bytes => "metadata_bytes",
        }
    }

    /// The inverse of [`Self::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    fn default_limit(self) -> u64 {
        match self {
            Self::Records => 250_000,
            Self::Bytes => 128 << 20,
        }
    }

    /// The limit of a project that has none stored. It never starts below existing usage.
    fn initial_limit(self, used: u64) -> u64 {
        if used > self.default_limit() { used + used / 4 } else { self.default_limit() }
    }
}

/// A project's usage and limit in one dimension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct MetadataQuota {
    /// The dimension.
    pub kind: MetadataKind,
    /// The measured usage.
    pub used: u64,
    /// The limit in effect.
    pub limit: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Size {
    records: u64,
    bytes: u64,
}

impl Size {
    fn get(self, kind: MetadataKind) -> u64 {
        match kind {
            MetadataKind::Records => self.records,
            MetadataKind::Bytes => self.bytes,
        }
    }

    fn add_records(&mut self, sizes: impl IntoIterator<Item = usize>) {
        for bytes in sizes {
            self.records += 1;
            self.bytes += bytes as u64;
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Estimate {
    measured: Option<Size>,
    /// Growth since the last scan, including changes that were not committed.
    added: Size,
}

/// The start time and result of a project's last scan. Locked while a scan runs.
type LastScan = Arc<tokio::sync::Mutex<Option<(Instant, Size)>>>;

/// Enforces the metadata budgets of one service. Clones share their estimates.
#[derive(Debug, Clone)]
pub struct MetadataBudget {
    prefix: &'static str,
    collections: &'static [&'static str],
    estimates: Arc<Mutex<HashMap<String, Estimate>>>,
    scans: Arc<Mutex<HashMap<String, LastScan>>>,
    gate: Option<FeatureGate>,
}

impl MetadataBudget {
    /// Counts the records under `{prefix}{collection}/{project}/` for each of the collections.
    pub fn new(prefix: &'static str, collections: &'static [&'static str]) -> Self {
        Self { prefix, collections, estimates: Arc::default(), scans: Arc::default(), gate: None }
    }

    /// Delays enforcement of the default limits until `gate` opens.
    #[must_use]
    pub fn with_gate(self, gate: FeatureGate) -> Self {
        Self { gate: Some(gate), ..self }
    }

    /// Whether a project's default budgets apply. Its first new record after the gate opens makes that
    /// permanent, because the gate of a restarted process stays closed while any node is down.
    pub fn is_active<C: Countable>(&self, usage: &QuotaUsage<C>) -> bool {
        self.gate.as_ref().is_none_or(FeatureGate::is_open) || usage.has_budgets()
    }

    /// Measures a project's records and bytes, in that order.
    pub async fn quotas<C: Countable>(
        &self,
        store: &LazyStore,
        project: &str,
        usage: &QuotaUsage<C>,
    ) -> Result<[MetadataQuota; 2], StoreError> {
        let size = Box::pin(self.measure(store, project)).await?;
        Ok(MetadataKind::ALL.map(|kind| {
            let used = size.get(kind);
            let limit = usage.metadata_limit(kind).unwrap_or_else(|| kind.initial_limit(used));
            MetadataQuota { kind, used, limit }
        }))
    }

    /// Checks a prepared transaction's writes against the budget. The caller then stores `usage` if it has
    /// changed.
    ///
    /// A change that adds nothing always passes, as does a trusted one that adds no record. Small updates
    /// pass up to twice the limit or twice the default, whichever is larger.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] if the project would exceed a limit.
    pub async fn admit<C: Countable>(
        &self,
        transaction: &Transaction<'_>,
        project: &str,
        usage: &mut QuotaUsage<C>,
        is_trusted: bool,
    ) -> Result<(), CommitError> {
        // The sizes that a dry run measures must not decide about real changes.
        let private =
            dry_run::local(|| Self { estimates: Arc::default(), scans: Arc::default(), ..self.clone() });
        let budget = private.as_ref().unwrap_or(self);
        if !self.is_active(usage) {
            return Ok(());
        }
        let growth = self.growth(transaction, project);
        if growth.records > 0 && self.gate.is_some() {
            usage.activate_budgets();
        }
        let estimate = budget.record_growth(project, growth);
        if growth.records == 0 && (growth.bytes == 0 || is_trusted) {
            return Ok(());
        }
        let is_small_update = growth.records == 0 && growth.bytes <= SMALL_UPDATE_BYTES;
        let ceiling = |kind: MetadataKind, limit: u64| match is_small_update {
            true => limit.max(kind.default_limit()).saturating_mul(2),
            false => limit,
        };
        let fits_estimate = MetadataKind::ALL.into_iter().all(|kind| {
            let limit = ceiling(kind, usage.metadata_limit(kind).unwrap_or_else(|| kind.default_limit()));
            let added = estimate.added.get(kind);
            let fits = match estimate.measured {
                Some(measured) => measured.get(kind) + added <= limit,
                None => is_small_update || limit == u64::MAX,
            };
            fits && added <= limit / SCANS_PER_LIMIT
        });
        if fits_estimate {
            return Ok(());
        }
        let quotas = budget.quotas(transaction.store(), project, usage).await?;
        let [records, bytes] = quotas.map(|quota| quota.used);
        let estimate = Estimate { measured: Some(Size { records, bytes }), added: growth };
        budget.estimates().insert(project.to_owned(), estimate);
        for quota in quotas {
            let added = growth.get(quota.kind);
            if added > 0 && quota.used + added > ceiling(quota.kind, quota.limit) {
                return Err(exceeded(quota, added).into());
            }
            // Store a raised initial limit, or it would keep rising with the usage.
            if quota.limit != quota.kind.default_limit() {
                usage.limit_metadata(quota.kind, quota.limit);
            }
        }
        Ok(())
    }

    fn growth(&self, transaction: &Transaction<'_>, project: &str) -> Size {
        let prefixes = self.prefixes(project);
        let mut before = Size::default();
        let mut after = Size::default();
        for write in transaction.write_sizes() {
            if prefixes.iter().any(|prefix| write.key.starts_with(prefix)) {
                before.add_records(write.bytes_before);
                after.add_records(write.bytes_after);
            }
        }
        Size {
            records: after.records.saturating_sub(before.records),
            bytes: after.bytes.saturating_sub(before.bytes),
        }
    }

    fn record_growth(&self, project: &str, growth: Size) -> Estimate {
        let mut estimates = self.estimates();
        let estimate = estimates.entry(project.to_owned()).or_default();
        estimate.added.records += growth.records;
        estimate.added.bytes += growth.bytes;
        *estimate
    }

    /// Concurrent callers share a scan, but only one that started after their call.
    async fn measure(&self, store: &LazyStore, project: &str) -> Result<Size, StoreError> {
        let requested_at = Instant::now();
        let mut last_scan = self.last_scan(project).lock_owned().await;
        if let Some((_, size)) = last_scan.filter(|(started_at, _)| *started_at > requested_at) {
            return Ok(size);
        }
        let started_at = Instant::now();
        let scans = self.prefixes(project).into_iter().map(|prefix| record_sizes(store, prefix));
        let sizes = try_join_all(scans).await?;
        let mut total = Size::default();
        total.add_records(sizes.into_iter().flatten());
        *last_scan = Some((started_at, total));
        Ok(total)
    }

    fn last_scan(&self, project: &str) -> LastScan {
        let mut scans = self.scans.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(scans.entry(project.to_owned()).or_default())
    }

    fn prefixes(&self, project: &str) -> Vec<String> {
        self.collections.iter().map(|collection| format!("{}{collection}/{project}/", self.prefix)).collect()
    }

    fn estimates(&self) -> MutexGuard<'_, HashMap<String, Estimate>> {
        self.estimates.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn record_sizes(store: &LazyStore, prefix: String) -> Result<Vec<usize>, StoreError> {
    scan_all(store, &Scan::under(prefix), |record| Ok(record.key.len() + record.value.len())).await
}

fn exceeded(MetadataQuota { kind, used, limit }: MetadataQuota, added: u64) -> StoreError {
    let unit = kind.name().replace('_', " ");
    let what = format!(
        "the project may have {limit} {unit} in this service, has {used}, and would get {added} more; \
         delete resources, or ask an operator for more"
    );
    StoreError::NoSpace { what }
}

#[cfg(test)]
mod tests;
