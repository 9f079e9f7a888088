//! Opens a closed database through links to its tables, optionally without some of them.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use rocksdb::{DB, LiveFile, Options};

use super::{SalvageError, Source, Tables, manifest};
use crate::EngineError;

const CURRENT: &str = "CURRENT";
/// Several views are open at once.
const FILES_MAX: i32 = 64;

/// Creates views of one database.
pub(super) struct Views {
    scratch: PathBuf,
    /// The column families, whose positions are their ids because none is ever dropped.
    families: Vec<String>,
    pub(super) tables: Vec<LiveFile>,
}

/// The source's tables, by file name.
pub(super) fn table_files(source: &Source) -> io::Result<BTreeMap<String, PathBuf>> {
    let mut files = list(&source.spare_tables)?;
    files.extend(list(&source.dir)?);
    files.retain(|name, _| name.ends_with(".sst"));
    Ok(files)
}

fn list(dir: &Path) -> io::Result<BTreeMap<String, PathBuf>> {
    let entries = match fs::read_dir(std::path::absolute(dir)?) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        result => result?,
    };
    entries
        .map(|entry| entry.map(|entry| (entry.file_name().to_string_lossy().into(), entry.path())))
        .collect()
}

/// Options under which RocksDB accepts missing tables, reads no filters and rewrites nothing.
fn options() -> Options {
    let mut options = Options::default();
    options.set_paranoid_checks(false);
    options.set_disable_auto_compactions(true);
    options.set_skip_stats_update_on_db_open(true);
    options.set_max_open_files(FILES_MAX);
    options
}

impl Views {
    pub(super) fn new(source: &Source, tables: Tables, scratch: &Path) -> Result<Self, SalvageError> {
        let base = scratch.join("view-0");
        fs::create_dir_all(&base)?;
        for (name, path) in table_files(source)? {
            // RocksDB would treat a table that this user may not read as damaged.
            if let Some(error) = fs::File::open(&path).err().filter(is_denied) {
                return Err(io::Error::new(error.kind(), format!("{}: {error}", path.display())).into());
            }
            symlink(path, base.join(name))?;
        }
        match tables {
            Tables::Listed => copy_manifests(&source.dir, &base)?,
            Tables::All => DB::repair(&options(), &base)?,
        }
        let unreadable = |error: rocksdb::Error| SalvageError::Manifest(error.into());
        let families = DB::list_cf(&options(), &base).map_err(unreadable)?;
        // Opening for writing replaces the manifest by one without a torn end, to which edits can be appended.
        let with_options = families.iter().map(|name| (name, options()));
        let tables =
            DB::open_cf_with_opts(&options(), &base, with_options).map_err(unreadable)?.live_files()?;
        Ok(Self { scratch: scratch.to_owned(), families, tables })
    }

    /// Opens the database without the `excluded` tables. Views that are open together must exclude different
    /// numbers of tables.
    pub(super) fn open(&self, excluded: &[&LiveFile]) -> Result<DB, SalvageError> {
        let dir = self.scratch.join(format!("view-{}", excluded.len()));
        if !excluded.is_empty() {
            self.prepare(&dir, excluded)?;
        }
        let families = self.families.iter().map(|name| (name, options()));
        Ok(DB::open_cf_with_opts_for_read_only(&options(), dir, families, false)?)
    }

    fn prepare(&self, dir: &Path, excluded: &[&LiveFile]) -> Result<(), SalvageError> {
        let base = self.scratch.join("view-0");
        let current = fs::read_to_string(base.join(CURRENT))?;
        if !dir.exists() {
            fs::create_dir(dir)?;
            for (name, path) in list(&base)?.into_iter().filter(|(name, _)| name.ends_with(".sst")) {
                symlink(path, dir.join(name))?;
            }
            fs::write(dir.join(CURRENT), &current)?;
        }
        let mut edits = fs::read(base.join(current.trim()))?;
        for table in excluded {
            let family_id = (0..).zip(&self.families).find(|(_, name)| **name == table.column_family_name);
            let number = table.name.trim_start_matches('/').trim_end_matches(".sst").parse().ok();
            let ((family_id, _), number) =
                family_id.zip(number).ok_or(EngineError::Corrupt { what: "list of tables" })?;
            manifest::remove_table(&mut edits, family_id, table.level.unsigned_abs().into(), number);
        }
        Ok(fs::write(dir.join(current.trim()), edits)?)
    }
}

fn is_denied(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied
}

/// Copies `CURRENT` and the manifests. An unreadable one is left out, so that opening the view fails.
fn copy_manifests(from: &Path, to: &Path) -> io::Result<()> {
    for (name, path) in list(from)? {
        if name != CURRENT && !name.starts_with("MANIFEST-") {
            continue;
        }
        match fs::read(path) {
            Ok(bytes) => fs::write(to.join(name), bytes)?,
            Err(error) if is_denied(&error) => return Err(error),
            Err(_unreadable) => {}
        }
    }
    Ok(())
}
