//! Errors of project and token changes.

use metadata_store::StoreError;

/// An error from reading or changing the shared records.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// The input is invalid.
    #[error("{field}: {found:?} is not accepted; accepted: {accepted}")]
    Invalid {
        /// The name of the invalid field.
        field: &'static str,
        /// The invalid value, with secrets redacted.
        found: String,
        /// A description of the accepted values.
        accepted: &'static str,
    },
    /// The name is already in use.
    #[error("{what} {name:?} already exists")]
    Taken {
        /// `project` or `token`.
        what: &'static str,
        /// The conflicting name.
        name: String,
    },
    /// The resource does not exist.
    #[error("there is no {what} {name:?}; list them with: photon {what} list")]
    Missing {
        /// The kind of resource, such as `project` or `token`.
        what: &'static str,
        /// The requested name or id.
        name: String,
    },
    /// The limit for this kind of resource is reached.
    #[error("the limit of {most} {what}s is reached")]
    Full {
        /// The kind of resource, such as `project` or `token`.
        what: &'static str,
        /// The limit.
        most: u64,
    },
    /// The node is not allowed to become a FlareDB and ChainFire voter.
    #[error(
        "{name} may not hold the data of FlareDB and ChainFire: its join token was made without --voter; remove it, and join it again with a token of `photon token create --join --voter`"
    )]
    NoVoter {
        /// The node's name.
        name: String,
    },
    /// The database request failed.
    #[error("the projects and tokens cannot be read or changed")]
    Store(#[from] StoreError),
}
