//! The one RocksDB of a node, shared by its regions.

use std::{path::Path, sync::Arc};

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB, DBCompressionType,
    DEFAULT_COLUMN_FAMILY_NAME, FlushOptions, ReadOptions, SliceTransform, WriteBatch, WriteBufferManager,
    WriteOptions, properties,
};

use crate::{
    EngineError, OpenError, Region,
    integrity::{self, DamageListener},
    keys,
};

/// The column families, in the order in which snapshots hold them.
pub(crate) const FAMILIES: [&str; 5] = ["meta", "cas", "hist", "ids", "raw"];
pub(crate) const META: &str = "meta";
pub(crate) const CAS: &str = "cas";
pub(crate) const HIST: &str = "hist";
pub(crate) const IDS: &str = "ids";
pub(crate) const RAW: &str = "raw";

/// Bits of a Bloom filter for each key: one lookup in a hundred reads a block in vain.
const BLOOM_BITS: f64 = 10.0;
const BLOCK_BYTES: usize = 16 << 10;
const MEMTABLE_BYTES: usize = 32 << 20;
/// With less memory than this for writes that are not on disk yet, files would be small and merged all the time.
const MEMTABLES_BYTES_MIN: usize = 32 << 20;
/// Where files are merged no further: RocksDB has seven levels.
const LAST_LEVEL: i32 = 6;
/// Flushed files of a family that nothing has merged yet. RocksDB begins to merge them when there are 4, and from 20 on it slows
/// writes down and lets flushes wait.
const UNMERGED_MAX: usize = 8;
/// Size of a file on a small disk; elsewhere it is 64 MiB. A step of merging rewrites about ten of them at once, and needs room
/// for as long.
const SMALL_FILE_BYTES: u64 = 4 << 20;

/// When a write is on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// After [`Region::flush`]; until then the log that the entries came from must be kept.
    Flushed,
    /// When [`Region::apply`] returns: RocksDB's own log is synced each time.
    Synced,
}

/// How to open a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// When a write is on disk.
    pub durability: Durability,
    /// Memory for what is kept to be fast: a third for what each region remembers of its writes, the rest for blocks
    /// of files with their indices and filters, and for writes that are not on disk yet, which may take a third of all
    /// and at least 32 MiB.
    pub memory_bytes: u64,
    /// Files that are kept open; others are opened when something is read from them.
    pub files_max: u32,
    /// Whether the disk is small. Files are then merged in small steps, which need little free room, at the price of more files
    /// and more work.
    pub small_disk: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { durability: Durability::Flushed, memory_bytes: 256 << 20, files_max: 256, small_disk: false }
    }
}

/// A region's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegionId(pub u64);

/// The database of a node. Clones share it.
#[derive(Clone)]
pub struct Engine {
    pub(crate) db: Arc<DB>,
    pub(crate) durability: Durability,
    pub(crate) recent_bytes_max: usize,
    pub(crate) damage_listener: Arc<DamageListener>,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("path", &self.db.path()).finish_non_exhaustive()
    }
}

impl Engine {
    /// Opens the database in `path`, which is made if it is not there.
    ///
    /// # Errors
    /// When another process has it open, or it cannot be read or written.
    pub fn open(path: &Path, options: Options) -> Result<Self, OpenError> {
        integrity::check_current(path)?;
        let mut database = rocksdb::Options::default();
        database.create_if_missing(true);
        database.create_missing_column_families(true);
        // Without a log of its own, only a flush of all families together keeps them in step.
        database.set_atomic_flush(options.durability == Durability::Flushed);
        database.set_keep_log_file_num(4);
        database.set_max_background_jobs(2);
        database.set_max_open_files(i32::try_from(options.files_max).unwrap_or(i32::MAX));
        let memory_bytes = usize::try_from(options.memory_bytes).unwrap_or(usize::MAX);
        let recent_bytes_max = memory_bytes / 3;
        let cache = Cache::new_lru_cache(memory_bytes - recent_bytes_max);
        // What writes take is charged to the cache, which makes room for it.
        database.set_write_buffer_manager(&WriteBufferManager::new_write_buffer_manager_with_cache(
            (memory_bytes / 3).max(MEMTABLES_BYTES_MIN),
            false,
            cache.clone(),
        ));
        // The family that nothing is in counts as well: after a full disk, RocksDB goes on only when there is room for
        // the largest memtable of all, and the default is 64 MiB, as much as the server holds in reserve.
        let all = FAMILIES.into_iter().chain([DEFAULT_COLUMN_FAMILY_NAME]);
        let families =
            all.map(|name| ColumnFamilyDescriptor::new(name, family(name, &cache, options.small_disk)));
        let db = DB::open_cf_descriptors(&database, path, families)
            .map_err(|source| OpenError::new(path, source))?;
        Ok(Self {
            db: Arc::new(db),
            durability: options.durability,
            recent_bytes_max,
            damage_listener: Arc::default(),
        })
    }

    /// From now on no file of the folder is removed, so that it can be copied while it is in use: what the copied
    /// manifest names is there.
    ///
    /// # Errors
    /// When RocksDB refuses.
    pub fn keep_files(&self) -> Result<(), EngineError> {
        Ok(self.db.disable_file_deletions()?)
    }

    /// The region with this number, empty if it is new.
    ///
    /// # Errors
    /// When its rows are damaged.
    pub fn region(&self, id: RegionId) -> Result<Region, EngineError> {
        Region::load(self.clone(), id).inspect_err(|error| self.report(error))
    }

    pub(crate) fn family(&self, name: &'static str) -> Result<&ColumnFamily, EngineError> {
        self.db.cf_handle(name).ok_or(EngineError::Corrupt { what: "column families" })
    }

