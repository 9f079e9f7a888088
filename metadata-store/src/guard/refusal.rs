//! The explanation of why a process does not use its configured database.

use std::path::PathBuf;

use super::identity::{Evidence, Identity};

/// A database is not the one that the process used before.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem}. {fix}")]
#[non_exhaustive]
pub struct WrongDatabase {
    /// The cause.
    pub problem: String,
    /// The ways out.
    pub fix: String,
}

/// The names that a [`WrongDatabase`] mentions.
#[derive(Debug, Clone)]
pub(super) struct Subject {
    pub(super) service: &'static str,
    pub(super) store: String,
    /// The file that overrides the refusal, if the process has a data directory for it.
    pub(super) accept_file: Option<PathBuf>,
}

impl Subject {
    pub(super) fn other_database(&self, expected: &Identity, evidence: &Evidence) -> WrongDatabase {
        let Self { service, store, .. } = self;
        let Evidence::Identified(actual) = evidence else { return self.empty_database() };
        self.refusal(format!(
            "{store} is another database: its {service} records have the identity {}, but this node used {}",
            actual.id, expected.id
        ))
    }

    pub(super) fn empty_database(&self) -> WrongDatabase {
        let Self { service, store, .. } = self;
        self.refusal(format!(
            "{store} is an empty database: it lacks the {service} records that this node used. Its data \
             directory may be lost or not mounted, or a restore is unfinished"
        ))
    }

    fn refusal(&self, problem: String) -> WrongDatabase {
        let by_hand = self.accept_file.as_ref().map(|file| format!(", or after creating {}", file.display()));
        let fix = format!(
            "Bring the database back, or restore a backup (photon restore --rebuild, or the database's \
             snapshot restore). To give up the earlier records, restart with `photon up --accept-database`{}",
            by_hand.unwrap_or_default()
        );
        WrongDatabase { problem, fix }
    }
}
