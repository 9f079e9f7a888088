//! Errors of project and token changes.

use metadata_store::StoreError;

/// Why a change was not made, or a question not answered.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// What was given can never be accepted.
    #[error("{field}: {found:?} is not accepted; accepted: {accepted}")]
    Invalid {
        /// Which part of it.
        field: &'static str,
        /// What it was, without secrets.
        found: String,
        /// What it may be.
        accepted: &'static str,
    },
    /// Somebody else has the name.
    #[error("{what} {name:?} already exists")]
    Taken {
        /// `project` or `token`.
        what: &'static str,
        /// The name.
        name: String,
    },
    /// It is not there.
    #[error("there is no {what} {name:?}; list them with: photon {what} list")]
    Missing {
        /// `project` or `token`.
        what: &'static str,
        /// What was asked for.
        name: String,
    },
    /// There may be no more of them.
    #[error("the limit of {most} {what}s is reached")]
    Full {
        /// `project` or `token`.
        what: &'static str,
        /// So many.
        most: u64,
    },
    /// A machine cannot hold the data of FlareDB and ChainFire.
    #[error(
        "{name} may not hold the data of FlareDB and ChainFire: its join token was made without --voter; remove it, and join it again"
    )]
    NoVoter {
        /// What it is called.
        name: String,
    },
    /// The database did not answer as needed.
    #[error("the projects and tokens cannot be read or changed")]
    Store(#[from] StoreError),
}
