//! Deprecated aliases for released names.

use flaredb_proto::v1::Move;

use crate::{EngineError, NamespaceInfo, Region};

impl NamespaceInfo {
    /// Former name of [`Self::blocking_move`].
    #[deprecated(note = "use `blocking_move`")]
    pub fn away(&self) -> Option<&Move> {
        self.blocking_move()
    }

    /// Former name of [`Self::oldest_stored_revision`].
    #[deprecated(note = "use `oldest_stored_revision`")]
    pub fn oldest_left(&self) -> u64 {
        self.oldest_stored_revision()
    }

    /// Former name of [`Self::is_compacting`].
    #[deprecated(note = "use `is_compacting`")]
    pub fn is_forgetting(&self) -> bool {
        self.is_compacting()
    }
}

impl Region {
    /// Former name of [`Self::is_compaction_lagging`].
    #[deprecated(note = "use `is_compaction_lagging`")]
    pub fn is_behind(&self) -> Result<bool, EngineError> {
        self.is_compaction_lagging()
    }

    /// Former name of [`Self::recent_cache_bytes`].
    #[deprecated(note = "use `recent_cache_bytes`")]
    pub fn remembered_bytes(&self) -> u64 {
        self.recent_cache_bytes()
    }
}
