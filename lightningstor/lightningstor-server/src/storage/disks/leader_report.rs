//! The leader's report of responsive processes, which keeps the pings of an idle follower independent of the
//! cluster's size. Pure.
//!
//! A follower relies on the report for the peers that it lists. The *deputy*, which is next in line, still
//! pings the leader. If the next report is late, all followers ping the first few candidates for leadership.
//! Without a report, as under a leader of an earlier release, they ping every peer.

use std::{collections::BTreeMap, time::Duration};

use lightningstor_proto::v1::{DiskUsage, ReportRequest};
use tokio::time::Instant;

/// The leader reports once a second.
const LATE_AFTER: Duration = Duration::from_millis(1_250);
/// A leader that waits for a hung peer reports every three seconds.
const EXPIRES_AFTER: Duration = Duration::from_millis(3_500);
/// The number of lowest addresses, including the leader's, that are pinged while a report is late.
const CANDIDATES: usize = 3;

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
        self.leader.as_str() < own_address && now < self.received_at + EXPIRES_AFTER
    }

    /// The disks of a process that responds to the leader.
    pub(super) fn disks(&self, address: &str) -> Option<&[DiskUsage]> {
        self.peers.get(address).map(Vec::as_slice)
    }

    /// Whether the report replaces a ping from `own_address` to `address`.
    pub(crate) fn covers(&self, address: &str, own_address: &str, now: Instant) -> bool {
        let watched_count = match now < self.received_at + LATE_AFTER {
            true => usize::from(self.is_deputy(own_address)),
            false => CANDIDATES,
        };
        self.peers.contains_key(address) && self.peers.keys().take(watched_count).all(|peer| peer != address)
    }

    /// The time until which a follower only waits for the next report, or `None` if it needs its own timer.
    pub(crate) fn quiet_until(&self, own_address: &str, now: Instant) -> Option<Instant> {
        let late_at = self.received_at + LATE_AFTER;
        (now < late_at && !self.is_deputy(own_address)).then_some(late_at)
    }

    fn is_deputy(&self, own_address: &str) -> bool {
        let first_follower = self.peers.keys().find(|address| **address != self.leader);
        first_follower.is_none_or(|address| address.as_str() >= own_address)
    }
}

#[cfg(test)]
mod tests {
    use lightningstor_proto::v1::PeerReport;

    use super::*;

    const NODES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

    fn report(responsive: &[&str], now: Instant) -> LeaderReport {
        let peer = |address: &&str| PeerReport { address: (*address).to_owned(), disks: Vec::new() };
        let peers = responsive.iter().map(peer).collect();
        let request = ReportRequest { leader: responsive[0].to_owned(), earliest_unix_ms: 400, peers };
        LeaderReport::new(request, now, 1_000)
    }

    /// Returns the addresses that a follower pings, concatenated.
    fn pinged(report: &LeaderReport, own_address: &str, now: Instant) -> String {
        let is_covered =
            |address| report.is_valid(own_address, now) && report.covers(address, own_address, now);
        NODES.into_iter().filter(|address| *address != own_address && !is_covered(*address)).collect()
    }

    #[test]
    fn only_deputy_pings_while_all_respond() {
        let now = Instant::now();
        let report = report(&NODES, now);

        assert_eq!(pinged(&report, "b", now), "a");
        assert_eq!(report.quiet_until("b", now), None);
        for follower in &NODES[2..] {
            assert_eq!(pinged(&report, follower, now), "");
            assert_eq!(report.quiet_until(follower, now), Some(now + LATE_AFTER));
        }
        assert_eq!(report.clock_lag_ms, 600);
    }

    #[test]
    fn unlisted_peers_are_pinged() {
        let now = Instant::now();
        let report = report(&["b", "d", "e", "f", "h"], now);

        assert_eq!(pinged(&report, "h", now), "acg");
        assert_eq!(pinged(&report, "d", now), "abcg");
        assert_eq!(pinged(&report, "a", now), "bcdefgh");
    }

    #[test]
    fn late_report_widens_the_pings() {
        let now = Instant::now();
        let report = report(&NODES, now);

        assert_eq!(pinged(&report, "h", now + LATE_AFTER), "abc");
        assert_eq!(report.quiet_until("h", now + LATE_AFTER), None);
        assert_eq!(pinged(&report, "h", now + EXPIRES_AFTER), "abcdefg");
    }
}
