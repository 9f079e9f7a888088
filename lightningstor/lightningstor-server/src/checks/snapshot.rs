//! A survey and its census, which predictions share for a short time.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, OnceCell},
    time::Instant,
};

use super::buckets::{Buckets, ITEMS_MAX, ScanError};
use crate::{
    metadata::ServiceStore,
    storage::{
        blocks::Blocks,
        placement::Census,
        survey::{CensusCache, Survey},
    },
};

/// The disks' contents at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) survey: Survey,
    pub(super) census: Census,
    pub(super) buckets: OnceCell<Result<Buckets, ScanError>>,
    completed_at: Instant,
}

impl Snapshot {
    /// Lists the objects on the first call.
    pub(super) async fn buckets(&self, blocks: &Blocks, store: &ServiceStore) -> &Result<Buckets, ScanError> {
        let scan = || Box::pin(Buckets::scan(blocks.disks(), store, &self.survey, ITEMS_MAX));
        self.buckets.get_or_init(scan).await
    }
}

/// Takes one snapshot at a time, and keeps the latest.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    latest: Mutex<Option<Arc<Snapshot>>>,
    census: CensusCache,
}

impl Snapshots {
    /// Returns the latest snapshot, or a new one if that is too old or the cluster's records have changed.
    pub(super) async fn get(&self, blocks: &Blocks, age_max: Duration) -> Arc<Snapshot> {
        let called_at = Instant::now();
        let view = blocks.disks().cluster().view();
        let mut latest = self.latest.lock().await;
        if let Some(snapshot) = &*latest {
            let is_concurrent = snapshot.completed_at > called_at;
            let is_current = is_concurrent || Arc::ptr_eq(&snapshot.survey.view, &view);
            if is_current && called_at.saturating_duration_since(snapshot.completed_at) < age_max {
                return Arc::clone(snapshot);
            }
        }
        let survey = Survey::take(blocks).await;
        let census = self.census.census(blocks, &survey).await;
        let snapshot = Snapshot { survey, census, buckets: OnceCell::new(), completed_at: Instant::now() };
        Arc::clone(latest.insert(Arc::new(snapshot)))
    }
}
