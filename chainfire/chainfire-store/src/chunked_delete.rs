//! Splits a range that is too large for one delete command into chunks, so that no command blocks other
//! writes for long.

use std::ops::ControlFlow;

use bytes::Bytes;
use chainfire_proto::KeyRange;

use crate::{
    Store, StoreError,
    view::{self, CommittedView, Extent, View as _},
};

/// A chunk stays well below the limits for one command.
const CHUNK_BYTES_MAX: usize = 16 << 20;
const CHUNK_PERCENT_OF_KEY_LIMIT: usize = 40;

impl Store {
    /// Returns the exclusive end of the range's first chunk according to this replica, or `None` if the range
    /// fits in one chunk.
    pub fn first_chunk_end(&self, range: &KeyRange) -> Result<Option<Bytes>, StoreError> {
        let Some(info) = self.namespace() else { return Ok(None) };
        let records_max = self.key_limit() * CHUNK_PERCENT_OF_KEY_LIMIT / 100;
        let mut extent = Extent::default();
        let mut chunk_end = None;
        let mut view = CommittedView { region: self.region(), keys: info.id };
        view.visit(&view::span(range, 0), &mut |row| {
            if extent.records == records_max || extent.bytes > CHUNK_BYTES_MAX {
                chunk_end = Some(Bytes::copy_from_slice(row.key));
                return ControlFlow::Break(());
            }
            extent.records += 1;
            extent.bytes += row.key.len();
            ControlFlow::Continue(())
        })?;
        Ok(chunk_end)
    }
}
