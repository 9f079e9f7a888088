//! Deliberate bugs that verify that the tests would detect them. A simulation enables one in process, and a
//! server reads it from `PHOTON_PLANTED_BUG`. Requires the `planted` feature.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

/// An injectable state machine bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A deleted and recreated record restarts its version numbers.
    VersionReset,
    /// A delete leaves no tombstone.
    NoTombstone,
    /// The applied index is not written atomically with its data.
    PositionOutsideBatch,
}

#[cfg(feature = "planted")]
static PLANTED: std::sync::OnceLock<Option<Bug>> = std::sync::OnceLock::new();

/// Enables a bug for the lifetime of the process. At most one bug can be enabled.
#[cfg(feature = "planted")]
pub fn plant(bug: Bug) {
    PLANTED.get_or_init(|| Some(bug));
}

#[cfg(feature = "planted")]
pub(crate) fn has(bug: Bug) -> bool {
    *PLANTED.get_or_init(from_env) == Some(bug)
}

#[cfg(feature = "planted")]
fn from_env() -> Option<Bug> {
    match std::env::var("PHOTON_PLANTED_BUG").ok()?.as_str() {
        "no-tombstone" => Some(Bug::NoTombstone),
        _ => None,
    }
}

/// Whether a bug is enabled.
#[cfg(not(feature = "planted"))]
pub(crate) const fn has(_bug: Bug) -> bool {
    false
}

#[cfg(feature = "planted")]
static EARLY_EXPIRY: std::sync::OnceLock<()> = std::sync::OnceLock::new();

/// Makes the expiry timer count jumps of its clock. It is no variant of [`Bug`], which is released.
#[cfg(feature = "planted")]
pub fn plant_early_expiry() {
    EARLY_EXPIRY.get_or_init(|| ());
}

#[cfg(feature = "planted")]
pub(crate) fn has_early_expiry() -> bool {
    EARLY_EXPIRY.get().is_some()
}

#[cfg(not(feature = "planted"))]
pub(crate) const fn has_early_expiry() -> bool {
    false
}

type Row = (Vec<u8>, Vec<u8>);

static DELAYED_ROWS: Mutex<BTreeMap<PathBuf, Row>> = Mutex::new(BTreeMap::new());

/// Returns the applied-index row to write with a batch. With [`Bug::PositionOutsideBatch`], it is the
/// previous batch's row.
pub(crate) fn position(database: &Path, applied: Row) -> Option<Row> {
    match has(Bug::PositionOutsideBatch) {
        true => {
            DELAYED_ROWS.lock().unwrap_or_else(PoisonError::into_inner).insert(database.to_owned(), applied)
        }
        false => Some(applied),
    }
}
