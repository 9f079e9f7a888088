//! Tracks the writes whose replay may differ from their original outcome.
//!
//! The log holds commands, not their outcomes. A compare on a lost record is assumed to have held, as most do.
//! If it did not, the namespace's later revisions are shifted, and compares on them fail. Every key that is
//! written from then on is therefore in doubt.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use flaredb_engine::{
    NamespaceId, ReadError, Region,
    salvage::{Damage, KeyRange},
};

/// Beyond this number of ranges, whole namespaces are in doubt.
const WRITES_MAX: usize = 10_000;

/// The unreliable records of a state, and the replayed writes that may depend on them.
#[derive(Debug)]
#[non_exhaustive]
pub struct Doubts {
    state: Region,
    lost: Vec<KeyRange>,
    /// The revision of each namespace before the replay.
    revisions: BTreeMap<NamespaceId, u64>,
    /// The namespaces in which a command may have had another outcome.
    tainted: BTreeSet<NamespaceId>,
    pub(super) writes: BTreeSet<KeyRange>,
}

impl Doubts {
    pub(super) fn new(state: &Region, damage: &Damage, has_aux_rows: bool) -> Self {
        let aux_rows = damage.aux_rows.iter().filter(|_| has_aux_rows);
        Self {
            state: state.clone(),
            lost: damage.records.clone(),
            revisions: state.namespaces().iter().map(|info| (info.id, info.revision)).collect(),
            tainted: damage.ids.iter().chain(aux_rows).copied().collect(),
            writes: BTreeSet::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.tainted.is_empty()
    }

    /// Notes that a command's outcome depends on a record. Returns true if the record is unreliable.
    pub fn read(&mut self, namespace: NamespaceId, key: &Bytes) -> Result<bool, ReadError> {
        if !self.is_lost(&one_key(namespace, key)) || !self.has_namespace(namespace) {
            return Ok(false);
        }
        let (record, _) = self.state.get(namespace, key)?;
        let is_rewritten =
            record.is_some_and(|record| Some(&record.version) > self.revisions.get(&namespace));
        if !is_rewritten {
            self.tainted.insert(namespace);
        }
        Ok(!is_rewritten)
    }

    /// Notes that a command's outcome depends on the records in a range.
    pub fn read_range(&mut self, range: &KeyRange) {
        if self.is_lost(range) {
            self.tainted.insert(range.namespace);
        }
    }

    /// Notes that a command writes a record, after all its reads were noted.
    pub fn write(&mut self, namespace: NamespaceId, key: &Bytes) {
        self.write_range(one_key(namespace, key));
    }

    /// Like [`Doubts::write`], for a range.
    pub fn write_range(&mut self, range: KeyRange) {
        if !self.tainted.contains(&range.namespace) {
            return;
        }
        let whole = KeyRange::new(range.namespace, None, None);
        if self.writes.len() >= WRITES_MAX {
            self.writes.retain(|write| write.namespace != range.namespace);
            self.writes.insert(whole);
        } else if !self.writes.contains(&whole) {
            self.writes.insert(range);
        }
    }

    fn is_lost(&self, range: &KeyRange) -> bool {
        self.lost.iter().any(|lost| lost.overlaps(range))
    }

    fn has_namespace(&self, namespace: NamespaceId) -> bool {
        self.state.namespaces().iter().any(|info| info.id == namespace)
    }
}

fn one_key(namespace: NamespaceId, key: &Bytes) -> KeyRange {
    // A copy, because the key shares the buffer of its whole command.
    let key = Bytes::copy_from_slice(key);
    KeyRange::new(namespace, Some(key.clone()), Some(key))
}
