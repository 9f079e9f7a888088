//! The database as a set of files: consistent copies, and their verification.

use std::{collections::BTreeSet, path::Path, thread, time::Duration};

use rocksdb::{DB, ErrorKind, InfoLogger, LiveFile, LogLevel, checkpoint::Checkpoint, properties};

use crate::{
    Engine, EngineError, OpenError, Options, RegionId, engine::FAMILIES, format, integrity,
    region::read_applied,
};

/// A verification shares the process with a running database, so it takes little memory and few files.
const VERIFICATION: Options = Options {
    durability: crate::Durability::Flushed,
    memory_bytes: 24 << 20,
    files_max: 32,
    small_disk: false,
};
const READAHEAD_BYTES: usize = 2 << 20;
/// Rows between two checks for cancellation.
const ROWS_PER_CHECK: u64 = 256;
/// The pause before a secondary instance that lacks a table is opened again.
const REOPEN_DELAY: Duration = Duration::from_millis(100);
/// No compaction takes this many pauses to install a result that is already in the manifest.
const REOPENS_MAX: u32 = 100;

/// A database whose files passed all checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifiedFiles {
    /// The index of the region's last entry in the files.
    pub applied_index: u64,
    /// The region's [`mod@format`].
    pub format: u32,
}

/// Keeps the database from deleting files until it is dropped.
#[derive(Debug)]
#[non_exhaustive]
pub struct PinnedFiles(Engine);

impl Drop for PinnedFiles {
    fn drop(&mut self) {
        // This only lowers a counter.
        drop(self.0.db.enable_file_deletions());
    }
}

impl PinnedFiles {
    /// Like [`Engine::verify_files`], for the database that is in use.
    ///
    /// # Errors
    /// If a file is corrupt, missing or unreadable.
    pub fn verify(
        &self,
        region: RegionId,
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> Result<Option<VerifiedFiles>, OpenError> {
        let path = self.0.db.path();
        integrity::check_current(path)?;
        let result = self.open_complete_secondary(is_cancelled).and_then(|secondary| match secondary {
            Some(secondary) => secondary.verify_region(region, is_cancelled),
            None => Ok(None),
        });
        result.map_err(|error| to_open_error(path, error))
    }

    /// Opens a secondary instance that has all tables of the database, unless it is cancelled.
    ///
    /// If a table is missing or cannot be opened, RocksDB silently gives a secondary an older set of tables.
    /// But a secondary also lacks the inputs of a compaction that has only just reached the manifest.
    fn open_complete_secondary(
        &self,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Option<Engine>, EngineError> {
        let primary = &self.0;
        let mut reopens = 0;
        while !is_cancelled() {
            let expected = primary.table_names()?;
            let secondary = self.open_secondary()?;
            let omitted = &expected - &secondary.table_names()?;
            if omitted.is_empty() {
                return Ok(Some(secondary));
            }
            let is_compacting =
                primary.db.property_int_value(properties::NUM_RUNNING_COMPACTIONS)? != Some(0);
            let is_in_use = !omitted.is_disjoint(&primary.table_names()?);
            if is_in_use && (!is_compacting || reopens >= REOPENS_MAX) {
                return Err(EngineError::Corrupt {
                    what: "database: a table is missing or cannot be opened",
                });
            }
            reopens += 1;
            thread::sleep(REOPEN_DELAY);
        }
        Ok(None)
    }

    fn open_secondary(&self) -> Result<Engine, EngineError> {
        let path = self.0.db.path();
        let secondary = Engine::open_with(VERIFICATION, |mut options, families| {
            // With a logger of its own, the secondary writes nothing to the second path.
            options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Fatal, |_level, _message| {}));
            DB::open_cf_descriptors_as_secondary(&options, path, path, families)
        });
        secondary.map_err(|error| match error.kind() {
            // RocksDB assumes that the primary has replaced the manifest, but a pinned one is not deleted.
            ErrorKind::TryAgain => EngineError::Corrupt { what: "database: the manifest is missing" },
            ErrorKind::InvalidArgument if error.as_ref().contains("Column family not found") => {
                EngineError::Corrupt { what: "database: the manifest is incomplete" }
            }
            _ => error.into(),
        })
    }
}

