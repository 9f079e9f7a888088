//! Makes the index match the packs.
//!
//! The index may be the only description of a damaged pack, and restic may be reading it. So only the holder
//! of an exclusive lock replaces index files. A backup adds some, and other corrections stay in memory.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    mem,
};

use anyhow::{Context as _, Result};
use rustic_core::{
    BlobId, DataId, FileType, Id, TreeId,
    repofile::{BlobType, IndexBlob, IndexFile, IndexPack},
};

use super::{
    Indexed,
    backend::{Backend, path_of},
    cipher::Cipher,
    id_of,
    lock::Purpose,
    pack,
};

/// Keeps an index file well below restic's limit of 8 MiB.
const FILE_BLOBS_MAX: usize = 20_000;

/// The index files of a repository.
#[derive(Clone, Copy)]
pub(super) struct Index<'a> {
    pub(super) backend: &'a Backend,
    pub(super) cipher: &'a Cipher,
}

/// The damage that shows without reading any chunks.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) damaged_index_files: Vec<Id>,
    /// Packs of the wrong size, and unlisted ones with a damaged header.
    pub(super) damaged_packs: BTreeSet<Id>,
}

/// The packs and positions of the chunks that are stored more than once.
pub(super) type Duplicates = HashMap<BlobId, Vec<(Id, IndexBlob)>>;

impl Index<'_> {
    pub(super) fn read(self, id: &Id) -> Result<IndexFile> {
        let data = self.backend.read_intact(FileType::Index, id)?;
        self.cipher
            .decrypt_json(&data)
            .with_context(|| format!("cannot read {}", path_of(FileType::Index, id)))
    }

    /// Forgets lost packs, and adopts those of an interrupted backup or a damaged index file.
    pub(super) fn reconcile(self) -> Result<Findings> {
        self.backend.clear_overlay();
        // Packs are written before their index, so they are listed after it.
        let ids = self.backend.ids(FileType::Index)?;
        let sizes = self.backend.pack_sizes()?;
        let mut unlisted = sizes.clone();
        let mut findings = Findings::default();
        for id in ids {
            let Some(mut file) = self.read_or_discard(&id)? else {
                findings.damaged_index_files.push(id);
                continue;
            };
            // The program rustic marks packs for deletion or recovery. They count as unlisted.
            let mut is_changed = !file.packs_to_delete.is_empty() || !file.packs_to_recover.is_empty();
            file.packs.retain_mut(|entry| {
                unlisted.remove(&*entry.id);
                let Some(&size) = sizes.get(&*entry.id) else {
                    is_changed = true;
                    return false;
                };
                if size == entry.pack_size() {
                    return true;
                }
                findings.damaged_packs.insert(*entry.id);
                if !self.is_exclusive() {
                    is_changed = true;
                    entry.blobs.retain(|blob| pack::range_of(blob).end <= size.into());
                }
                // A new backup must not depend on a pack that is known to be damaged.
                self.backend.purpose() != Purpose::Write
            });
            if is_changed {
                self.replace(&id, file.packs)?;
            }
        }
        self.adopt(unlisted, &mut findings)?;
        Ok(findings)
    }

    fn is_exclusive(self) -> bool {
        self.backend.purpose() == Purpose::Prune
    }

    fn read_or_discard(self, id: &Id) -> Result<Option<IndexFile>> {
        let error = match self.read(id) {
            Ok(file) => return Ok(Some(file)),
            Err(error) => error,
        };
        self.backend.ensure_working()?;
        if self.is_exclusive() {
            let data = self.backend.read_confirmed(FileType::Index, id)?;
            if id_of(&data) == *id {
                return Err(error);
            }
            self.backend.set_aside(FileType::Index, id)?;
        } else {
            self.backend.overlay(*id, None);
        }
        Ok(None)
    }

    fn adopt(self, sizes: HashMap<Id, u32>, findings: &mut Findings) -> Result<()> {
        let is_stored = self.backend.purpose().is_writing();
        let mut entries = Vec::new();
        let mut blob_count = 0;
        for (id, size) in sizes {
            let read = |range| self.backend.read(FileType::Pack, &id, Some(range));
            let blobs = match pack::read_header(self.cipher, size.into(), read) {
                Err(error) if self.is_exclusive() => return Err(error),
                result => result.ok().flatten(),
            };
            self.backend.ensure_working()?;
            let entry = blobs.map(|blobs| pack::index_entry(id, blobs));
            let Some(entry) = entry.filter(|entry| entry.pack_size() == size) else {
                findings.damaged_packs.insert(id);
                continue;
            };
            blob_count += entry.blobs.len();
            entries.push(entry);
            if blob_count >= FILE_BLOBS_MAX {
                self.write(mem::take(&mut entries), is_stored)?;
                blob_count = 0;
            }
        }
        self.write(entries, is_stored)
    }

    pub(super) fn add(self, entry: IndexPack) -> Result<()> {
        self.write(vec![entry], true)
    }

    pub(super) fn remove(self, packs: &HashSet<Id>) -> Result<()> {
        for id in self.backend.ids(FileType::Index)? {
            let mut entries = self.read(&id)?.packs;
            if entries.extract_if(.., |entry| packs.contains(&*entry.id)).count() > 0 {
                self.replace(&id, entries)?;
            }
        }
        Ok(())
    }

    fn replace(self, id: &Id, entries: Vec<IndexPack>) -> Result<()> {
        self.write(entries, self.is_exclusive())?;
        if self.is_exclusive() {
            return self.backend.delete(FileType::Index, id);
        }
        self.backend.overlay(*id, None);
        Ok(())
    }

    fn write(self, packs: Vec<IndexPack>, is_stored: bool) -> Result<()> {
        if packs.is_empty() {
            return Ok(());
        }
        let data = self.cipher.encrypt_json(&IndexFile { packs, ..IndexFile::default() })?;
        if is_stored {
            return self.backend.write_verified(FileType::Index, &data);
        }
        self.backend.overlay(id_of(&data), Some(data));
        Ok(())
    }

    /// Visits the entries of the index files that exist when the call begins.
    pub(super) fn for_each_pack(self, mut visit: impl FnMut(IndexPack) -> Result<()>) -> Result<()> {
        for id in self.backend.ids(FileType::Index)? {
            self.read(&id)?.packs.into_iter().try_for_each(&mut visit)?;
        }
        Ok(())
    }

    /// Finds all copies of the chunks for which `rustic_core` picks one of several.
    pub(super) fn duplicates(self, indexed: &Indexed) -> Result<Duplicates> {
        let mut duplicates = Duplicates::new();
        self.for_each_pack(|entry| {
            for blob in entry.blobs {
                let picked = match blob.tpe {
                    BlobType::Data => indexed.get_index_entry(&DataId::from(blob.id)),
                    BlobType::Tree => indexed.get_index_entry(&TreeId::from(blob.id)),
                };
                if let Ok(picked) = picked
                    && (picked.pack != entry.id || picked.location != blob.location)
                {
                    let first = (*picked.pack, IndexBlob { location: picked.location, ..blob });
                    duplicates.entry(blob.id).or_insert_with(|| vec![first]).push((*entry.id, blob));
                }
            }
            Ok(())
        })?;
        Ok(duplicates)
    }
}
