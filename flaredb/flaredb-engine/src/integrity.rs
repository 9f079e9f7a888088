//! Detects damaged database files.
//!
//! Only failures of RocksDB's own checks count as damage. An undecodable row may be identical on every
//! replica, so rebuilding replicas would not fix it.

use std::{fs, path::Path, sync::OnceLock};

use rocksdb::ErrorKind;

use crate::{Engine, EngineError, OpenError, ReadError, engine::FAMILIES};

pub(crate) type DamageListener = OnceLock<Box<dyn Fn(&str) + Send + Sync>>;

/// The position of a checksum verification. The default is the first row.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct VerifyCursor {
    family: usize,
    key: Vec<u8>,
}

const STALE: &str = "Stale file handle";
/// The texts of `EIO`, and of `EUCLEAN`, `EBADMSG` and `ESTALE`, which damaged ext4, XFS and NFS return.
const READ_ERRORS: [&str; 4] = ["Input/output error", "Structure needs cleaning", "Bad message", STALE];
/// The texts of `ENOMEM`, `EMFILE` (and the start of that of `ENFILE`), `EAGAIN`, `EACCES` and `EPERM`.
const RESOURCE_ERRORS: [&str; 5] = [
    "Cannot allocate memory",
    "Too many open files",
    "Resource temporarily unavailable",
    "Permission denied",
    "Operation not permitted",
];

/// Whether an error's description is of a lack of memory, threads, descriptors or permission. Such an error
/// is never damage, however long it lasts.
pub fn is_resource_error(description: &str) -> bool {
    RESOURCE_ERRORS.iter().any(|text| description.contains(text))
}

/// Whether an error's description is of a read that the disk or its file system failed. This leaves the file's
/// contents unknown.
pub fn is_read_error(description: &str) -> bool {
    READ_ERRORS.iter().any(|text| description.contains(text))
}

/// RocksDB's message, if it reports a corrupt, unreadable or missing file.
fn damage(error: &rocksdb::Error) -> Option<&str> {
    let message: &str = error.as_ref();
    if is_resource_error(message) {
        return None;
    }
    let is_read = ["While pread", "While reading", "for random read", "for sequentially reading"]
        .iter()
        .any(|operation| message.contains(operation));
    let is_lost = is_read_error(message) || message.contains("No such file or directory");
    // For `ESTALE`, RocksDB names neither the operation nor the file.
    let is_stale = message.contains(STALE);
    (error.kind() == ErrorKind::Corruption || is_stale || (is_read && is_lost)).then_some(message)
}

/// Rejects SST files without a `CURRENT` file, because RocksDB would create an empty database and delete
/// them.
pub(crate) fn check_current(path: &Path) -> Result<(), OpenError> {
    let mut files = fs::read_dir(path).into_iter().flatten().flatten();
    let has_tables = files.any(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
    // If the file's existence is unknown, RocksDB fails on it too.
    if has_tables && matches!(path.join("CURRENT").try_exists(), Ok(false)) {
        let source = EngineError::Corrupt { what: "database: the file CURRENT is missing" };
        return Err(OpenError::Damaged { path: path.to_owned(), source });
    }
    Ok(())
}

impl EngineError {
    /// Describes the damaged file that caused this error, if that is the cause.
    pub fn damage(&self) -> Option<&str> {
        match self {
            Self::Rocks(error) => damage(error),
            _ => None,
        }
    }
}

impl OpenError {
    /// Describes the damaged file that caused this error, if that is the cause.
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::InUse { .. } => None,
            Self::Rocks { source, .. } => damage(source).map(str::to_owned),
            Self::Damaged { source, .. } => Some(source.to_string()),
        }
    }
}

impl Engine {
    /// Registers `listener`, which is called before an operation that hit a damaged file returns. Only the
    /// first listener is kept.
    pub fn on_damage(&self, listener: impl Fn(&str) + Send + Sync + 'static) {
        drop(self.damage_listener.set(Box::new(listener)));
    }

    pub(crate) fn report(&self, error: &EngineError) {
        if let Some((listener, description)) = self.damage_listener.get().zip(error.damage()) {
            listener(description);
        }
    }

    pub(crate) fn report_read(&self, error: &ReadError) {
        if let ReadError::Engine(error) = error {
            self.report(error);
        }
    }

    /// Verifies the checksums of about `bytes_max` bytes of rows. Returns the next position, or `None` at the
    /// end.
    ///
    /// Blocks that are in the cache are not read again.
    pub fn verify(
        &self,
        cursor: &VerifyCursor,
        bytes_max: usize,
    ) -> Result<Option<VerifyCursor>, EngineError> {
        let mut bytes = 0;
        for (family, name) in FAMILIES.into_iter().enumerate().skip(cursor.family) {
            let mut options = Self::total_order();
            options.fill_cache(false);
            let mut rows = self.db.raw_iterator_cf_opt(self.family(name)?, options);
            if family == cursor.family {
                rows.seek(&cursor.key);
            } else {
                rows.seek_to_first();
            }
            while let Some((key, value)) = rows.item() {
                if bytes > bytes_max {
                    return Ok(Some(VerifyCursor { family, key: key.to_vec() }));
                }
                bytes += key.len() + value.len();
                rows.next();
            }
            rows.status().map_err(EngineError::from).inspect_err(|error| self.report(error))?;
        }
        Ok(None)
    }
}
