//! A node's RocksDB instance, shared by its regions.

use std::{path::Path, sync::Arc};

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB,
    DBCompressionType, DEFAULT_COLUMN_FAMILY_NAME, Env, FlushOptions, ReadOptions, SliceTransform,
    WriteBatch, WriteBufferManager, WriteOptions, properties,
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

/// Bloom filter bits per key, for a false positive rate of 1%.
const BLOOM_BITS: f64 = 10.0;
const BLOCK_BYTES: usize = 16 << 10;
/// A get that misses the cache reads, checks and decompresses a whole block.
const RECORD_BLOCK_BYTES: usize = 4 << 10;
/// This many index keys share their prefixes, so that the index of small blocks still fits the cache.
const INDEX_RESTART_INTERVAL: i32 = 8;
/// The share of a memtable that its filter takes.
const MEMTABLE_FILTER_RATIO: f64 = 0.01;
const MEMTABLE_BYTES: usize = 32 << 20;
/// Minimum total memtable budget. Less would produce small SST files and constant compaction.
const MEMTABLES_BYTES_MIN: usize = 32 << 20;
/// The bottommost of RocksDB's seven levels.
const LAST_LEVEL: i32 = 6;
/// The number of L0 files at which RocksDB compacts by default.
const L0_TRIGGER: usize = 4;
/// The same for `cas`. Its writes are scattered, so each compaction of L0 rewrites the whole next level.
const RECORDS_L0_TRIGGER: usize = 8;
/// With this many L0 files beyond the trigger, compaction is considered to be lagging. At 20 files RocksDB
/// throttles writes and stalls flushes.
const L0_BACKLOG_MAX: usize = 4;
/// A batch's rows are sorted, so each insert into the memtable starts its search at the previous one of its
/// namespace. The `rocksdb` crate has no setter for this option.
const INSERT_HINT: &str = "memtable_insert_with_hint_prefix_extractor=fixed:4";
/// Target SST file size on a small disk, instead of 64 MiB. A compaction rewrites about ten files and
/// temporarily needs that much free space.
const SMALL_FILE_BYTES: u64 = 4 << 20;

/// When a write becomes durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// After [`Region::flush`]. Until then, the caller must retain the log entries.
    Flushed,
    /// When [`Region::apply`] returns. RocksDB's WAL is synced on every write.
    Synced,
}

/// Options for [`Engine::open`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// When a write becomes durable.
    pub durability: Durability,
    /// The memory budget. One third is for each region's recent-writes cache. The rest is the block cache,
    /// which includes indexes, filters and memtables. Memtables may use a third of the total, and at least 32
    /// MiB.
    pub memory_bytes: u64,
    /// Maximum number of open files. Other files are opened on demand.
    pub files_max: u32,
    /// Use small compactions, which need little free disk space but produce more files and more work.
    pub small_disk: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { durability: Durability::Flushed, memory_bytes: 256 << 20, files_max: 256, small_disk: false }
    }
}

/// A region's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegionId(pub u64);

/// The database of a node. Clones share it.
#[derive(Clone)]
pub struct Engine {
    pub(crate) db: Arc<DB>,
    pub(crate) durability: Durability,
    pub(crate) recent_bytes_max: usize,
    small_disk: bool,
    pub(crate) damage_listener: Arc<DamageListener>,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("path", &self.db.path()).finish_non_exhaustive()
    }
}

impl Engine {
    /// Opens the database in `path`, creating it if it does not exist.
    ///
    /// # Errors
    /// If another process has it open, or it cannot be read or written.
    pub fn open(path: &Path, options: Options) -> Result<Self, OpenError> {
        integrity::check_current(path)?;
        let open = |db_options, families| DB::open_cf_descriptors(&db_options, path, families);
        Self::open_with(options, open).map_err(|source| OpenError::new(path, source))
    }

    /// Creates an empty database that has no files on disk.
    ///
    /// # Errors
    /// If RocksDB fails.
    pub fn in_memory(options: Options) -> Result<Self, EngineError> {
        let open = |mut db_options: rocksdb::Options, families| {
            db_options.set_env(&Env::mem_env()?);
            // The `rocksdb` crate creates this directory on the real disk, so it must be one that exists.
            DB::open_cf_descriptors(&db_options, "/dev", families)
        };
        Ok(Self::open_with(options, open)?)
    }

