//! Deliberately planted bugs, which verify that the simulation detects real ones.

use std::sync::atomic::{AtomicBool, Ordering};

use clap::ValueEnum;

static RESTORES_AS_SAVED: AtomicBool = AtomicBool::new(false);

/// A bug that the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Bug {
    /// The log is written and not synced.
    SkipFsync,
    /// Entries are acknowledged before they are written.
    AcknowledgeEarly,
    /// Reads are served without a read index.
    ReadWithoutIndex,
    /// A recreated record restarts its version numbering.
    VersionReset,
    /// A delete leaves no tombstone.
    NoTombstone,
    /// The log is purged up to the applied index instead of the flushed index.
    PurgeBeforeFlush,
    /// The applied index is not written atomically with the data.
    PositionOutsideBatch,
    /// A compare-and-swap with an unknown outcome is retried.
    RetryCompareAndSwap,
    /// A voter whose disk was replaced votes and acknowledges immediately.
    VoteWithEmptyDisk,
    /// A snapshot installation that a crash interrupted is discarded.
    ForgetInstallation,
    /// A backup is restored without advancing its revisions.
    RestoreAsSaved,
    /// The expiry timer counts jumps of its clock.
    EarlyExpiry,
}

impl Bug {
    /// Returns the bug's name on the command line.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// Enables a bug in this process.
#[cfg(feature = "planted")]
pub(crate) fn plant(bug: Bug) -> anyhow::Result<()> {
    use flaredb_engine::planted as engine;
    use flaredb_raft::planted as raft;
    match bug {
        Bug::SkipFsync => raft::plant(raft::Bug::SkipFsync),
        Bug::AcknowledgeEarly => raft::plant(raft::Bug::AcknowledgeEarly),
        Bug::ReadWithoutIndex => raft::plant(raft::Bug::ReadWithoutIndex),
        Bug::PurgeBeforeFlush => raft::plant(raft::Bug::PurgeBeforeFlush),
        Bug::RetryCompareAndSwap => raft::plant(raft::Bug::RetryProposal),
        Bug::VoteWithEmptyDisk => raft::plant(raft::Bug::VoteWithEmptyDisk),
        Bug::ForgetInstallation => raft::plant(raft::Bug::ForgetInstallation),
        Bug::VersionReset => engine::plant(engine::Bug::VersionReset),
        Bug::NoTombstone => engine::plant(engine::Bug::NoTombstone),
        Bug::PositionOutsideBatch => engine::plant(engine::Bug::PositionOutsideBatch),
        Bug::EarlyExpiry => engine::plant_early_expiry(),
        Bug::RestoreAsSaved => RESTORES_AS_SAVED.store(true, Ordering::Relaxed),
    }
    Ok(())
}

/// Always fails, because this build lacks the `planted` feature.
#[cfg(not(feature = "planted"))]
pub(crate) fn plant(_bug: Bug) -> anyhow::Result<()> {
    check_feature_enabled()
}

/// True if [`Bug::RestoreAsSaved`] is enabled. That bug is in the simulation's restore code, not in the
/// replicas.
pub(crate) fn restores_as_saved() -> bool {
    RESTORES_AS_SAVED.load(Ordering::Relaxed)
}

/// Fails unless the `planted` feature is enabled. Without this check, a run's startup failure would count as
/// finding the bug.
pub(crate) fn check_feature_enabled() -> anyhow::Result<()> {
    anyhow::ensure!(
        cfg!(feature = "planted"),
        "this build has no planted bugs; build with `--features planted`"
    );
    Ok(())
}
