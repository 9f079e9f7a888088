//! The leader's report of responsive processes, which keeps the pings of an idle follower independent of the
//! cluster's size. Pure.
//!
//! A follower relies on the report for the peers that it lists. If the next report is late, or the leader runs
//! an earlier release, it pings every peer.

use std::{collections::BTreeMap, time::Duration};

use lightningstor_proto::v1::{DiskUsage, ReportRequest};
use tokio::time::Instant;

/// The time between two pings to a peer. A report is valid for no longer, so it delays no takeover.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(1);

/// A report as a follower received it.
#[derive(Debug)]
pub(crate) struct LeaderReport {
    leader: String,
    /// The disks of each responsive process.
    peers: BTreeMap<String, Vec<DiskUsage>>,
    /// How far the slowest clock lagged this process's.
    pub(crate) clock_lag_ms: u64,
    received_at: Instant,
}

impl LeaderReport {
    pub(super) fn new(request: ReportRequest, received_at: Instant, received_unix_ms: u64) -> Self {
        Self {
            leader: request.leader,
            peers: request.peers.into_iter().map(|peer| (peer.address, peer.disks)).collect(),
            clock_lag_ms: received_unix_ms.saturating_sub(request.earliest_unix_ms),
            received_at,
        }
    }

    /// Whether the process at `own_address` may rely on the report. A lower address should lead instead.
    pub(crate) fn is_valid(&self, own_address: &str, now: Instant) -> bool {
        self.leader.as_str() < own_address && now < self.expires_at()
    }

    pub(crate) fn expires_at(&self) -> Instant {
        self.received_at + PING_INTERVAL
    }

    /// The disks of a process that responds to the leader.
    pub(super) fn disks(&self, address: &str) -> Option<&[DiskUsage]> {
        self.peers.get(address).map(Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(leader: &str, now: Instant) -> LeaderReport {
        let request = ReportRequest { leader: leader.to_owned(), earliest_unix_ms: 400, peers: Vec::new() };
        LeaderReport::new(request, now, 1_000)
    }

    #[test]
    fn report_expires_after_one_ping_interval() {
        let now = Instant::now();
        let report = report("a", now);

        assert!(report.is_valid("b", now + Duration::from_millis(999)));
        assert!(!report.is_valid("b", now + Duration::from_secs(1)));
        assert_eq!(report.clock_lag_ms, 600);
    }

    #[test]
    fn lower_address_ignores_the_report() {
        let now = Instant::now();

        assert!(!report("b", now).is_valid("a", now));
    }
}