    /// Configures RocksDB, and has `open` open the database.
    pub(crate) fn open_with(
        options: Options,
        open: impl FnOnce(rocksdb::Options, Vec<ColumnFamilyDescriptor>) -> Result<DB, rocksdb::Error>,
    ) -> Result<Self, rocksdb::Error> {
        let mut db_options = rocksdb::Options::default();
        db_options.create_if_missing(true);
        db_options.create_missing_column_families(true);
        // Without a WAL, only atomic flushes keep the column families consistent.
        db_options.set_atomic_flush(options.durability == Durability::Flushed);
        db_options.set_keep_log_file_num(4);
        db_options.set_max_background_jobs(2);
        db_options.set_max_open_files(i32::try_from(options.files_max).unwrap_or(i32::MAX));
        let memory_bytes = usize::try_from(options.memory_bytes).unwrap_or(usize::MAX);
        let recent_bytes_max = memory_bytes / 3;
        let cache = Cache::new_lru_cache(memory_bytes - recent_bytes_max);
        // Charge memtables to the block cache, which evicts blocks to compensate.
        let memtables_bytes = (memory_bytes / 3).max(MEMTABLES_BYTES_MIN);
        let manager =
            WriteBufferManager::new_write_buffer_manager_with_cache(memtables_bytes, false, cache.clone());
        db_options.set_write_buffer_manager(&manager);
        // Configure the unused default column family too. After a full disk, RocksDB resumes only once the
        // largest memtable would fit, and the default of 64 MiB equals the server's whole reserve.
        let names = FAMILIES.into_iter().chain([DEFAULT_COLUMN_FAMILY_NAME]);
        let describe = |name| {
            let family_options = family_options(name, &cache, options.small_disk)?;
            Ok(ColumnFamilyDescriptor::new(name, family_options))
        };
        let db = open(db_options, names.map(describe).collect::<Result<_, rocksdb::Error>>()?)?;
        Ok(Self {
            db: Arc::new(db),
            durability: options.durability,
            recent_bytes_max,
            small_disk: options.small_disk,
            damage_listener: Arc::default(),
        })
    }

    /// Disables file deletion, so that the directory can be copied while in use and the copy contains every
    /// file that its manifest lists.
    pub fn keep_files(&self) -> Result<(), EngineError> {
        Ok(self.db.disable_file_deletions()?)
    }

    /// Loads a region. A new region is empty.
    ///
    /// # Errors
    /// If its rows are corrupt.
    pub fn region(&self, id: RegionId) -> Result<Region, EngineError> {
        Region::load(self.clone(), id).inspect_err(|error| self.report(error))
    }

    pub(crate) fn family(&self, name: &'static str) -> Result<&ColumnFamily, EngineError> {
        self.db.cf_handle(name).ok_or(EngineError::Corrupt { what: "column families" })
    }

    /// Read options for iterating over `cas` across records, bypassing prefix seek.
    pub(crate) fn total_order() -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        options
    }

    /// Total-order read options with an exclusive upper bound. Without a bound, an iterator scans all
    /// tombstones after the last row of interest.
    pub(crate) fn total_order_before(end: Vec<u8>) -> ReadOptions {
        let mut options = Self::total_order();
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

    /// Flushes all column families and waits until the data is on disk.
    pub(crate) fn flush(&self) -> Result<(), EngineError> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let families = FAMILIES.iter().map(|name| self.family(name)).collect::<Result<Vec<_>, _>>()?;
        let result = self.db.flush_cfs_opt(&families, &options);
        result.map_err(EngineError::from).inspect_err(|error| self.report(error))
    }

    /// Whether any tombstone is above the bottommost level, so that deleted data may still occupy space.
    pub(crate) fn needs_compaction(&self) -> Result<bool, EngineError> {
        let files = self.db.live_files()?;
        if files.iter().any(|file| file.num_deletions > 0 && file.level < LAST_LEVEL) {
            return Ok(true);
        }
        let unflushed = |name| self.property(name, properties::NUM_DELETES_ACTIVE_MEM_TABLE);
        Ok(FAMILIES.into_iter().map(unflushed).sum::<Result<u64, _>>()? > 0)
    }

    /// Whether flushes produce L0 files faster than they are compacted.
    pub(crate) fn is_compaction_lagging(&self) -> Result<bool, EngineError> {
        let files = self.db.live_files()?;
        let has_backlog = |name: &str| {
            files.iter().filter(|file| file.level == 0 && file.column_family_name == name).count()
                >= l0_trigger(name, self.small_disk) + L0_BACKLOG_MAX
        };
        Ok(FAMILIES.into_iter().any(has_backlog))
    }

    /// Runs a full manual compaction of all column families.
    pub(crate) fn compact_all(&self) -> Result<(), EngineError> {
        let mut options = CompactOptions::default();
        // Let automatic compactions continue, or writes would stall.
        options.set_exclusive_manual_compaction(false);
        for name in FAMILIES {
            self.db.compact_range_cf_opt(self.family(name)?, None::<&[u8]>, None::<&[u8]>, &options);
        }
        Ok(())
    }
}

fn l0_trigger(name: &str, small_disk: bool) -> usize {
    if name == CAS && !small_disk { RECORDS_L0_TRIGGER } else { L0_TRIGGER }
}

