//! Pauses bucket replication before a restore, because the target may have the only copy of newer objects.
//!
//! The records are edited directly: no LightningSTOR process may see restored objects with an active target.

use std::cell::RefCell;

use anyhow::Result;
use lightningstor_records::{layout::REPLICATIONS, replication::ReplicationRecord};

use super::records::edit;
use crate::backup::stores::Stores;

/// Pauses every replication in restored records, and returns the names of the buckets.
pub(super) async fn pause_all(stores: &Stores<'_>) -> Result<Vec<String>> {
    pause(stores, None).await
}

/// Pauses one bucket of a running cloud. Returns its name if it is replicated.
pub(super) async fn pause_bucket(stores: &Stores<'_>, bucket: &str) -> Result<Vec<String>> {
    pause(stores, Some(bucket)).await
}

async fn pause(stores: &Stores<'_>, only: Option<&str>) -> Result<Vec<String>> {
    let paused = RefCell::new(Vec::new());
    let pause = |_: &str, record: &mut ReplicationRecord| {
        if only.is_none_or(|only| only == record.bucket) {
            record.target = record.target.clone().with_pause(true);
            record.scan_after = Some(String::new());
            paused.borrow_mut().push(record.bucket.clone());
        }
    };
    edit(stores, REPLICATIONS, pause).await?;
    Ok(paused.into_inner())
}

/// The line of the final report about the paused buckets.
pub(super) fn hint(paused: &[String]) -> Option<String> {
    (!paused.is_empty()).then(|| {
        format!(
            "Replication of {} is paused, because the target may have newer objects. Import those that you \
             need, then run `photon storage replication resume --all`.",
            paused.join(", ")
        )
    })
}
