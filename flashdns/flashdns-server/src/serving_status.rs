//! The data plane's current status, for zone conditions, readiness, metrics and changes that wait to be
//! served.
//!
//! The informer updates it only after publishing a catalog, so every reported version is already visible to
//! queries.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use metadata_store::Version;
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use tokio::{sync::watch, time::timeout};

use crate::editor::ZoneName;

/// A shared handle to the data plane's status.
#[derive(Debug, Clone)]
pub(crate) struct ServingStatus(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    applied: watch::Sender<Version>,
    zones: Mutex<HashMap<String, ZoneStatus>>,
    contact: Mutex<Contact>,
    saved: AtomicU64,
}

/// The serving status of one zone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ZoneStatus {
    /// The served serial.
    pub(crate) serial: u32,
    /// The version of the served zone record.
    pub(crate) version: Version,
    /// The reason why the zone, or part of it, cannot be served.
    pub(crate) problem: Option<String>,
    /// Name servers inside the zone that have no address there.
    pub(crate) lame: Vec<String>,
    /// Whether the zone is not served yet because its first signing is unfinished.
    pub(crate) awaits_first_signing: bool,
    /// When the served signatures expire, in Unix seconds.
    pub(crate) signatures_expire_s: Option<u64>,
}

#[derive(Debug)]
struct Contact {
    /// When the served zones last matched the store, or when their checkpoint was written. `None` if nothing
    /// is served yet.
    synced_at: Option<Instant>,
    /// Whether this process has ever reached the store.
    reached: bool,
    /// The error that interrupted the watch on the store.
    error: Option<String>,
}

/// How fresh the served zones are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Freshness {
    /// Time since the zones last matched the store, or `None` if they never did.
    pub(crate) age: Option<Duration>,
    /// Whether this process has ever reached the store. Until then it serves at most a checkpoint.
    pub(crate) reached: bool,
    /// The error that prevents updates.
    pub(crate) error: Option<String>,
}

impl ServingStatus {
    pub(crate) fn new() -> ServingStatus {
        let contact = Contact { synced_at: None, reached: false, error: None };
        ServingStatus(Arc::new(Inner {
            applied: watch::Sender::new(Version(0)),
            zones: Mutex::default(),
            contact: Mutex::new(contact),
            saved: AtomicU64::new(0),
        }))
    }

    /// Waits up to `limit` until the zone is served at `version` or deleted. Returns false on timeout.
    pub(crate) async fn wait_for(&self, zone: &ZoneName, version: Version, limit: Duration) -> bool {
        let mut applied = self.0.applied.subscribe();
        let key = zone.key();
        let wait = applied.wait_for(|applied| {
            applied.0 >= version.0 && self.zone(&key).is_none_or(|zone| zone.version.0 >= version.0)
        });
        matches!(timeout(limit, wait).await, Ok(Ok(_)))
    }

    /// The status of one zone by its key.
    pub(crate) fn zone(&self, key: &str) -> Option<ZoneStatus> {
        self.0.zones.lock().get(key).cloned()
    }

    /// Updates the status of zones. `None` removes a zone.
    pub(crate) fn update_zones(&self, updates: impl IntoIterator<Item = (String, Option<ZoneStatus>)>) {
        let mut zones = self.0.zones.lock();
        for (key, status) in updates {
            match status {
                Some(status) => zones.insert(key, status),
                None => zones.remove(&key),
            };
        }
        drop(zones);
        // A signed zone is served some time after its revision was applied.
        self.0.applied.send_modify(|_| ());
    }

    /// Whether a zone is missing because it has not been signed yet.
    pub(crate) fn awaits_first_signing(&self) -> bool {
        self.0.zones.lock().values().any(|zone| zone.awaits_first_signing)
    }

    /// Records contact with the store, and that all revisions up to `version` are applied.
    pub(crate) fn record_applied(&self, version: Version) {
        self.record_contact();
        self.0.applied.send_if_modified(|applied| {
            let is_newer = version.0 > applied.0;
            *applied = Version(version.0.max(applied.0));
            is_newer
        });
    }

    /// Records a full listing at `version`, which may be lower than the previous revision.
    pub(crate) fn record_loaded(&self, version: Version) {
        self.record_contact();
        self.0.applied.send_replace(version);
    }

    /// Records that a checkpoint at `version` was saved.
    pub(crate) fn record_saved(&self, version: Version) {
        self.0.saved.store(version.0, Ordering::Relaxed);
    }

    /// The revision of the last checkpoint, or 0 if there is none.
    pub(crate) fn saved(&self) -> Version {
        Version(self.0.saved.load(Ordering::Relaxed))
    }

    /// Waits until another revision is served.
    pub(crate) async fn changed(&self) {
        let mut applied = self.0.applied.subscribe();
        // The sender lives as long as `self`.
        drop(applied.changed().await);
    }

    fn record_contact(&self) {
        *self.0.contact.lock() = Contact { synced_at: Some(Instant::now()), reached: true, error: None };
    }

    /// Records that the zones are served from a checkpoint of the given age.
    pub(crate) fn record_checkpoint(&self, version: Version, age: Duration) {
        self.record_saved(version);
        self.0.applied.send_replace(version);
        self.0.contact.lock().synced_at = Instant::now().checked_sub(age);
    }

    /// Records the error that interrupted the watch on the store.
    pub(crate) fn record_error(&self, error: String) {
        self.0.contact.lock().error = Some(error);
    }

    /// How fresh the served zones are.
    pub(crate) fn freshness(&self) -> Freshness {
        let contact = self.0.contact.lock();
        let Contact { synced_at, reached, error } = &*contact;
        Freshness {
            age: synced_at.map(|synced_at| synced_at.elapsed()),
            reached: *reached,
            error: error.clone(),
        }
    }

    pub(crate) fn zone_count(&self) -> usize {
        self.0.zones.lock().len()
    }

    /// The revision that is served.
    pub(crate) fn applied(&self) -> Version {
        *self.0.applied.borrow()
    }
}

impl Collector for ServingStatus {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let stale_s = self.freshness().age.map(|age| age.as_secs_f64());
        let mut gauge = |name: &str, help: &str, value: f64| {
            ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
        };
        gauge("flashdns_zones", "Number of served zones", gauge_value(self.zone_count() as u64))?;
        gauge(
            "flashdns_served_revision",
            "Metadata store revision that the served zones reflect",
            gauge_value(self.applied().0),
        )?;
        gauge("flashdns_saved_revision", "Revision of the last checkpoint", gauge_value(self.saved().0))?;
        let expiry_s = self.0.zones.lock().values().filter_map(|zone| zone.signatures_expire_s).min();
        gauge(
            "flashdns_signature_expiry_timestamp_seconds",
            "When the first served DNSSEC signature expires; 0 without signed zones",
            gauge_value(expiry_s.unwrap_or(0)),
        )?;
        match stale_s {
            Some(stale_s) => gauge(
                "flashdns_stale_seconds",
                "Time since the last contact with the metadata store",
                stale_s,
            ),
            None => Ok(()),
        }
    }
}

/// Converts a count to a gauge value, exactly up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "revisions and counts beyond 2^53 are out of reach")]
fn gauge_value(value: u64) -> f64 {
    value as f64
}
