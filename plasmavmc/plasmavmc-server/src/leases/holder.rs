//! Acquires and renews this node's lease.

use std::time::Duration;

use metadata_store::Version;

use super::DURATION_MIN;

/// A node's view of its own lease. Times are measured from boot and include time spent suspended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeaseHolder {
    state: LeaseState,
    /// Leased guests may run until this time.
    expires_at: Duration,
    /// The latest deadline that this process or an earlier one may have given to the guards.
    granted_until: Duration,
    configured_time: Duration,
    /// Whether all nodes obey a lease's recorded duration.
    is_cloud_upgraded: bool,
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
    pub(crate) fn new(configured_time: Duration) -> Self {
        Self { configured_time, ..Self::default() }
    }

    /// Lets the configured fencing time take effect. Must not be called during a write.
    pub(crate) fn on_cloud_upgraded(&mut self) {
        self.is_cloud_upgraded = true;
    }

    /// Returns how long guests may run after the start of a successful write.
    pub(crate) fn fencing_time(&self) -> Duration {
        if self.is_cloud_upgraded { self.configured_time } else { DURATION_MIN }
    }

    /// Returns the duration for a write that starts now. After the fencing time was lowered, it shrinks
    /// gradually: if the write's response is lost, the guards keep their later deadline.
    pub(crate) fn duration_to_record(&self, now: Duration) -> Duration {
        let remaining = self.granted_until.saturating_sub(now);
        let rounded_up = Duration::from_secs(remaining.as_secs() + u64::from(remaining.subsec_nanos() > 0));
        rounded_up.max(self.fencing_time())
    }

    pub(crate) fn next_action(&self) -> LeaseAction {
        match self.state {
            LeaseState::Unknown => LeaseAction::Read,
            LeaseState::Lost(_) => LeaseAction::KillGuests,
            LeaseState::Writable(version) => LeaseAction::Write(version),
        }
    }

    /// Records the lease's version, and its duration if it names this node as owner. A missing record counts
    /// as lost: another node may have taken and released it.
    pub(crate) fn on_read(&mut self, version: Version, own_duration: Option<Duration>, now: Duration) {
        let Some(duration) = own_duration else {
            self.state = LeaseState::Lost(version);
            self.expires_at = Duration::ZERO;
            return;
        };
        self.state = LeaseState::Writable(version);
        self.granted_until = self.granted_until.max(now + duration);
        // An earlier process has confirmed the feature level, which this one cannot while a node is down.
        self.is_cloud_upgraded |= duration > DURATION_MIN;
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
        self.expires_at = started_at + self.fencing_time();
        self.granted_until = self.granted_until.max(self.expires_at);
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
