//! Acquires and renews this node's lease.

use std::time::Duration;

use metadata_store::Version;

use super::LEASE_DURATION;

/// A node's view of its own lease. Times are measured from boot and include time spent suspended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeaseHolder {
    state: LeaseState,
    /// Leased guests may run until this time.
    expires_at: Duration,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum LeaseState {
    /// Another node may have taken the lease.
    #[default]
    Unknown,
    /// Another node holds or has held the lease. The record is at this version.
    Lost(Version),
    /// This node may write the lease, provided that the record is still at this version.
    Writable(Version),
}

/// The next step in acquiring or renewing the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// Read the lease record.
    Read,
    /// Kill all leased guests, because they may already run on another node.
    KillGuests,
    /// Write the lease record if it is still at this version.
    Write(Version),
}

impl LeaseHolder {
    pub(crate) fn next_action(&self) -> LeaseAction {
        match self.state {
            LeaseState::Unknown => LeaseAction::Read,
            LeaseState::Lost(_) => LeaseAction::KillGuests,
            LeaseState::Writable(version) => LeaseAction::Write(version),
        }
    }

    /// Records the lease's version and whether it names this node as owner. A missing record counts as lost:
    /// another node may have taken and released it.
    pub(crate) fn on_read(&mut self, version: Version, is_owner: bool) {
        self.state = if is_owner { LeaseState::Writable(version) } else { LeaseState::Lost(version) };
    }

    /// Records that no leased guest runs on this node any more.
    pub(crate) fn on_guests_killed(&mut self) {
        if let LeaseState::Lost(version) = self.state {
            self.state = LeaseState::Writable(version);
        }
    }

    /// Records a successful write. The lease duration counts from the start of the write.
    pub(crate) fn on_write(&mut self, version: Version, started_at: Duration) {
        self.state = LeaseState::Writable(version);
        self.expires_at = started_at + LEASE_DURATION;
    }

    /// Records a write that failed or whose outcome is unknown.
    pub(crate) fn on_write_failure(&mut self) {
        self.state = LeaseState::Unknown;
    }

    /// Returns the time until which leased guests may run.
    pub(crate) fn expires_at(&self) -> Duration {
        self.expires_at
    }
}
