//! Copies the readable rows of a closed database that may be damaged.
//!
//! The source is never written: RocksDB opens a directory of links to its tables. A damaged block costs only
//! its own rows. The other tables still supply theirs for that key range, so a record in it may be missing,
//! outdated, or back after its deletion. The copy's counters and history are then made to match its records.

mod expiry;
mod manifest;
mod mend;
mod rows;
#[cfg(test)]
mod tests;
mod view;

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;

use self::view::Views;
use crate::{Engine, EngineError, Entry, NamespaceId, Options, Region, RegionId, Transaction};

/// Why a database could not be copied.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SalvageError {
    /// The manifest is missing or damaged. [`Tables::All`] does not need it.
    #[error("the database's list of tables cannot be read")]
    Manifest(#[source] EngineError),
    /// The source cannot be listed, or the scratch directory cannot be written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The copy cannot be created.
    #[error(transparent)]
    Open(#[from] crate::OpenError),
    /// RocksDB failed for a reason other than damage, or an intact row cannot be decoded.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl From<rocksdb::Error> for SalvageError {
    fn from(error: rocksdb::Error) -> Self {
        Self::Engine(error.into())
    }
}

/// The tables that make up the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Tables {
    /// Those that the manifest lists.
    Listed,
    /// All intact ones, which may include obsolete tables and the output of an interrupted flush.
    All,
}

/// How a manifest differs from the tables that exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// A listed table does not exist.
    pub has_missing: bool,
    /// An existing table is not listed.
    pub has_unlisted: bool,
}

/// Keys of one namespace. Both bounds are inclusive, and `None` is the namespace's start or end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct KeyRange {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The first key.
    pub first: Option<Bytes>,
    /// The last key.
    pub last: Option<Bytes>,
}

impl KeyRange {
    /// Creates a range.
    pub fn new(namespace: NamespaceId, first: Option<Bytes>, last: Option<Bytes>) -> Self {
        Self { namespace, first, last }
    }

    /// Whether the ranges share a key.
    pub fn overlaps(&self, other: &Self) -> bool {
        let ends_before = |left: &Self, right: &Self| left.last.is_some() && left.last < right.first;
        self.namespace == other.namespace && !ends_before(self, other) && !ends_before(other, self)
    }
}

/// The parts of a database that could not be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damage {
    /// The unreliable records, in order and without overlaps.
    pub records: Vec<KeyRange>,
    /// The Strong namespaces that may have lost aux rows.
    pub aux_rows: BTreeSet<NamespaceId>,
    /// The namespaces that may have lost idempotency ids.
    pub ids: BTreeSet<NamespaceId>,
    /// Whether the history was dropped, as it is after any damage.
    pub history: bool,
    /// Whether the list of namespaces and the applied position are unreliable.
    pub catalog: bool,
}

/// The name and key prefix of a namespace whose description is lost, given its first and last key.
pub type Naming = fn(&[u8], &[u8]) -> Option<(String, Bytes)>;

/// A closed database.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Source {
    dir: PathBuf,
    spare_tables: PathBuf,
    region: RegionId,
    naming: Naming,
}

impl Source {
    /// Describes the database in `dir`. A table that is missing there is taken from `spare_tables`.
    pub fn new(dir: PathBuf, spare_tables: PathBuf, region: RegionId, naming: Naming) -> Self {
        Self { dir, spare_tables, region, naming }
    }

    /// Copies the readable rows to a new database under `scratch`, which must not exist. Blocks.
    pub fn copy(&self, tables: Tables, scratch: &Path) -> Result<(Engine, Damage), SalvageError> {
        let views = Views::new(self, tables, scratch)?;
        let engine = Engine::open(&scratch.join("copy"), Options::default())?;
        let holes = rows::copy_all(&views, &engine)?;
        if holes.is_empty() && tables == Tables::Listed {
            return Ok((engine, Damage::default()));
        }
        let damage = mend::mend(self, &engine, &holes, tables)?;
        Ok((engine, damage))
    }

    /// Compares the manifest with the tables that exist. `scratch` must not exist.
    pub fn check_listing(&self, scratch: &Path) -> Result<Listing, SalvageError> {
        let tables = Views::new(self, Tables::Listed, scratch)?.tables;
        let listed: BTreeSet<_> = tables.iter().map(|table| table.name.trim_start_matches('/')).collect();
        let files = view::table_files(self)?;
        Ok(Listing {
            has_missing: listed.iter().any(|name| !files.contains_key(*name)),
            has_unlisted: files.keys().any(|name| !listed.contains(name.as_str())),
        })
    }
}

impl Region {
    /// Changes the state without advancing its position. Use it only on a copy: a replica would diverge.
    pub fn amend(
        &self,
        mut change: impl FnMut(&mut Transaction<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let applied = self.applied();
        let entry = Entry { index: applied.index + 1, command: Some(&Bytes::new()) };
        self.apply_with(&[entry], applied, |transaction, _, _| change(transaction)).map(drop)
    }
}
