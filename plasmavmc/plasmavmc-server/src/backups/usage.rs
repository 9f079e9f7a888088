//! Measures a project's backups at a target, in chunks. Each counts as 1 MiB, however well it compresses.
//!
//! Listing all chunks is slow, so a prune leaves their number in the name of a marker. A backup first
//! writes a pending marker, which invalidates that number and attributes its chunks to the project
//! even if it never writes a manifest.

use std::collections::BTreeMap;

use bytes::Bytes;
use tonic::Status;
use uuid::Uuid;

use super::{Repository, chunks::short_digest};

/// One instance's entries at a target.
#[derive(Debug, Default)]
struct Entries {
    has_manifest: bool,
    /// `None` is the pending marker.
    markers: Vec<Option<u64>>,
}

impl Entries {
    fn cached_chunks(&self) -> Option<u64> {
        match self.markers[..] {
            [chunks] if self.has_manifest => chunks,
            _ => None,
        }
    }
}

impl Repository {
    /// The size of the project's backups, including unfinished ones.
    pub(crate) async fn used_mib(&self, project: &str) -> Result<u64, Status> {
        let mut total = 0_u64;
        for (instance, entries) in self.entries(project).await? {
            let chunks = match entries.cached_chunks() {
                Some(chunks) => chunks,
                None => self.list(&format!("chunks/{instance}/"), short_digest).await?.len() as u64,
            };
            total = total.saturating_add(chunks);
        }
        Ok(total)
    }

    /// Deletes the chunks of the project's failed and cancelled backups.
    pub(crate) async fn prune_unfinished(&self, project: &str) -> Result<(), Status> {
        for (instance, entries) in self.entries(project).await? {
            if entries.cached_chunks().is_none() {
                self.prune(project, instance).await?;
            }
        }
        Ok(())
    }

    /// The caller holds the backup lock.
    pub(super) async fn mark_pending(&self, project: &str, instance: Uuid) -> Result<(), Status> {
        self.put(&format!("usage/{project}/{instance}/pending"), Bytes::new()).await
    }

    /// Replaces the instance's markers. The caller holds the prune lock.
    pub(super) async fn record_usage(
        &self,
        project: &str,
        instance: Uuid,
        chunks: usize,
    ) -> Result<(), Status> {
        let prefix = format!("usage/{project}/{instance}/");
        let mut outdated = self.list(&prefix, |name| Some(format!("{prefix}{name}"))).await?;
        if chunks > 0 {
            let current = format!("{prefix}{chunks}");
            self.put(&current, Bytes::new()).await?;
            outdated.retain(|key| *key != current);
        }
        for key in outdated {
            self.delete(&key).await?;
        }
        Ok(())
    }

    async fn entries(&self, project: &str) -> Result<BTreeMap<Uuid, Entries>, Status> {
        let mut instances = BTreeMap::<Uuid, Entries>::new();
        for (instance, _) in self.list(&format!("manifests/{project}/"), parse_key).await? {
            instances.entry(instance).or_default().has_manifest = true;
        }
        for (instance, chunks) in self.list(&format!("usage/{project}/"), parse_key).await? {
            instances.entry(instance).or_default().markers.push(chunks);
        }
        Ok(instances)
    }
}

/// Splits `<instance>/<name>` into the instance and the name's numeric value, if it has one.
fn parse_key(key: &str) -> Option<(Uuid, Option<u64>)> {
    let (instance, name) = key.split_once('/')?;
    Some((instance.parse().ok()?, name.parse().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_markers_are_not_trusted() {
        for (has_manifest, markers, expected) in [
            (true, vec![Some(7)], Some(7)),
            // Written by an earlier release.
            (true, vec![], None),
            (true, vec![Some(7), None], None),
            (true, vec![Some(7), Some(9)], None),
            // Deleted by an earlier release.
            (false, vec![Some(7)], None),
        ] {
            let entries = Entries { has_manifest, markers };
            assert_eq!(entries.cached_chunks(), expected, "{entries:?}");
        }
    }
}
