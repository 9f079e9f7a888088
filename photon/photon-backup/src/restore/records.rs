//! Reads and edits services' JSON records while no service can access them.

use std::collections::BTreeMap;

use anyhow::Result;
use metadata_store::{Commit, Write};
use serde_json::Value;

use crate::backup::stores::Stores;

/// Maximum number of writes per commit.
const RECORDS_MAX: usize = 100;

/// Records by their keys. The fields of each are under `record`.
pub(super) type Records = BTreeMap<String, Value>;

/// Reads the records under `prefix`, filtered and mapped by `select`.
pub(super) async fn read(
    stores: &Stores<'_>,
    prefix: &str,
    select: impl Fn(Value) -> Option<Value>,
) -> Result<Records> {
    let store = stores.open(prefix).await?;
    let mut records = Records::new();
    let mut token = None;
    loop {
        let page = store.scan(prefix, 0, token.as_ref()).await?;
        for record in page.records {
            let value = select(serde_json::from_slice(&record.value)?);
            records.extend(value.map(|value| (record.key, value)));
        }
        token = page.next;
        if token.is_none() {
            return Ok(records);
        }
    }
}

/// Lets `change` edit the records under a prefix.
pub(super) async fn edit(stores: &Stores<'_>, prefix: &str, change: impl FnOnce(&mut Records)) -> Result<()> {
    let before = read(stores, prefix, Some).await?;
    let mut after = before.clone();
    change(&mut after);
    write(stores, prefix, &before, &after).await
}

/// Deletes the garbage records of uploads that were in flight at the time of the snapshot. Those uploads may
/// have been acknowledged since. Without the records, their data becomes an orphan instead of being
/// garbage-collected.
pub(super) async fn forget_pending_uploads(stores: &Stores<'_>) -> Result<()> {
    let prefix = "/lightningstor/dead/";
    let pending =
        read(stores, prefix, |garbage| (garbage["record"]["is_pending"] == true).then_some(Value::Null))
            .await?;
    write(stores, prefix, &pending, &Records::new()).await
}

async fn write(stores: &Stores<'_>, prefix: &str, before: &Records, after: &Records) -> Result<()> {
    let deletes =
        before.keys().filter(|key| !after.contains_key(*key)).map(|key| Write::Delete { key: key.clone() });
    let changed = after.iter().filter(|(key, value)| before.get(*key) != Some(value));
    let writes: Vec<_> = changed
        .map(|(key, value)| Write::Put { key: key.clone(), value: value.to_string().into() })
        .chain(deletes)
        .collect();
    for writes in writes.chunks(RECORDS_MAX) {
        stores.open(prefix).await?.commit(Commit { writes: writes.to_vec(), ..Commit::default() }).await?;
    }
    Ok(())
}

/// Returns the last segment of a key, which is a resource ID or a node name.
pub(super) fn last_segment(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or_default()
}