fn to_open_error(path: &Path, error: EngineError) -> OpenError {
    match error {
        EngineError::Rocks(source) => OpenError::new(path, source),
        source => OpenError::Damaged { path: path.to_owned(), source },
    }
}

impl Engine {
    /// Flushes the database, and creates the directory `destination` with a consistent copy. Tables are hard
    /// links, so the copy takes no space at first.
    pub fn link_files(&self, destination: &Path) -> Result<(), EngineError> {
        let result = Checkpoint::new(&self.db)?.create_checkpoint(destination);
        result.map_err(EngineError::from).inspect_err(|error| self.report(error))
    }

    /// Allows [`PinnedFiles::verify`] while the database is in use.
    pub fn pin_files(&self) -> Result<PinnedFiles, EngineError> {
        self.keep_files()?;
        Ok(PinnedFiles(self.clone()))
    }

    /// Reads the manifest and every block of the closed database in `path`, and changes nothing. It shares
    /// no cache with an open database. Returns `None` if `is_cancelled` ends it early.
    ///
    /// # Errors
    /// If a file is corrupt, missing or unreadable.
    pub fn verify_files(
        path: &Path,
        region: RegionId,
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> Result<Option<VerifiedFiles>, OpenError> {
        integrity::check_current(path)?;
        let engine = Self::open_with(VERIFICATION, |options, families| {
            DB::open_cf_descriptors_read_only(&options, path, families, false)
        });
        let engine = engine.map_err(|source| OpenError::new(path, source))?;
        engine.verify_region(region, is_cancelled).map_err(|error| to_open_error(path, error))
    }

    fn table_names(&self) -> Result<BTreeSet<String>, EngineError> {
        Ok(self.db.live_files()?.into_iter().map(|file| file.name).collect())
    }

    fn verify_region(
        &self,
        region: RegionId,
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> Result<Option<VerifiedFiles>, EngineError> {
        let files = self.db.live_files()?;
        for family in FAMILIES {
            let middle = middle_key(&files, family);
            thread::scope(|scope| {
                let first_half = scope.spawn(|| self.read_rows(family, &[], Some(&middle), is_cancelled));
                self.read_rows(family, &middle, None, is_cancelled)?;
                first_half.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })?;
        }
        if is_cancelled() {
            return Ok(None);
        }
        let applied_index = read_applied(self, region)?.index;
        Ok(Some(VerifiedFiles { applied_index, format: format::read(self, region)? }))
    }

    fn read_rows(
        &self,
        family: &'static str,
        start: &[u8],
        end: Option<&[u8]>,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(), EngineError> {
        let mut options = Self::total_order();
        options.fill_cache(false);
        options.set_readahead_size(READAHEAD_BYTES);
        #[expect(
            deprecated,
            reason = "an iterator skips the blocks of deleted ranges, but a compaction reads them"
        )]
        options.set_ignore_range_deletions(true);
        let mut rows = self.db.raw_iterator_cf_opt(self.family(family)?, options);
        rows.seek(start);
        let mut count: u64 = 0;
        while rows.key().is_some_and(|key| end.is_none_or(|end| key < end)) {
            if count.is_multiple_of(ROWS_PER_CHECK) && is_cancelled() {
                return Ok(());
            }
            count += 1;
            rows.next();
        }
        Ok(rows.status()?)
    }
}

/// A key that divides a column family into parts of similar size, one for each of two threads.
fn middle_key(files: &[LiveFile], family: &str) -> Vec<u8> {
    let mut files: Vec<_> = files.iter().filter(|file| file.column_family_name == family).collect();
    files.sort_by_key(|file| &file.start_key);
    let half_bytes = files.iter().map(|file| file.size).sum::<usize>() / 2;
    let mut bytes = 0;
    let middle = files.into_iter().find(|file| {
        bytes += file.size;
        bytes > half_bytes
    });
    middle.and_then(|file| file.start_key.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::Bytes;
    use rocksdb::WriteBatch;

    use super::*;
    use crate::{Applied, engine::RAW};

    const REGION: RegionId = RegionId(1);
    const VALUE: &[u8] = b"Zq7#kP2!vX9@mB4$";

    fn engine_with_row(dir: &Path) -> Engine {
        let engine = Engine::open(dir, Options::default()).unwrap();
        let mut batch = WriteBatch::default();
        batch.put_cf(engine.family(RAW).unwrap(), b"key", VALUE);
        engine.write(batch).unwrap();
        engine.region(REGION).unwrap().apply(&[], Applied { index: 7, host: Bytes::new() }).unwrap();
        engine
    }

    fn flip_value(dir: &Path) {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let mut bytes = fs::read(&path).unwrap();
            if let Some(offset) = bytes.windows(VALUE.len()).position(|window| window == VALUE) {
                bytes[offset] ^= 1;
                return fs::write(path, bytes).unwrap();
            }
        }
        panic!("no file has the value");
    }

    #[test]
    fn linked_copy_has_unflushed_rows() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_with_row(&dir.path().join("state"));
        let copy = dir.path().join("copy");

        engine.link_files(&copy).unwrap();

        let verified = Engine::verify_files(&copy, REGION, &|| false).unwrap().unwrap();
        assert_eq!(verified.applied_index, 7);
        assert_eq!(Engine::verify_files(&copy, REGION, &|| true).unwrap(), None);
    }

