//! Point-in-time reads of a snapshot, for exports to other formats.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::Snapshot;
use crate::{
    Engine, EventBatch, EventLimits, NamespaceInfo, ReadError, RecordView, Span, aux_rows, engine::RAW,
    events::events_in, keys, visit::visit_in,
};

impl Snapshot {
    /// The namespace of that name.
    pub fn namespace(&self, name: &str) -> Option<&NamespaceInfo> {
        self.namespaces.iter().find(|info| info.name == name)
    }

    /// As [`Region::visit`](crate::Region::visit).
    ///
    /// # Errors
    /// When the revision is not retained or not reached, or the state cannot be read.
    pub fn visit(
        &self,
        namespace: &NamespaceInfo,
        span: &Span,
        mut look: impl FnMut(RecordView<'_>) -> ControlFlow<()>,
    ) -> Result<u64, ReadError> {
        self.view
            .with_dependent(|_, view| visit_in(&self.engine, view, namespace, span, &mut look))
            .inspect_err(|error| self.engine.report_read(error))
    }

    /// What the revisions from `from` on did, as [`Region::events`](crate::Region::events).
    ///
    /// # Errors
    /// When `from` is not retained, or the state cannot be read.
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

    /// As [`Region::aux_rows`](crate::Region::aux_rows).
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn aux_rows(
        &self,
        namespace: &NamespaceInfo,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
        self.view
            .with_dependent(|_, view| {
                let end = Engine::in_order_before(keys::record(namespace.id, end));
                let rows = view.raw_iterator_cf_opt(self.engine.family(RAW)?, end);
                Ok(aux_rows::read(rows, &keys::record(namespace.id, start), limit)?)
            })
            .inspect_err(|error| self.engine.report_read(error))
    }
}
