//! Repairs and prunes a repository.
//!
//! Every chunk that could be read before can be read after each single change, so the process may be killed
//! and the target may fail at any point.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use rustic_core::{FileType, Id, LimitOption, PruneOptions, jiff::Span, repofile::IndexBlob};

use super::{Brief as _, Repository, backend::path_of, has_id, index::Index, lock::Purpose, pack};

const UNREADABLE: &str = "a file that cannot be read reliably was left as it is";
const NOT_PRUNED: &str = "no space is freed while a backup is damaged; see `photon backup verify`";

impl Repository {
    /// Saves the intact chunks of damaged files, and moves those files aside so that the next backup stores
    /// the rest again. Returns their number.
    pub(crate) async fn repair(&self) -> Result<usize> {
        self.run(|this| {
            let backend = this.lock(Purpose::Prune)?;
            let index = this.index(&backend);
            let findings = index.reconcile()?;
            let mut count = findings.damaged_index_files.len();
            count += repair_packs(index, findings.damaged_packs, |_| true)?;
            for id in backend.ids(FileType::Snapshot)? {
                if !has_id(&backend.read_confirmed(FileType::Snapshot, &id).context(UNREADABLE)?, &id) {
                    backend.set_aside(FileType::Snapshot, &id)?;
                    count += 1;
                }
            }
            Ok(count)
        })
        .await
    }

    /// Frees the data that no backup refers to.
    pub(crate) async fn prune(&self) -> Result<()> {
        self.run(|this| this.files.with_reserve(|| this.prune_packs())).await
    }

    fn prune_packs(&self) -> Result<()> {
        let backend = self.lock(Purpose::Prune)?;
        let index = self.index(&backend);
        let findings = index.reconcile()?;
        // rustic_core keeps an arbitrary copy of a chunk without reading it, so all copies must be intact.
        let duplicates = index.duplicates(&self.unlock(&backend)?.to_indexed().brief()?)?;
        let with_duplicates: HashSet<_> = duplicates.into_values().flatten().map(|(id, _)| id).collect();
        if !findings.damaged_packs.is_empty() || !with_duplicates.is_empty() {
            repair_packs(index, findings.damaged_packs, |id| with_duplicates.contains(id))?;
        }
        let mut options = PruneOptions::default();
        // The lock protects running backups. rustic_core's grace periods would depend on clocks.
        options.instant_delete = true;
        options.keep_pack = Span::new().years(-100);
        if self.files.is_short_of_space() {
            options.max_repack = LimitOption::Percentage(0);
        }
        let unlocked = self.unlock(&backend)?;
        let result = unlocked.prune_plan(&options).and_then(|plan| unlocked.prune(&options, plan));
        backend.ensure_working()?;
        result.brief().context(NOT_PRUNED)
    }
}

/// Replaces the `known` damaged packs, and the selected ones that prove to be damaged. Returns their number.
fn repair_packs(index: Index<'_>, known: BTreeSet<Id>, is_selected: impl Fn(&Id) -> bool) -> Result<usize> {
    let Index { backend, cipher } = index;
    let mut suspects: BTreeMap<_, _> = known.into_iter().map(|id| (id, Vec::new())).collect();
    index.for_each_pack(|entry| {
        let id = *entry.id;
        let is_intact =
            |data: Bytes| entry.blobs.iter().all(|blob| pack::has_intact_chunk(cipher, &data, blob));
        if suspects.contains_key(&id)
            || (is_selected(&id) && !backend.read_intact(FileType::Pack, &id).is_ok_and(is_intact))
        {
            suspects.entry(id).or_default().extend(entry.blobs);
        }
        backend.ensure_working()
    })?;
    let mut replaced = HashSet::new();
    let mut read_result = Ok(());
    for (id, blobs) in suspects {
        match backend.read_confirmed(FileType::Pack, &id) {
            Ok(data) => {
                let context = || format!("cannot save the intact chunks of {}", path_of(FileType::Pack, &id));
                salvage(index, &data, blobs).with_context(context)?;
                replaced.insert(id);
            }
            Err(error) => read_result = Err(error),
        }
    }
    index.remove(&replaced)?;
    for id in &replaced {
        backend.set_aside(FileType::Pack, id)?;
    }
    read_result.context(UNREADABLE)?;
    Ok(replaced.len())
}

/// Copies the intact chunks that the index or the header lists into a new pack.
fn salvage(index: Index<'_>, data: &Bytes, mut blobs: Vec<IndexBlob>) -> Result<()> {
    let header = pack::read_header(index.cipher, data.len() as u64, |range| Ok(pack::slice(data, range)))?;
    blobs.extend(header.into_iter().flatten());
    let mut saved = HashSet::new();
    blobs
        .retain(|blob| pack::has_intact_chunk(index.cipher, data, blob) && saved.insert((blob.tpe, blob.id)));
    if blobs.is_empty() {
        return Ok(());
    }
    let (new_pack, entry) = pack::extract(index.cipher, data, blobs)?;
    index.backend.write_verified(FileType::Pack, &new_pack)?;
    index.add(entry)
}
