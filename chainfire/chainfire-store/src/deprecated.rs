//! Deprecated aliases for released names.

use bytes::Bytes;
use chainfire_proto::KeyRange;
use flaredb_engine::Snapshot;

use crate::{
    Store, StoreError,
    backend::{Export, ExportError, Scratch},
};

/// Former name of [`crate::backend::RevisionBump`].
#[deprecated(note = "use `RevisionBump`")]
pub use crate::backend::RevisionBump as GoOn;

impl Export {
    /// Former name of [`Self::new`].
    #[deprecated(note = "use `new`")]
    pub fn of(snapshot: Snapshot, scratch: Scratch) -> Result<Self, ExportError> {
        Self::new(snapshot, scratch)
    }
}

impl Store {
    /// Former name of [`Self::needs_revision_bump`].
    #[deprecated(note = "use `needs_revision_bump`")]
    pub fn has_to_leap(&self) -> Result<bool, StoreError> {
        self.needs_revision_bump()
    }

    /// Former name of [`Self::first_chunk_end`].
    #[deprecated(note = "use `first_chunk_end`")]
    pub fn cut(&self, range: &KeyRange) -> Result<Option<Bytes>, StoreError> {
        self.first_chunk_end(range)
    }
}
