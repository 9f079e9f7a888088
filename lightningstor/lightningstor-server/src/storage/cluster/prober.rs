//! Finds out which peers respond, in rounds.
//!
//! The leader pings all peers, and includes the results of its previous round. A follower pings only the peers
//! that it uses or that this report does not cover, so an idle cluster sends one ping per node and second.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use lightningstor_proto::v1::{PeerReport, ReportRequest};
use photon_dial::next_tick;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::View;
use crate::storage::disks::{Disks, LeaderReport, LocalDisk};

const PING_INTERVAL: Duration = Duration::from_secs(1);
/// With this many peers or fewer, reports would save almost nothing.
const UNREPORTED_PEERS_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct Prober {
    disks: Disks,
    own_address: Arc<str>,
    reports: watch::Receiver<Option<Arc<LeaderReport>>>,
    /// The peers that responded in the last round, to this process or to the leader.
    responsive: BTreeSet<Arc<str>>,
    /// True if the next round must not wait: this process is the new leader, or has a failure to report.
    is_due: bool,
}

impl Prober {
    pub(super) fn new(disks: Disks, own_address: Arc<str>) -> Self {
        let reports = disks.peers().reports();
        Self { disks, own_address, reports, responsive: BTreeSet::new(), is_due: false }
    }

    /// Runs one round, and returns the responsive peers.
    pub(super) async fn probe(&mut self, view: &View, is_leader: bool) -> &BTreeSet<Arc<str>> {
        self.reports.mark_unchanged();
        let peers = self.disks.peers();
        let now = Instant::now();
        let addresses = view.disks.values().map(|info| &info.address);
        let addresses: BTreeSet<_> = addresses.filter(|address| **address != self.own_address).collect();
        let outgoing = (is_leader && addresses.len() > UNREPORTED_PEERS_MAX).then(|| self.own_report());
        let incoming = self.valid_report(now).filter(|_| !is_leader);
        let is_covered = |address: &&Arc<str>| {
            incoming.as_ref().is_some_and(|report| {
                peers.adopt_report(address, report) && report.covers(address, &self.own_address, now)
            })
        };
        let (covered, pinged): (Vec<_>, Vec<_>) = addresses.into_iter().partition(is_covered);
        let pings = pinged.iter().map(|address| peers.ping(address, is_leader, outgoing.as_ref()));
        let clock_lags_ms = join_all(pings).await;
        let reported_lag_ms = incoming.map(|report| report.clock_lag_ms);
        let clock_lag_ms = clock_lags_ms.iter().flatten().copied().chain(reported_lag_ms).max();
        peers.set_clock_lag(clock_lag_ms.unwrap_or_default());
        peers.close_idle_connections();
        let responded =
            pinged.into_iter().zip(clock_lags_ms).filter_map(|(address, lag)| lag.map(|_| address));
        let is_partial = !covered.is_empty();
        let responsive: BTreeSet<_> = responded.chain(covered).cloned().collect();
        let takes_over = is_partial && responsive.iter().all(|address| *address > self.own_address);
        self.is_due = takes_over || outgoing.is_some() && !self.responsive.is_subset(&responsive);
        self.responsive = responsive;
        &self.responsive
    }

    /// Waits until the next round is due.
    pub(super) async fn wait(&mut self) {
        if self.is_due {
            return;
        }
        let now = Instant::now();
        let quiet_until =
            self.valid_report(now).and_then(|report| report.quiet_until(&self.own_address, now));
        tokio::select! {
            _ = self.reports.changed() => {}
            () = quiet_until.map_or_else(|| next_tick(PING_INTERVAL), sleep_until) => {}
        }
    }

    fn valid_report(&self, now: Instant) -> Option<Arc<LeaderReport>> {
        self.reports.borrow().clone().filter(|report| report.is_valid(&self.own_address, now))
    }

    fn own_report(&self) -> ReportRequest {
        let peers = self.disks.peers();
        let leader = self.own_address.to_string();
        let own_disks = self.disks.local().iter().map(LocalDisk::usage).collect();
        let own = PeerReport { address: leader.clone(), disks: own_disks };
        let others = self.responsive.iter().map(|address| PeerReport {
            address: address.to_string(),
            disks: peers.disks(address).unwrap_or_default(),
        });
        let reports = others.chain([own]).collect();
        ReportRequest { leader, earliest_unix_ms: peers.earliest_unix_ms(), peers: reports }
    }
}
