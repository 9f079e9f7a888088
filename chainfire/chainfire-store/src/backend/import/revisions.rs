//! Imports the key bucket, one revision at a time.
//!
//! etcd allows some transactions that change a key twice, whereas ChainFire has one change per key and
//! revision. A revision's rows are therefore buffered, and the last one for each key wins.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chainfire_proto::mvccpb::KeyValue;
use flaredb_engine::Revision;

use super::{ImportError, decode};
use crate::{
    apply::ApplyContext,
    backend::{Bucket, RevisionKey},
    number::{signed, unsigned},
    record::{ExistingRecord, Header},
    store::FIRST_REVISION,
};

/// Maximum number of missing revisions after the compaction point. etcd skips none, and history readers look
/// up each one.
const HOLES_MAX: u64 = 1 << 20;
/// Maximum number of buffered rows. etcd can delete a range of any size at one revision.
const ROWS_MAX: usize = 10_000;

fn damaged(what: &'static str) -> ImportError {
    ImportError::Row { bucket: Bucket::Key, what }
}

/// The state of the key import.
#[derive(Debug, Default)]
pub(super) struct KeyImporter {
    /// The revision currently being imported.
    open: Option<OpenRevision>,
    holes: u64,
}

#[derive(Debug)]
struct OpenRevision {
    revision: Revision,
    /// Buffered rows, each with its tombstone flag.
    pending: Vec<(KeyValue, bool)>,
}

impl KeyImporter {
    /// Imports the next row of the key bucket.
    pub(super) fn row(
        &mut self,
        context: &mut ApplyContext<'_, '_>,
        key: &Bytes,
        value: &Bytes,
    ) -> Result<(), ImportError> {
        let revision_key = RevisionKey::decode(key).ok_or_else(|| damaged("its revision"))?;
        // `etcdutl snapshot restore --bump-revision` writes an empty row to advance the revision.
        if value.is_empty() && !revision_key.is_tombstone {
            return self.skip_empty_revision(context, revision_key.revision);
        }
        let kv: KeyValue = decode(Bucket::Key, value)?;
        if kv.key.is_empty() {
            return Err(damaged("there is no key"));
        }
        if !revision_key.is_tombstone
            && (unsigned(kv.mod_revision) != revision_key.revision || kv.create_revision > kv.mod_revision)
        {
            return Err(damaged("the record belongs to another revision"));
        }
        let open = self.open_revision(context, revision_key.revision)?;
        open.pending.push((kv, revision_key.is_tombstone));
        if open.pending.len() > ROWS_MAX { open.write(context) } else { Ok(()) }
    }

    /// Returns the open revision `number`, finishing the previous one if necessary.
    fn open_revision(
        &mut self,
        context: &mut ApplyContext<'_, '_>,
        number: u64,
    ) -> Result<&mut OpenRevision, ImportError> {
        if self.open.as_ref().is_none_or(|open| open.revision.number() != number) {
            self.finish_revision(context)?;
            let (last, _) = last_revisions(context);
            if number <= last {
                return Err(damaged("revisions are missing"));
            }
            self.skip_missing(context, number)?;
            let info = context.transaction.namespace(context.keys);
            let new_revision = info.map(|info| context.transaction.begin(info));
            self.open = new_revision.map(|revision| OpenRevision { revision, pending: Vec::new() });
        }
        self.open.as_mut().ok_or_else(|| damaged("the key namespace is missing"))
    }

    /// Advances to a revision that has no changes.
    fn skip_empty_revision(
        &mut self,
        context: &mut ApplyContext<'_, '_>,
        number: u64,
    ) -> Result<(), ImportError> {
        self.finish_revision(context)?;
        self.skip_missing(context, number + 1)
    }

    /// Skips the missing revisions before `next`. A large gap is recorded as an earlier restore's revision
    /// bump.
    fn skip_missing(&mut self, context: &mut ApplyContext<'_, '_>, next: u64) -> Result<(), ImportError> {
        let (_, last_known) = last_revisions(context);
        let missing = next.saturating_sub(last_known + 1);
        if missing > HOLES_MAX {
            context.settings.set_gap(signed(last_known), signed(next));
        } else {
            self.holes += missing;
        }
        if self.holes > HOLES_MAX {
            return Err(damaged("revisions are missing"));
        }
        context.transaction.skip_to(context.keys, next - 1);
        Ok(())
    }

    /// Writes and finishes the open revision.
    pub(super) fn finish_revision(&mut self, context: &mut ApplyContext<'_, '_>) -> Result<(), ImportError> {
        if let Some(mut open) = self.open.take() {
            open.write(context)?;
            context.transaction.finish(&open.revision);
            // Advance even if the revision had no net effect.
            context.transaction.skip_to(context.keys, open.revision.number());
        }
        Ok(())
    }
}

/// Returns the last written revision, and the greater of that and the compaction revision.
pub(super) fn last_revisions(context: &ApplyContext<'_, '_>) -> (u64, u64) {
    let last = context.transaction.namespace(context.keys).map_or(FIRST_REVISION, |info| info.revision);
    (last, last.max(unsigned(context.settings.compacted)))
}

impl OpenRevision {
    /// Writes the last buffered row of each key.
    fn write(&mut self, context: &mut ApplyContext<'_, '_>) -> Result<(), ImportError> {
        let rows = std::mem::take(&mut self.pending);
        let mut last = BTreeMap::new();
        let mut duplicates = BTreeSet::new();
        for (index, (kv, _)) in rows.iter().enumerate() {
            if last.insert(kv.key.clone(), index).is_some() {
                duplicates.insert(kv.key.clone());
            }
        }
        for (index, (kv, is_tombstone)) in rows.into_iter().enumerate() {
            if last.get(&kv.key) == Some(&index) {
                let is_duplicate = duplicates.contains(&kv.key);
                self.change(context, &kv, is_tombstone, is_duplicate)?;
            }
        }
        Ok(())
    }

    fn change(
        &mut self,
        context: &mut ApplyContext<'_, '_>,
        kv: &KeyValue,
        is_tombstone: bool,
        is_duplicate: bool,
    ) -> Result<(), ImportError> {
        let existing = context.transaction.get(context.keys, &kv.key)?;
        let existing = existing.map(|stored| ExistingRecord::decode(kv.key.clone(), &stored)).transpose()?;
        if existing.as_ref().is_some_and(|existing| existing.current.version == self.revision.number()) {
            return Err(damaged("the revision changes a key twice"));
        }
        // A key created and deleted in the same revision was never visible.
        if is_tombstone && is_duplicate && existing.is_none() {
            return Ok(());
        }
        let header = Header {
            create_revision: unsigned(kv.create_revision),
            version: unsigned(kv.version),
            lease: if is_tombstone { 0 } else { kv.lease },
        };
        let row = (!is_tombstone).then(|| header.encode(&kv.value));
        let current = existing.as_ref().map(|existing| existing.current);
        context.transaction.write(&mut self.revision, &kv.key, row, current);
        context.update_gates(&kv.key, !is_tombstone);
        context.reattach(&kv.key, existing.map_or(0, |existing| existing.header.lease), header.lease)?;
        Ok(())
    }
}
