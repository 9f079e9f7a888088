//! Pauses bucket replication before a restore, because the target may have the only copy of newer objects.
//!
//! The records are edited directly: no LightningSTOR process may see restored objects with an active target.

use anyhow::Result;
use lightningstor_proto::PAUSED_REPLICATION_PREFIX;
use metadata_store::{Commit, Write};
use serde_json::Value;

use super::records::read;
use crate::backup::stores::Stores;

const REPLICATIONS: &str = "/lightningstor/replications/";
const QUEUES: &str = "/lightningstor/replication-queues/";
const DELETES_PER_COMMIT: usize = 100;

/// Pauses every replication in restored records, and returns the names of the buckets.
///
/// The queues are dropped. A queued deletion may be older than the object that the target has by now, and
/// resuming queues all existing objects again.
pub(super) async fn pause_all(stores: &Stores<'_>) -> Result<Vec<String>> {
    let paused = pause(stores, None).await?;
    let store = stores.open(QUEUES).await?;
    let mut token = None;
    loop {
        let page = store.scan(QUEUES, DELETES_PER_COMMIT, token.as_ref()).await?;
        let writes: Vec<_> = page.records.into_iter().map(|entry| Write::Delete { key: entry.key }).collect();
        if !writes.is_empty() {
            store.commit(Commit { writes, ..Commit::default() }).await?;
        }
        token = page.next;
        if token.is_none() {
            return Ok(paused);
        }
    }
}

/// Pauses one bucket of a running cloud. Returns its name if it is replicated.
pub(super) async fn pause_bucket(stores: &Stores<'_>, bucket: &str) -> Result<Vec<String>> {
    pause(stores, Some(bucket)).await
}

async fn pause(stores: &Stores<'_>, only: Option<&str>) -> Result<Vec<String>> {
    let store = stores.open(REPLICATIONS).await?;
    let mut paused = Vec::new();
    for (key, mut value) in read(stores, REPLICATIONS, Some).await? {
        let record = &mut value["record"];
        let bucket = record["bucket"].as_str().unwrap_or_default().to_owned();
        if only.is_some_and(|only| only != bucket) {
            continue;
        }
        if let Value::String(secret) = &mut record["target"]["sealed_secret_key"]
            && !secret.starts_with(PAUSED_REPLICATION_PREFIX)
        {
            secret.insert_str(0, PAUSED_REPLICATION_PREFIX);
        }
        record["scan_after"] = "".into();
        let writes = vec![Write::Put { key, value: value.to_string().into() }];
        store.commit(Commit { writes, ..Commit::default() }).await?;
        paused.push(bucket);
    }
    Ok(paused)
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
