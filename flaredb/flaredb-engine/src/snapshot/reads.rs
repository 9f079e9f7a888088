//! Point-in-time reads of a snapshot, for exports to other formats.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::Snapshot;
use crate::{
    Engine, EventBatch, EventLimits, NamespaceInfo, ReadError, RecordView, Span, aux_rows, engine::RAW,
    events::events_in, keys, visit::visit_in,
};

impl Snapshot {
    /// Looks up a namespace by name.
    pub fn namespace(&self, name: &str) -> Option<&NamespaceInfo> {
        self.namespaces.iter().find(|info| info.name == name)
    }

    /// Like [`Region::visit`](crate::Region::visit), on this snapshot.
    ///
    /// # Errors
    /// If the revision is compacted or in the future, or the state cannot be read.
    pub fn visit(
        &self,
        namespace: &NamespaceInfo,
        span: &Span,
        mut visitor: impl FnMut(RecordView<'_>) -> ControlFlow<()>,
    ) -> Result<u64, ReadError> {
        self.view
            .with_dependent(|_, view| visit_in(&self.engine, view, namespace, span, &mut visitor))
            .inspect_err(|error| self.engine.report_read(error))
    }

    /// Like [`Region::events`](crate::Region::events), on this snapshot and for all keys.
    ///
    /// # Errors
    /// If `from` is not retained, or the state cannot be read.
    pub fn events(
        &self,
        namespace: &NamespaceInfo,
        from: u64,
        limits: EventLimits,
    ) -> Result<EventBatch, ReadError> {
        self.view
            .with_dependent(|_, view| events_in(&self.engine, view, namespace, from, limits))
            .inspect_err(|error| self.engine.report_read(error))
    }

    /// Like [`Region::aux_rows`](crate::Region::aux_rows), on this snapshot.
    pub fn aux_rows(
        &self,
        namespace: &NamespaceInfo,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
        self.view
            .with_dependent(|_, view| {
                let options = Engine::total_order_before(keys::record(namespace.id, end));
                let rows = view.raw_iterator_cf_opt(self.engine.family(RAW)?, options);
                Ok(aux_rows::read(rows, &keys::record(namespace.id, start), limit)?)
            })
            .inspect_err(|error| self.engine.report_read(error))
    }
}
