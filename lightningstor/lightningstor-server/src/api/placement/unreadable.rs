//! Counts the data that no responding disk knows, from the records of objects.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use metadata_store::StoreError;
use photon_runtime::errors::chain;
use tokio::time::{Duration, timeout};

use crate::{
    accounting::quotas::BucketUsage,
    background::doctor,
    metadata::{ServiceStore, records::LossesRecord},
    storage::placement::{GROUPS, Health},
};

const CONCURRENCY: usize = 16;
/// The status must also answer while the metadata store does not.
const USAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Adds the data on missing disks to the totals of the responding ones.
pub(super) async fn include_missing_disks(
    store: &ServiceStore,
    health: Health,
    losses: &LossesRecord,
) -> Health {
    let mut unreadable_bytes = health.unreadable_bytes.max(losses.bytes);
    let readable_bytes = health.data_bytes - health.unreadable_bytes;
    if health.hidden_groups > 0 {
        match timeout(USAGE_TIMEOUT, object_bytes(store)).await {
            Ok(Ok(total_bytes)) => {
                // The responding disks also count garbage, and the groups are about equal.
                let share_bytes = total_bytes.div_ceil(GROUPS as u64) * health.hidden_groups as u64;
                let unseen_bytes =
                    total_bytes.saturating_sub(readable_bytes).max(share_bytes.min(total_bytes));
                unreadable_bytes = unreadable_bytes.max(unseen_bytes);
            }
            Ok(Err(error)) => tracing::debug!(error = %chain(&error), "could not read the buckets' usage"),
            Err(_elapsed) => tracing::debug!("could not read the buckets' usage in time"),
        }
    }
    Health {
        data_bytes: readable_bytes + unreadable_bytes,
        unreadable_bytes,
        tolerance: if unreadable_bytes > 0 { 0 } else { health.tolerance },
        ..health
    }
}

/// The size of all objects, including inline ones.
async fn object_bytes(store: &ServiceStore) -> Result<u64, StoreError> {
    let buckets: Vec<_> = doctor::buckets(store).await?.into_keys().collect();
    let reads = stream::iter(buckets).map(|bucket| BucketUsage::read(store, bucket));
    let usages: Vec<_> = reads.buffer_unordered(CONCURRENCY).try_collect().await?;
    Ok(usages.iter().map(|usage| u64::try_from(usage.used().bytes).unwrap_or_default()).sum())
}