fn family_options(name: &str, cache: &Cache, small_disk: bool) -> Result<rocksdb::Options, rocksdb::Error> {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(BLOCK_BYTES);
    // History is read by range, which a filter cannot help.
    if name != HIST {
        blocks.set_bloom_filter(BLOOM_BITS, false);
    }
    // Outside the cache, index and filter memory would grow with the data.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
    // A whole table's filter has hundreds of KiB, and would be read again after each eviction. Partitions have
    // 4 KiB, and only the small index over them stays in memory. Each table records its own layout, so tables
    // with and without partitions can be mixed, in every release.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_pin_top_level_index_and_filter(true);
    // Every read checks the L0 files.
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut options = rocksdb::Options::default();
    if name == CAS {
        options = options.get_options_from_string(INSERT_HINT)?;
        // A lookup of the newest version knows only the record's key prefix, so build the filters on
        // prefixes.
        options.set_prefix_extractor(SliceTransform::create(
            "record",
            keys::record_prefix,
            Some(keys::is_version),
        ));
        blocks.set_whole_key_filtering(false);
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
        blocks.set_block_size(RECORD_BLOCK_BYTES);
        blocks.set_index_block_restart_interval(INDEX_RESTART_INTERVAL);
    }
    if name == IDS {
        // Nearly every id is new, so its lookup need not search the memtables.
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
    }
    options.set_block_based_table_factory(&blocks);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    let l0_trigger = i32::try_from(l0_trigger(name, small_disk)).unwrap_or(i32::MAX);
    options.set_level_zero_file_num_compaction_trigger(l0_trigger);
    if small_disk {
        // After a compaction fills the disk, RocksDB compacts nothing until the whole compaction fits.
        options.set_target_file_size_base(SMALL_FILE_BYTES);
        options.set_max_bytes_for_level_base(4 * SMALL_FILE_BYTES);
        options.set_max_compaction_bytes(8 * SMALL_FILE_BYTES);
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use std::{fs, path::PathBuf};

    use bytes::Bytes;

    use super::*;
    use crate::{Applied, NamespaceId, versions::VersionReader};

    #[test]
    fn l0_backlog_is_detected_before_write_stall() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), Options::default()).unwrap();
        let meta = engine.family(META).unwrap();
        engine.db.set_options_cf(meta, &[("disable_auto_compactions", "true")]).unwrap();
        let region = engine.region(RegionId(1)).unwrap();
        for index in 1..=8 {
            assert!(!region.is_compaction_lagging().unwrap(), "{index}");
            region.apply(&[], Applied { index, host: Bytes::new() }).unwrap();
            region.flush().unwrap();
        }
        assert!(region.is_compaction_lagging().unwrap());
        region.merge().unwrap();
        assert!(!region.is_compaction_lagging().unwrap());
    }

    /// Opens the database with the unpartitioned indexes and filters of earlier releases.
    fn open_unpartitioned(path: &Path) -> Engine {
        let families = FAMILIES.map(|name| {
            let mut blocks = BlockBasedOptions::default();
            blocks.set_bloom_filter(BLOOM_BITS, false);
            blocks.set_whole_key_filtering(name != CAS);
            let mut options = family_options(name, &Cache::new_lru_cache(0), false).unwrap();
            options.set_block_based_table_factory(&blocks);
            ColumnFamilyDescriptor::new(name, options)
        });
        Engine::open_with(Options::default(), |options, _| DB::open_cf_descriptors(&options, path, families))
            .unwrap()
    }

    #[test]
    fn partitioned_and_unpartitioned_tables_can_be_mixed() {
        // Enough for several filter partitions.
        const RECORDS: u32 = 8_000;
        let dir = tempfile::tempdir().unwrap();
        let namespace = NamespaceId(1);
        for round in 0..3 {
            let engine = match round {
                1 => Engine::open(dir.path(), Options::default()).unwrap(),
                _ => open_unpartitioned(dir.path()),
            };
            let mut batch = WriteBatch::default();
            for number in round * RECORDS..(round + 1) * RECORDS {
                let row = keys::version(namespace, &number.to_le_bytes(), 7, true);
                batch.put_cf(engine.family(CAS).unwrap(), row, b"value");
            }
            engine.write(batch).unwrap();
            engine.flush().unwrap();

            let mut reader = VersionReader::open(&engine).unwrap();
            for number in 0..2 * RECORDS {
                let version = reader.newest_owned(namespace, &number.to_le_bytes()).unwrap();
                assert_eq!(version.is_some(), number < (round + 1) * RECORDS, "{number} in round {round}");
            }
        }
    }

    #[test]
    fn databases_in_memory_are_separate() {
        let regions =
            [(); 2].map(|()| Engine::in_memory(Options::default()).unwrap().region(RegionId(1)).unwrap());
        regions[0].apply(&[], Applied { index: 7, host: Bytes::new() }).unwrap();
        assert_eq!(regions[0].flush().unwrap(), 7);
        assert_eq!(regions[1].snapshot().unwrap().applied().index, 0);
    }

    #[test]
    fn open_files_stay_within_limit() {
        let dir = tempfile::tempdir().unwrap();
        // A lower limit has no effect, because RocksDB keeps one file open per cache shard.
        let options = Options { files_max: 64, ..Options::default() };
        let engine = Engine::open(dir.path(), options).unwrap();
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
        let db_dir = dir.path().canonicalize().unwrap();
        let is_db_sst = |file: &PathBuf| {
            file.starts_with(&db_dir) && file.extension().is_some_and(|extension| extension == "sst")
        };
        let fds = fs::read_dir("/proc/self/fd").unwrap();
        let open_paths = fds.filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
        let open_count = open_paths.filter(is_db_sst).count();
        assert!((1..=64).contains(&open_count), "{open_count} of 80 files are open");
    }
}