    /// Rows of `cas` in the order of keys, across records.
    pub(crate) fn in_order() -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        options
    }

    /// The same, up to a row that is not wanted any more. Whoever reads without such an end passes over all that was deleted
    /// behind the last row that it wants.
    pub(crate) fn in_order_before(end: Vec<u8>) -> ReadOptions {
        let mut options = Self::in_order();
        options.set_iterate_upper_bound(end);
        options
    }

    pub(crate) fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        let mut options = WriteOptions::default();
        match self.durability {
            Durability::Flushed => options.disable_wal(true),
            Durability::Synced => options.set_sync(true),
        }
        self.db.write_opt(batch, &options).map_err(EngineError::from).inspect_err(|error| self.report(error))
    }

    /// Everything written so far is on disk when this returns.
    pub(crate) fn flush(&self) -> Result<(), EngineError> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let families = FAMILIES.iter().map(|name| self.family(name)).collect::<Result<Vec<_>, _>>()?;
        let flushed = self.db.flush_cfs_opt(&families, &options);
        flushed.map_err(EngineError::from).inspect_err(|error| self.report(error))
    }

    /// Whether a deletion is not where files are merged no further, so that what it deletes may still be there.
    pub(crate) fn has_to_merge(&self) -> Result<bool, EngineError> {
        let files = self.db.live_files()?;
        if files.iter().any(|file| file.num_deletions > 0 && file.level < LAST_LEVEL) {
            return Ok(true);
        }
        let unflushed = |name| self.property(name, properties::NUM_DELETES_ACTIVE_MEM_TABLE);
        Ok(FAMILIES.into_iter().map(unflushed).sum::<Result<u64, _>>()? > 0)
    }

    /// Whether flushes make files faster than they are merged.
    pub(crate) fn is_behind(&self) -> Result<bool, EngineError> {
        let files = self.db.live_files()?;
        let is_unmerged = |name: &str| {
            files.iter().filter(|file| file.level == 0 && file.column_family_name == name).count()
                >= UNMERGED_MAX
        };
        Ok(FAMILIES.into_iter().any(is_unmerged))
    }

    /// Merges all files with those that delete something of them.
    pub(crate) fn merge(&self) -> Result<(), EngineError> {
        let mut options = CompactOptions::default();
        // RocksDB's own merges go on beside it, or writes would have to wait.
        options.set_exclusive_manual_compaction(false);
        for name in FAMILIES {
            self.db.compact_range_cf_opt(self.family(name)?, None::<&[u8]>, None::<&[u8]>, &options);
        }
        Ok(())
    }
}

fn family(name: &str, cache: &Cache, small_disk: bool) -> rocksdb::Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(BLOCK_BYTES);
    blocks.set_bloom_filter(BLOOM_BITS, false);
    // Beside the cache, they would grow with the data.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
    // Every read looks into the youngest files.
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut options = rocksdb::Options::default();
    if name == CAS {
        // Who wants the newest version of a record knows no row of it, so the filters are of records, not of rows.
        options.set_prefix_extractor(SliceTransform::create(
            "record",
            keys::record_part,
            Some(keys::is_version),
        ));
        blocks.set_whole_key_filtering(false);
    }
    options.set_block_based_table_factory(&blocks);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    if small_disk {
        // After a step that found the disk full, RocksDB merges nothing until there is room for all that it wanted to merge.
        options.set_target_file_size_base(SMALL_FILE_BYTES);
        options.set_max_bytes_for_level_base(4 * SMALL_FILE_BYTES);
        options.set_max_compaction_bytes(8 * SMALL_FILE_BYTES);
    }
    options
}

#[cfg(test)]
mod tests {
    use std::{fs, path::PathBuf};

    use bytes::Bytes;

    use super::*;
    use crate::Applied;

    #[test]
    fn files_that_nothing_merges_are_noticed_before_they_hold_up_flushes() {
        let folder = tempfile::tempdir().unwrap();
        let engine = Engine::open(folder.path(), Options::default()).unwrap();
        let meta = engine.family(META).unwrap();
        engine.db.set_options_cf(meta, &[("disable_auto_compactions", "true")]).unwrap();
        let region = engine.region(RegionId(1)).unwrap();
        for index in 1..=8 {
            assert!(!region.is_behind().unwrap(), "{index}");
            region.apply(&[], Applied { index, host: Bytes::new() }).unwrap();
            region.flush().unwrap();
        }
        assert!(region.is_behind().unwrap());
        region.merge().unwrap();
        assert!(!region.is_behind().unwrap());
    }

    #[test]
    fn database_of_more_files_than_may_be_open_closes_some() {
        let folder = tempfile::tempdir().unwrap();
        // With a lower bound, RocksDB keeps as many all the same: one for each part of its cache.
        let options = Options { files_max: 64, ..Options::default() };
        let engine = Engine::open(folder.path(), options).unwrap();
        let families = FAMILIES.map(|name| engine.family(name).unwrap());
        for family in families {
            engine.db.set_options_cf(family, &[("disable_auto_compactions", "true")]).unwrap();
        }
        for number in 0..16_u8 {
            let mut batch = WriteBatch::default();
            for family in families {
                batch.put_cf(family, [number], b"");
            }
            engine.write(batch).unwrap();
            engine.flush().unwrap();
        }
        assert_eq!(engine.db.live_files().unwrap().len(), 80);
        let own = folder.path().canonicalize().unwrap();
        let is_own =
            |file: &PathBuf| file.starts_with(&own) && file.extension().is_some_and(|it| it == "sst");
        let open = fs::read_dir("/proc/self/fd").unwrap();
        let open = open.filter_map(|open| fs::read_link(open.ok()?.path()).ok());
        let open = open.filter(is_own).count();
        assert!((1..=64).contains(&open), "{open} of 80 files are open");
    }
}
