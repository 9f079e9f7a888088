//! Iterates over a key range without copying values, at the current revision or a retained one.

use std::{
    collections::{BTreeMap, btree_map},
    iter::Peekable,
    ops::ControlFlow::{self, Continue},
};

use bytes::Bytes;

use crate::{
    Engine, EngineError, NamespaceId, NamespaceInfo, ReadError, Region, Transaction, batch::Batch,
    cursor::RecordCursor, engine::CAS, gaps::Report, keys, read::namespace_in,
};

/// A key range at a revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Span {
    /// The start key, inclusive.
    pub start: Bytes,
    /// The end key, exclusive, or `None` for the end of the namespace.
    pub end: Option<Bytes>,
    /// The revision to read, or `None` for the current one.
    pub revision: Option<u64>,
}

/// A record borrowed for the duration of a visitor call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// The record's key.
    pub key: &'a [u8],
    /// The record's value.
    pub value: &'a [u8],
    /// The revision that wrote the record.
    pub version: u64,
}

/// A callback for each record. `Break` stops the iteration.
pub(crate) type Visitor<'a> = dyn FnMut(RecordView<'_>) -> ControlFlow<()> + 'a;

/// A [`Visitor`] that can skip ahead to a key by returning `Continue(Some(key))`.
pub(crate) type SeekingVisitor<'a> = dyn FnMut(RecordView<'_>) -> ControlFlow<(), Option<Bytes>> + 'a;

impl Region {
    /// Calls `visitor` for each record in `span`, in key order and from a consistent view. Returns the
    /// revision that was read.
    ///
    /// Nothing is buffered, so the range can be of any size. The underlying SST files are pinned during the
    /// call.
    ///
    /// # Errors
    /// If the revision is compacted or in the future, the namespace does not exist, or the state cannot be
    /// read.
    pub fn visit(
        &self,
        namespace: NamespaceId,
        span: &Span,
        mut visitor: impl FnMut(RecordView<'_>) -> ControlFlow<()>,
    ) -> Result<u64, ReadError> {
        self.visit_seeking(namespace, span, &mut |record| visitor(record).map_continue(|()| None))
    }

    /// Like [`Region::visit`], but the visitor can skip ahead.
    pub(crate) fn visit_seeking(
        &self,
        namespace: NamespaceId,
        span: &Span,
        visitor: &mut SeekingVisitor<'_>,
    ) -> Result<u64, ReadError> {
        let epoch = self.gaps().epoch();
        let (revision, gaps) = self.guarded_read(|| {
            let view = self.engine().db.snapshot();
            let info = namespace_in(&view, self, namespace)?;
            let cursor = cursor_in(self.engine(), &view, &info, span)?;
            let cursor = RecordCursor { gaps: Some((self.gaps(), epoch)), ..cursor };
            Ok((cursor.revision, cursor.visit(visitor)?))
        })?;
        if !gaps.is_empty() {
            self.report_gaps(Report { namespace, revision, epoch, gaps });
        }
        Ok(revision)
    }
}

/// Visits the records of `span` in a RocksDB snapshot. Returns the revision that was read.
pub(crate) fn visit_in(
    engine: &Engine,
    view: &rocksdb::Snapshot<'_>,
    info: &NamespaceInfo,
    span: &Span,
    visitor: &mut Visitor<'_>,
) -> Result<u64, ReadError> {
    let cursor = cursor_in(engine, view, info, span)?;
    cursor.visit(&mut |record| visitor(record).map_continue(|()| None))?;
    Ok(cursor.revision)
}

fn cursor_in<'a>(
    engine: &'a Engine,
    view: &'a rocksdb::Snapshot<'a>,
    info: &NamespaceInfo,
    span: &'a Span,
) -> Result<RecordCursor<'a>, ReadError> {
    Ok(RecordCursor {
        engine,
        view: Some(view),
        gaps: None,
        namespace: info.id,
        span,
        revision: resolve_revision(info, span.revision)?,
        oldest_revision: info.oldest_revision,
    })
}

