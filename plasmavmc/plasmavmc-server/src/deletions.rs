//! Completes instance deletions on behalf of a node that is down, so that none stays pending forever.
//!
//! If the node returns, it stops the remaining guests and finds the deletion records for their volumes.

use photon_records::{read, unix_ms};
use tonic::Status;

use crate::{
    editor::{Author, EditError, Editor, PurgeInstance},
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, ReservedRecord},
    },
    networks::Networks,
};

/// Removes the records and ports of a node's instances whose deletion was requested at least `delay_ms`
/// ago. A request that is as far in the future was timed by a wrong clock, and also counts. Returns their number.
pub(crate) async fn finish(
    (editor, networks): (&Editor, &Networks),
    author: &Author,
    (node, delay_ms): (&str, u64),
) -> Result<usize, Status> {
    let result = read::<ReservedRecord>(editor.store(), &keys::reserved(node)).await;
    let reserved = result.map_err(EditError::from)?.map(|(_, record)| record).unwrap_or_default();
    let mut count = 0;
    for id in reserved.instances.into_keys() {
        let Some(project) = editor.owning_project(id).await.map_err(EditError::from)? else { continue };
        let record = match editor.get::<InstanceRecord>(Kind::Instance, &project, id).await {
            // Another process has already removed the instance.
            Err(EditError::Missing { .. }) => continue,
            result => result?.record,
        };
        // An instance that is migrating to this node is still its source node's responsibility.
        if !record.is_going || record.machine != node || record.changed_unix_ms.abs_diff(unix_ms()) < delay_ms
        {
            continue;
        }
        // Delete the ports first, because only the instance record lists them.
        networks.remove_all_ports(&project, id, &record).await?;
        editor.edit(&project, author, &PurgeInstance { id }).await?;
        tracing::info!(instance = %id, machine = node, "deleted an instance whose node is down");
        count += 1;
    }
    Ok(count)
}
