//! The Strong records that a batch has written so far.
//!
//! Few batches read a range, so the records are put in key order only when one does.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use foldhash::fast::RandomState;

use crate::{NamespaceId, Span, fingerprint::Fingerprint, visit::PendingWrites};

/// A record's version and value, or `None` if it was deleted.
type State = Option<(u64, Bytes)>;

struct Record {
    fingerprint: Fingerprint,
    namespace: NamespaceId,
    key: Bytes,
    state: State,
}

#[derive(Default)]
pub(crate) struct PendingRecords {
    records: Vec<Record>,
    positions: HashMap<Fingerprint, usize, RandomState>,
    /// The positions of the leading records, as many as existed at the last range read. The mutex keeps
    /// [`crate::Transaction`] `Sync`, as it was released.
    ordered: Mutex<BTreeMap<(NamespaceId, Bytes), usize>>,
}

impl PendingRecords {
    pub(crate) fn insert(&mut self, namespace: NamespaceId, key: &Bytes, state: State) {
        let fingerprint = Fingerprint::new(namespace, key);
        let position = *self.positions.entry(fingerprint).or_insert(self.records.len());
        match self.records.get_mut(position) {
            Some(record) => record.state = state,
            None => self.records.push(Record { fingerprint, namespace, key: key.clone(), state }),
        }
    }

    pub(crate) fn get(&self, fingerprint: Fingerprint) -> Option<&State> {
        self.positions.get(&fingerprint).map(|position| &self.records[*position].state)
    }

    /// Returns the newest state of the records in `span`, whatever its revision.
    pub(crate) fn range(&self, namespace: NamespaceId, span: &Span) -> PendingWrites {
        let mut ordered = self.ordered.lock().unwrap_or_else(PoisonError::into_inner);
        for (position, record) in self.records.iter().enumerate().skip(ordered.len()) {
            ordered.insert((record.namespace, record.key.clone()), position);
        }
        ordered
            .range((namespace, span.start.clone())..)
            .take_while(|((id, key), _)| *id == namespace && span.end.as_ref().is_none_or(|end| key < end))
            .map(|((_, key), position)| (key.clone(), self.records[*position].state.clone()))
            .collect()
    }

    pub(crate) fn remove_namespace(&mut self, namespace: NamespaceId) {
        for record in std::mem::take(self).records {
            if record.namespace != namespace {
                self.insert(record.namespace, &record.key, record.state);
            }
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Fingerprint, &State)> {
        self.records.iter().map(|record| (record.fingerprint, &record.state))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const fn assert_sync<T: Sync>() {}
    const _: () = assert_sync::<crate::Transaction<'_>>();

    proptest! {
        #[test]
        fn records_match_an_ordered_map(
            steps in vec((0..10, 1..3_u32, vec(0..3_u8, 0..3), proptest::option::of(vec(0..3_u8, 0..3))), 0..60),
        ) {
            let mut records = PendingRecords::default();
            let mut models = BTreeMap::<NamespaceId, PendingWrites>::new();
            for (version, (action, namespace, key, other)) in (1..).zip(steps) {
                let namespace = NamespaceId(namespace);
                let key = Bytes::from(key);
                let other = other.map(Bytes::from);
                let model = models.entry(namespace).or_default();
                prop_assert_eq!(records.get(Fingerprint::new(namespace, &key)), model.get(&key));
                match action {
                    0 => {
                        records.remove_namespace(namespace);
                        model.clear();
                    }
                    1..=3 => {
                        let mut expected = model.clone().split_off(&key);
                        expected.retain(|key, _| other.as_ref().is_none_or(|end| key < end));
                        let span = Span { start: key, end: other, revision: None };
                        prop_assert_eq!(records.range(namespace, &span), expected);
                    }
                    _ => {
                        let state = other.map(|value| (version, value));
                        records.insert(namespace, &key, state.clone());
                        model.insert(key, state);
                    }
                }
            }
        }
    }
}