    #[test]
    fn verification_reads_cached_and_deleted_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_with_row(dir.path());
        let raw = engine.family(RAW).unwrap();
        engine.db.set_options_cf(raw, &[("disable_auto_compactions", "true")]).unwrap();
        engine.flush().unwrap();
        assert_eq!(engine.db.get_cf(raw, b"key").unwrap().unwrap(), VALUE);
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(raw, b"a", b"z");
        engine.write(batch).unwrap();
        engine.flush().unwrap();
        let pinned = engine.pin_files().unwrap();

        flip_value(dir.path());

        let error = pinned.verify(REGION, &|| false).unwrap_err();
        assert!(error.damage().unwrap().contains("checksum mismatch"), "{error:?}");
    }

    fn file_names(dir: &Path) -> BTreeSet<String> {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    /// A secondary instance alone would accept most of these.
    #[test]
    fn running_database_fails_its_verification_for_any_bad_file() {
        let faults: [fn(&Path, Vec<u8>); 4] = [
            |path, _| fs::remove_file(path).unwrap(),
            |path, bytes| fs::write(path, &bytes[..bytes.len() / 2]).unwrap(),
            |path, bytes| fs::write(path, vec![0xa5; bytes.len()]).unwrap(),
            |path, mut bytes| {
                bytes[10] ^= 1;
                fs::write(path, bytes).unwrap();
            },
        ];
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_with_row(dir.path());
        for family in FAMILIES {
            let handle = engine.family(family).unwrap();
            engine.db.set_options_cf(handle, &[("disable_auto_compactions", "true")]).unwrap();
        }
        engine.flush().unwrap();
        let pinned = engine.pin_files().unwrap();
        let names = file_names(dir.path());
        let manifest = fs::read_to_string(dir.path().join("CURRENT")).unwrap();
        let tables = engine.table_names().unwrap();
        let tables = tables.iter().map(|name| name.trim_start_matches('/'));

        for name in tables.chain([manifest.trim_end()]) {
            let path = dir.path().join(name);
            let intact = fs::read(&path).unwrap();
            for (number, fault) in faults.iter().enumerate() {
                fault(&path, intact.clone());
                let result = pinned.verify(REGION, &|| false);
                assert!(
                    result.as_ref().is_err_and(|error| error.damage().is_some()),
                    "{name}, {number}: {result:?}"
                );
                fs::write(&path, &intact).unwrap();
            }
        }

        assert_eq!(pinned.verify(REGION, &|| false).unwrap().unwrap().applied_index, 7);
        assert_eq!(file_names(dir.path()), names);
    }

    #[test]
    fn flushes_and_compactions_do_not_fail_a_verification() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_with_row(dir.path());
        engine.flush().unwrap();
        let rewrite = || {
            for round in 0..30_u8 {
                let mut batch = WriteBatch::default();
                batch.put_cf(engine.family(RAW).unwrap(), b"key", [round]);
                engine.write(batch).unwrap();
                engine.compact_all().unwrap();
            }
        };

        thread::scope(|scope| {
            let writer = scope.spawn(rewrite);
            while !writer.is_finished() {
                let verified = engine.pin_files().unwrap().verify(REGION, &|| false).unwrap().unwrap();
                assert_eq!(verified.applied_index, 7);
            }
        });
    }
}
