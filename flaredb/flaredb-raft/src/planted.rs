//! Deliberate bugs, used to prove that the tests detect them. Requires the `planted` feature.
//!
//! A simulation enables one by calling `plant`; a server process reads `PHOTON_PLANTED_BUG`.

/// A bug that can be injected into the Raft host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The log is written and not synced.
    SkipFsync,
    /// Entries are acknowledged before they are written.
    AcknowledgeEarly,
    /// Reads are served without checking that this replica is up to date.
    ReadWithoutIndex,
    /// The log is purged up to the applied index, even if the state is not flushed.
    PurgeBeforeFlush,
    /// A proposal whose outcome is not known is proposed again.
    RetryProposal,
    /// A replica whose disk was replaced votes as if it had lost no state.
    VoteWithEmptyDisk,
    /// A snapshot installation that was interrupted by a process exit is discarded.
    ForgetInstallation,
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
    *PLANTED.get_or_init(bug_from_env) == Some(bug)
}

#[cfg(feature = "planted")]
fn bug_from_env() -> Option<Bug> {
    match std::env::var("PHOTON_PLANTED_BUG").ok()?.as_str() {
        "skip-fsync" => Some(Bug::SkipFsync),
        "acknowledge-early" => Some(Bug::AcknowledgeEarly),
        "read-without-index" => Some(Bug::ReadWithoutIndex),
        "purge-before-flush" => Some(Bug::PurgeBeforeFlush),
        "vote-with-empty-disk" => Some(Bug::VoteWithEmptyDisk),
        "forget-installation" => Some(Bug::ForgetInstallation),
        _ => None,
    }
}

/// Whether a bug is enabled.
#[cfg(not(feature = "planted"))]
pub(crate) const fn has(_bug: Bug) -> bool {
    false
}
