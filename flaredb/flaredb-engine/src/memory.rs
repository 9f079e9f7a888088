//! Memory and file size statistics of the database.

use rocksdb::{
    DEFAULT_COLUMN_FAMILY_NAME,
    properties::{self, PropName},
};

use crate::{
    Engine, EngineError,
    engine::{FAMILIES, META},
};

/// RocksDB's memory usage. Excludes the regions' recent-writes caches
/// ([`crate::Region::recent_cache_bytes`]).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    /// The block cache: data, index and filter blocks.
    pub block_cache_bytes: u64,
    /// Memtables, including flushed ones that readers still pin.
    pub memtables_bytes: u64,
    /// Memory that open SST files use outside the block cache.
    pub table_readers_bytes: u64,
}

impl Engine {
    /// Returns the current memory usage.
    pub fn memory(&self) -> Result<Memory, EngineError> {
        let mut memory = Memory {
            // All column families share one block cache.
            block_cache_bytes: self.property(META, properties::BLOCK_CACHE_USAGE)?,
            ..Memory::default()
        };
        for name in FAMILIES.into_iter().chain([DEFAULT_COLUMN_FAMILY_NAME]) {
            memory.memtables_bytes += self.property(name, properties::SIZE_ALL_MEM_TABLES)?;
            memory.table_readers_bytes += self.property(name, properties::ESTIMATE_TABLE_READERS_MEM)?;
        }
        Ok(memory)
    }

    /// Returns the total size of the SST files.
    pub fn files_bytes(&self) -> Result<u64, EngineError> {
        FAMILIES.into_iter().map(|name| self.property(name, properties::TOTAL_SST_FILES_SIZE)).sum()
    }

    pub(crate) fn property(&self, family: &'static str, name: &PropName) -> Result<u64, EngineError> {
        let value = self.db.property_int_value_cf(self.family(family)?, name)?;
        value.ok_or(EngineError::Corrupt { what: "properties" })
    }
}
