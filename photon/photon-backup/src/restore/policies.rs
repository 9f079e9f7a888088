//! Applies the restore policies that the owners of records declare.
//!
//! Records with the policy `Edit` have their own steps, in the other modules.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use anyhow::Result;
use metadata_store::{
    Write,
    layout::{Declaration, InPlace, NewHost, covers},
};
use photon_projects::layout::control;
use photon_records::BackupHold;
use photon_runtime::output::remark;
use serde::{Deserialize, Serialize};

use super::records::{self, Records, last_segment};
use crate::backup::stores::{LAYOUTS, Stores};

const BACKUP_HOLDS: [&str; 2] =
    [lightningstor_records::layout::BACKUP_HOLDS, plasmavmc_records::layout::BACKUP_HOLDS];
/// The kept paths that a journal without its own list lacks.
const NOT_IN_EARLIER_JOURNALS: [&str; 8] = [
    fiberlb_records::layout::CORDONS,
    fiberlb_records::layout::STATS,
    photon_projects::layout::DATABASE_BUDGETS,
    photon_projects::layout::DATABASE_DECLARATIONS,
    plasmavmc_records::layout::BACKUP_TARGETS,
    plasmavmc_records::layout::CATALOG,
    plasmavmc_records::layout::DELETIONS,
    plasmavmc_records::layout::ORPHANS,
];

/// The current records that outlast a restore in place. Part of its journal.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Preserved {
    #[serde(rename = "infrastructure")]
    pub(super) records: Records,
    /// The paths at which `records` replace all of the backup's. Missing in journals of earlier releases.
    kept_paths: Option<BTreeSet<String>>,
}

fn declarations() -> impl Iterator<Item = &'static Declaration> {
    LAYOUTS.into_iter().flat_map(|layout| layout.declarations)
}

fn in_place(policy: InPlace) -> impl Iterator<Item = &'static str> {
    declarations().filter(move |declared| declared.in_place == policy).map(|declared| declared.path)
}

fn on_new_host(policy: NewHost) -> impl Iterator<Item = &'static str> {
    declarations().filter(move |declared| declared.new_host == policy).map(|declared| declared.path)
}

/// The outermost paths whose current records stay.
fn kept_paths() -> BTreeSet<String> {
    let paths: Vec<_> = in_place(InPlace::Keep).chain([control::PREFIX]).collect();
    let is_nested = |path: &str| paths.iter().any(|outer| *outer != path && covers(outer, path));
    paths.iter().filter(|path| !is_nested(path)).map(|path| (*path).to_owned()).collect()
}

impl Preserved {
    pub(super) async fn read(live: &Stores<'_>, backup_unix_ms: u64) -> Result<Self> {
        let kept_paths = kept_paths();
        let mut records = Records::new();
        for path in &kept_paths {
            records.extend(records::read(live, path).await?);
        }
        for path in in_place(InPlace::Union) {
            records.extend(records::read(live, path).await?);
        }
        // After an earlier restore, a later backup may refer to data that this backup records as garbage.
        for (key, stored) in &mut records {
            if BACKUP_HOLDS.iter().any(|prefix| key.starts_with(prefix)) {
                stored.edit(key, |hold: &mut BackupHold| {
                    if hold.created_unix_ms > backup_unix_ms {
                        hold.revision = 0;
                    }
                })?;
            }
        }
        Ok(Self { records, kept_paths: Some(kept_paths) })
    }

    /// Merges these records into the backup's, and deletes the records that no restore in place keeps.
    pub(super) async fn apply(&self, scratch: &Stores<'_>) -> Result<()> {
        for path in self.replaced_paths() {
            records::delete(scratch, &path, |key| !self.records.contains_key(key)).await?;
        }
        for layout in LAYOUTS {
            let prefix = layout.namespace.prefix;
            let records = self.records.iter().filter(|(key, _)| key.starts_with(prefix));
            let writes: Vec<Write> = records.map(|(key, stored)| stored.to_write(key.clone())).collect();
            records::commit(scratch, prefix, writes).await?;
        }
        discard_after_rollback(scratch).await
    }

    fn replaced_paths(&self) -> BTreeSet<String> {
        self.kept_paths.clone().unwrap_or_else(|| {
            let mut paths = kept_paths();
            paths.retain(|path| !NOT_IN_EARLIER_JOURNALS.contains(&path.as_str()));
            paths
        })
    }
}

/// Deletes the records that are invalid once a cloud has lost recent changes.
pub(super) async fn discard_after_rollback(stores: &Stores<'_>) -> Result<()> {
    for path in in_place(InPlace::Discard) {
        records::delete(stores, path, |_| true).await?;
    }
    Ok(())
}

/// Deletes the records that a new host does not take over.
pub(super) async fn discard_on_new_host(stores: &Stores<'_>) -> Result<()> {
    for path in on_new_host(NewHost::Discard) {
        records::delete(stores, path, |_| true).await?;
    }
    Ok(())
}

/// Deletes the per-node records of lost nodes.
pub(super) async fn forget_nodes(stores: &Stores<'_>, is_lost: impl Fn(&str) -> bool) -> Result<()> {
    for prefix in on_new_host(NewHost::RemainingNodes) {
        records::delete(stores, prefix, |key| is_lost(last_segment(key))).await?;
    }
    Ok(())
}

/// Warns about records for which this release has no policy.
pub(super) async fn warn_of_undeclared(backup: &Stores<'_>) -> Result<()> {
    for layout in LAYOUTS {
        let store = backup.open(layout.namespace.prefix).await?;
        if let Some(key) = layout.first_undeclared(&*store).await? {
            remark(&format!(
                "Warning: this release has no restore policy for some records of the backup, such as {key:?}. \
                 If a later release wrote them, restore with that release."
            ));
        }
    }
    Ok(())
}
