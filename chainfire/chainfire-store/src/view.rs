//! Read views for building responses: the committed store, or the state within a batch of commands.

use std::ops::ControlFlow;

use bytes::Bytes;
use chainfire_proto::{KeyRange, mvccpb::KeyValue};
use flaredb_engine::{EngineError, NamespaceId, RecordView, Region, Span, Transaction, Versioned};

use crate::{
    StoreError,
    number::unsigned,
    record,
    store::{FIRST_REVISION, KEYS},
};

/// A callback for each record of a scan. Returns whether to continue.
pub(crate) type Visitor<'a> = dyn FnMut(RecordView<'_>) -> ControlFlow<()> + 'a;

/// Read access to records.
pub(crate) trait View {
    /// Returns a key's current record and the revision at which it was read.
    fn get(&mut self, key: &[u8]) -> Result<(Option<Versioned>, u64), StoreError>;

    /// The view's latest revision, even when older ones are read.
    fn revision(&self) -> u64;

    /// Visits the records of a span at a single revision, and returns that revision.
    fn visit(&mut self, span: &Span, visitor: &mut Visitor<'_>) -> Result<u64, StoreError>;
}

/// The committed state, as readers see it.
pub(crate) struct CommittedView<'a> {
    pub(crate) region: &'a Region,
    pub(crate) keys: NamespaceId,
}

impl View for CommittedView<'_> {
    fn get(&mut self, key: &[u8]) -> Result<(Option<Versioned>, u64), StoreError> {
        Ok(self.region.get(self.keys, key)?)
    }

    fn revision(&self) -> u64 {
        self.region.namespace(KEYS).map_or(FIRST_REVISION, |info| info.revision)
    }

    fn visit(&mut self, span: &Span, visitor: &mut Visitor<'_>) -> Result<u64, StoreError> {
        Ok(self.region.visit(self.keys, span, visitor)?)
    }
}

/// The state as seen by the command being applied.
pub(crate) struct ApplyView<'a, 'b> {
    pub(crate) transaction: &'a mut Transaction<'b>,
    pub(crate) keys: NamespaceId,
    /// The revision that the command is writing, if any.
    pub(crate) unfinished: Option<u64>,
}

impl View for ApplyView<'_, '_> {
    fn get(&mut self, key: &[u8]) -> Result<(Option<Versioned>, u64), StoreError> {
        Ok((self.transaction.get(self.keys, key)?, self.revision()))
    }

    fn revision(&self) -> u64 {
        let finished = || self.transaction.namespace(self.keys).map_or(FIRST_REVISION, |info| info.revision);
        self.unfinished.unwrap_or_else(finished)
    }

    fn visit(&mut self, span: &Span, visitor: &mut Visitor<'_>) -> Result<u64, StoreError> {
        let revision = self.transaction.visit(self.keys, span, visitor)?;
        Ok(self.unfinished.filter(|_| span.revision.is_none()).unwrap_or(revision))
    }
}

/// Converts a key range to an engine span. A `revision` of 0 or less means the current one.
pub(crate) fn span(range: &KeyRange, revision: i64) -> Span {
    let start = range.start().clone();
    let end = match range {
        KeyRange::One(key) => Some([key, &[0][..]].concat().into()),
        KeyRange::Between(_, end) => Some(end.clone()),
        KeyRange::From(_) => None,
    };
    Span { start, end, revision: (revision > 0).then(|| unsigned(revision)) }
}

/// Visits a range's current records as etcd key-value pairs, until `visitor` breaks.
pub(crate) fn records(
    view: &mut impl View,
    range: &KeyRange,
    mut visitor: impl FnMut(KeyValue, usize) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    if let KeyRange::One(key) = range {
        if let Some(stored) = view.get(key)?.0 {
            let _stopped =
                visitor(record::from_row(key.clone(), &stored.value, stored.version)?, stored.value.len());
        }
        return Ok(());
    }
    let mut failure: Option<EngineError> = None;
    view.visit(&span(range, 0), &mut |row| match record::from_view(row) {
        Ok(kv) => visitor(kv, row.value.len()),
        Err(error) => {
            failure = Some(error);
            ControlFlow::Break(())
        }
    })?;
    failure.map_or(Ok(()), |error| Err(error.into()))
}

/// A size in records and bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Extent {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

/// Selects which parts of a range are measured.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CountOptions {
    /// Only this number of leading records is counted.
    pub(crate) records_max: usize,
    /// Whether values count in addition to keys.
    pub(crate) values: bool,
}

/// Measures a range at a revision. Stops as soon as the size exceeds `limit`.
pub(crate) fn extent(
    view: &mut impl View,
    range: &KeyRange,
    revision: i64,
    options: CountOptions,
    limit: Extent,
) -> Result<Extent, StoreError> {
    let mut extent = Extent::default();
    view.visit(&span(range, revision), &mut |row| {
        if extent.records == options.records_max {
            return ControlFlow::Break(());
        }
        extent.records += 1;
        extent.bytes += row.key.len() + if options.values { row.value.len() } else { 0 };
        if extent.records > limit.records || extent.bytes > limit.bytes {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    Ok(extent)
}

/// Builds a key range from a request's fields.
pub(crate) fn range_of(key: &Bytes, range_end: &Bytes) -> KeyRange {
    KeyRange::new(key.clone(), range_end.clone())
}
