//! Store errors, classified by how the caller can recover.

use std::{error::Error, fmt, path::PathBuf};

use crate::{ConfigIssue, IdempotencyId, Location, Record, Version, WrongDatabase};

/// The underlying source of an error.
pub type Cause = Box<dyn Error + Send + Sync>;

/// An error from a metadata store operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The request is invalid and had no effect.
    #[error("{field}: {found} is not accepted; accepted: {accepted}")]
    Invalid {
        /// The invalid field.
        field: &'static str,
        /// The field's value.
        found: String,
        /// A description of the valid values.
        accepted: String,
    },
    /// A compare failed, so nothing was written. The caller must read the records again before retrying.
    #[error("{0}")]
    Conflict(Conflict),
    /// A required resource, such as the namespace, does not exist.
    #[error("{key}: not found")]
    NotFound {
        /// The missing key or resource.
        key: String,
    },
    /// The write may have been committed. Resending it with the same idempotency id applies it exactly once.
    #[error("the outcome of the commit is not known; send it again under the same idempotency id")]
    Indeterminate {
        /// The commit's id.
        id: Option<IdempotencyId>,
        /// The underlying error.
        #[source]
        source: Cause,
    },
    /// The request had no effect and can be retried.
    #[error("the metadata store is unavailable")]
    Unavailable {
        /// The underlying error.
        #[source]
        source: Cause,
    },
    /// A value, key or batch exceeds the store's size limit. Nothing was written.
    #[error("{what}: {bytes} bytes, accepted are {}", describe_limit(*bytes_max))]
    TooLarge {
        /// The oversized part of the request.
        what: &'static str,
        /// The actual size.
        bytes: usize,
        /// The limit, or 0 if it is unknown.
        bytes_max: usize,
    },
    /// A quota is exhausted or the disk is full. Nothing was written.
    #[error("no space: {what}")]
    NoSpace {
        /// The limit that was reached.
        what: String,
    },
    /// The revision was compacted, or was lost when the store was restored. The caller must list again.
    #[error("{}; list again", too_old_message(*requested, *oldest))]
    TooOld {
        /// The requested revision.
        requested: Version,
        /// The oldest retained revision, or 0 if it is unknown.
        oldest: Version,
    },
    /// The service's records were migrated to another store. The request had no effect.
    #[error("the records of {service} are in {to}")]
    Moved {
        /// The service's name.
        service: String,
        /// The store that now holds the records.
        to: Location,
    },
    /// The caller is not authenticated or lacks permission.
    #[error("denied: {what}")]
    Denied {
        /// The store's error message.
        what: String,
    },
    /// Stored data cannot be decoded.
    #[error("{key}: the stored record cannot be read")]
    Corrupt {
        /// The affected record or part of the store.
        key: String,
        /// The underlying error.
        #[source]
        source: Cause,
    },
}

impl StoreError {
    /// Creates a [`StoreError::Invalid`].
    pub fn invalid(field: &'static str, found: impl Into<String>, accepted: impl Into<String>) -> StoreError {
        StoreError::Invalid { field, found: found.into(), accepted: accepted.into() }
    }

    /// Creates a [`StoreError::Unavailable`].
    pub fn unavailable(source: impl Into<Cause>) -> StoreError {
        StoreError::Unavailable { source: source.into() }
    }

    /// Creates a [`StoreError::Corrupt`].
    pub fn corrupt(key: impl Into<String>, source: impl Into<Cause>) -> StoreError {
        StoreError::Corrupt { key: key.into(), source: source.into() }
    }

    /// Whether the write may have been committed despite the error.
    pub fn may_have_happened(&self) -> bool {
        matches!(self, StoreError::Indeterminate { .. })
    }

    /// Whether retrying the same request may succeed. A commit must be retried with the same idempotency id.
    pub fn is_transient(&self) -> bool {
        matches!(self, StoreError::Indeterminate { .. } | StoreError::Unavailable { .. })
    }
}

fn too_old_message(requested: Version, oldest: Version) -> String {
    if requested < oldest || oldest == Version::ABSENT {
        return format!("revision {requested} is older than the retained history, which starts at {oldest}");
    }
    format!("revision {requested} does not belong to this history, which continues at {oldest}")
}

fn describe_limit(bytes_max: usize) -> String {
    if bytes_max == 0 { "fewer".to_owned() } else { bytes_max.to_string() }
}

/// Formats an error and its sources, separated by colons.
pub(crate) fn error_chain(error: &(dyn Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error: &&dyn Error| (*error).source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// The failed compares of a commit, with the current records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// One entry per failed compare. Never empty.
    pub found: Vec<Found>,
}

/// A failed compare and the record that it found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The compared key.
    pub key: String,
    /// The expected version, or 0 for absent.
    pub expected: Version,
    /// The current record, if it exists.
    pub actual: Option<Record>,
}

impl Found {
    /// The record's current version, or 0 if it is absent.
    pub fn version(&self) -> Version {
        self.actual.as_ref().map_or(Version::ABSENT, |record| record.version)
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, found) in self.found.iter().enumerate() {
            let separator = if position == 0 { "" } else { "; " };
            let Found { key, expected, .. } = found;
            write!(f, "{separator}{key}: expected version {expected}, found {}", found.version())?;
        }
        Ok(())
    }
}

/// Why a backend could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigIssue),
    /// The embedded store's directory cannot be opened.
    #[error("{}: cannot be opened as a metadata store", path.display())]
    Folder {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: Cause,
    },
    /// The namespace is missing or has the wrong settings.
    #[error("namespace {name}: {problem}")]
    Namespace {
        /// The namespace's name.
        name: String,
        /// The problem and how to fix it.
        problem: String,
    },
    /// A request to the store failed.
    #[error("the metadata store cannot be used")]
    Store(#[from] StoreError),
    /// The store is empty, and the service's records are in another.
    #[error("{message}")]
    EmptyStore {
        /// Where the records are, and what to do.
        message: String,
    },
    /// The store is empty, and the one that the service used before cannot be checked now.
    #[error("{message}")]
    Unverified {
        /// The cause, and what to do.
        message: String,
    },
    /// The store is not the database that the process used before.
    #[error(transparent)]
    WrongDatabase(#[from] WrongDatabase),
    /// The store is the source of an offline copy, or the target of an unfinished one.
    #[error(
        "the records of {service} are in {to}; set [metadata] to that store. If `photon migrate copy` was \
         interrupted, run it again"
    )]
    Moved {
        /// The service's name.
        service: String,
        /// The other store of the copy.
        to: Location,
    },
}
