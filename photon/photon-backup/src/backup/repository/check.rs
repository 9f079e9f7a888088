//! Checks a whole repository, and reads a share of its packs.

use std::{collections::HashSet, sync::Arc};

use anyhow::Result;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rustic_core::{BlobId, FileType, Id, repofile::IndexPack};

use super::{
    Brief as _, Damage, Reader, Repository,
    backend::{Backend, path_of},
    has_id,
    lock::Purpose,
    pack,
    reader::{Depth, Intact},
};

const PARALLEL_PACKS: usize = 3;
const DAMAGED: &str = "it is damaged or unreadable";

/// The packs that a check reads. Any `100 / percent` successive rounds, rounded up, cover all packs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Share {
    pub(crate) percent: u32,
    pub(crate) round: u64,
}

impl Share {
    pub(crate) const ALL: Self = Self { percent: 100, round: 0 };
    pub(crate) const NONE: Self = Self { percent: 0, round: 0 };

    fn includes(self, pack: &Id) -> bool {
        let percent = u64::from(self.percent);
        let start = self.round % 100 * percent % 100;
        (u64::from(pack.as_u32()) + 100 - start) % 100 < percent
    }
}

impl Repository {
    /// Reads all snapshots and directories, checks that their packs exist, and reads a share of the packs.
    /// Returns the damaged files of backups, and then those of the repository.
    pub(crate) async fn check(&self, share: Share) -> Result<Vec<Damage>> {
        let backend = self.reading_backend(Purpose::Verify).await?;
        let (snapshots, mut stored_damage) = self.run(Self::list_snapshots).await?;
        let findings = self.run_on(&backend, |this, backend| this.index(backend).reconcile()).await?;
        let mut report = |kind, id: &Id| {
            let path = path_of(kind, id);
            stored_damage.push(Damage { backup: String::new(), path, reason: DAMAGED.to_owned() });
        };
        for id in &findings.damaged_index_files {
            report(FileType::Index, id);
        }
        let mut suspects = HashSet::new();
        let mut visited = HashSet::new();
        for id in self.run_on(&backend, |_, backend| backend.ids(FileType::Index)).await? {
            let mut entries =
                self.run_on(&backend, move |this, backend| this.index(backend).read(&id)).await?.packs;
            entries.retain(|entry| {
                let is_due = share.includes(&entry.id) || findings.damaged_packs.contains(&*entry.id);
                is_due && visited.insert(entry.id)
            });
            let check = |entry| self.run_on(&backend, move |this, backend| this.check_pack(backend, entry));
            let mut results = stream::iter(entries).map(check).buffered(PARALLEL_PACKS);
            while let Some(result) = results.try_next().await? {
                if let Some((pack, chunks)) = result {
                    report(FileType::Pack, &pack);
                    suspects.extend(chunks);
                }
            }
        }
        let indexed =
            self.run_on(&backend, |this, backend| this.unlock(backend)?.to_indexed().brief().map(Arc::new));
        let indexed = indexed.await?;
        let mut damage = Vec::new();
        let mut intact = Intact::default();
        for snapshot in snapshots {
            let reader = Reader::new(self, &backend, &indexed, snapshot);
            damage.extend(reader.check("", Depth::Chunks(&suspects), &mut intact).await?);
        }
        damage.extend(stored_damage);
        Ok(damage)
    }

    /// If the pack is damaged, returns its ID and those of its damaged chunks.
    fn check_pack(&self, backend: &Backend, entry: IndexPack) -> Result<Option<(Id, Vec<BlobId>)>> {
        let data = backend.read(FileType::Pack, &entry.id, None).unwrap_or_default();
        backend.ensure_working()?;
        let damaged = entry.blobs.iter().filter(|blob| !pack::has_intact_chunk(&self.cipher, &data, blob));
        let damaged: Vec<_> = damaged.map(|blob| blob.id).collect();
        let is_damaged = !damaged.is_empty() || !has_id(&data, &entry.id);
        Ok(is_damaged.then_some((*entry.id, damaged)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successive_rounds_cover_all_packs() {
        let mut packs = Vec::new();
        for position in 0..100 {
            let mut bytes = [0; 32];
            bytes[0] = position;
            packs.push(Id::new(bytes));
        }
        for percent in 1..=100 {
            for first in [0, 97, u64::MAX - 100] {
                let mut covered = HashSet::<&Id>::new();
                for round in first..first + 100_u64.div_ceil(percent.into()) {
                    let read: Vec<_> =
                        packs.iter().filter(|id| Share { percent, round }.includes(id)).collect();
                    assert_eq!(read.len(), percent as usize);
                    covered.extend(read);
                }
                assert_eq!(covered.len(), packs.len());
            }
        }
    }
}