impl Transaction<'_> {
    /// Like [`Region::visit`], but includes this transaction's writes, even those of an unfinished revision.
    ///
    /// # Errors
    /// If the revision is compacted or in the future, the namespace does not exist, or the state cannot be
    /// read.
    pub fn visit(
        &self,
        namespace: NamespaceId,
        span: &Span,
        mut visitor: impl FnMut(RecordView<'_>) -> ControlFlow<()>,
    ) -> Result<u64, ReadError> {
        let info = self.namespace(namespace).ok_or(ReadError::NoNamespace(namespace.0))?;
        let revision = resolve_revision(info, span.revision)?;
        self.batch.visit(namespace, span, &mut visitor)?;
        Ok(revision)
    }
}

impl Batch<'_> {
    /// Visits the stored records merged with this batch's pending writes.
    pub(crate) fn visit(
        &self,
        namespace: NamespaceId,
        span: &Span,
        visitor: &mut Visitor<'_>,
    ) -> Result<(), EngineError> {
        let pending = self.pending_writes(namespace, span);
        let mut pending = PendingCursor { rows: pending.into_iter().peekable(), done: false };
        if !self.in_removed_namespace(CAS, &keys::record(namespace, &[])) {
            let cursor = RecordCursor {
                engine: self.engine(),
                view: None,
                gaps: Some((self.gaps, self.gaps.epoch())),
                namespace,
                span,
                revision: span.revision.unwrap_or(u64::MAX),
                oldest_revision: self.table.get(namespace).map_or(u64::MAX, |info| info.oldest_revision),
            };
            let mut visit_stored = |record: RecordView<'_>| match self.has_compacted(namespace, record) {
                true => Continue(None),
                false => pending.visit_through(record, visitor).map_continue(|()| None),
            };
            let gaps = cursor.visit(&mut visit_stored)?;
            // No put is stored after the newest revision, and this batch's puts are cut out when it commits.
            if span.revision.is_none() && !gaps.is_empty() {
                self.gaps.add(gaps, &[]);
            }
        }
        pending.visit_remaining(visitor);
        Ok(())
    }
}

/// A batch's writes by key: version and value, or `None` for a delete.
pub(crate) type PendingWrites = BTreeMap<Bytes, Option<(u64, Bytes)>>;

/// A cursor over the pending writes that have not been visited yet.
struct PendingCursor {
    rows: Peekable<btree_map::IntoIter<Bytes, Option<(u64, Bytes)>>>,
    /// True once the visitor has returned `Break`.
    done: bool,
}

impl PendingCursor {
    /// Visits the pending writes up to the stored `record`, then `record` itself unless one of them
    /// supersedes it.
    fn visit_through(&mut self, record: RecordView<'_>, visitor: &mut Visitor<'_>) -> ControlFlow<()> {
        let mut superseded = false;
        while let Some((key, pending)) = self.rows.next_if(|(key, _)| &**key <= record.key) {
            superseded = key == record.key;
            self.visit_write(&key, pending.as_ref(), visitor)?;
        }
        if superseded {
            return Continue(());
        }
        self.visit_record(record, visitor)
    }

    fn visit_remaining(mut self, visitor: &mut Visitor<'_>) {
        while let Some((key, pending)) = self.rows.next().filter(|_| !self.done) {
            if self.visit_write(&key, pending.as_ref(), visitor).is_break() {
                return;
            }
        }
    }

    fn visit_write(
        &mut self,
        key: &[u8],
        pending: Option<&(u64, Bytes)>,
        visitor: &mut Visitor<'_>,
    ) -> ControlFlow<()> {
        let Some((version, value)) = pending else { return Continue(()) };
        self.visit_record(RecordView { key, value, version: *version }, visitor)
    }

    fn visit_record(&mut self, record: RecordView<'_>, visitor: &mut Visitor<'_>) -> ControlFlow<()> {
        let flow = visitor(record);
        self.done = flow.is_break();
        flow
    }
}

/// Returns the revision to read at, or an error if it is not readable.
fn resolve_revision(info: &NamespaceInfo, revision: Option<u64>) -> Result<u64, ReadError> {
    match revision {
        None => Ok(info.revision),
        Some(requested) if requested > info.revision => {
            Err(ReadError::FutureRevision { requested, newest: info.revision })
        }
        // The revision just before the oldest retained event is still fully readable.
        Some(requested) if requested + 1 < info.oldest_revision => {
            Err(ReadError::TooOld { requested, oldest: info.oldest_revision })
        }
        Some(requested) => match info.migration_gap_end(requested) {
            Some(oldest) => Err(ReadError::TooOld { requested, oldest }),
            None => Ok(requested),
        },
    }
}
