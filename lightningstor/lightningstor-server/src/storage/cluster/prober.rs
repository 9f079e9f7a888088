//! Finds out which peers respond, in rounds.
//!
//! The leader pings all peers, and includes the results of its previous round. A follower pings only the peers
//! that it uses or that this report does not cover, so an idle cluster sends one ping per node and round.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use lightningstor_proto::v1::{PeerReport, ReportRequest};
use photon_dial::next_tick;
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};

use super::View;
use crate::storage::disks::{Disks, LeaderReport, LocalDisk, PING_INTERVAL};

/// Leaves time for a report to arrive before the previous one expires.
const REPORT_INTERVAL: Duration = Duration::from_millis(750);
/// How long a reporting leader waits for a peer that was unresponsive in the previous round.
const UNRESPONSIVE_WAIT: Duration = Duration::from_millis(100);
/// With this many peers or fewer, reports would save almost nothing.
const UNREPORTED_PEERS_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct Prober {
    disks: Disks,
    own_address: Arc<str>,
    reports: watch::Receiver<Option<Arc<LeaderReport>>>,
    /// The peers that responded in the last round, to this process or to the leader.
    responsive: BTreeSet<Arc<str>>,
    /// Pings that may outlast their round. Each ends at its timeout.
    pings: JoinSet<()>,
    /// The time between rounds, unless a report replaces them.
    interval: Duration,
}

impl Prober {
    pub(super) fn new(disks: Disks, own_address: Arc<str>) -> Self {
        let reports = disks.peers().reports();
        let responsive = BTreeSet::new();
        Self { disks, own_address, reports, responsive, pings: JoinSet::new(), interval: PING_INTERVAL }
    }

    /// Runs one round, and returns the responsive peers.
    pub(super) async fn probe(&mut self, view: &View, is_leader: bool) -> &BTreeSet<Arc<str>> {
        self.reports.mark_unchanged();
        let peers = self.disks.peers().clone();
        let addresses = view.disks.values().map(|info| &info.address);
        let addresses: BTreeSet<_> = addresses.filter(|address| **address != self.own_address).collect();
        let outgoing = (is_leader && addresses.len() > UNREPORTED_PEERS_MAX).then(|| self.own_report());
        let incoming = self.valid_report().filter(|_| !is_leader);
        let is_covered =
            |address: &&Arc<str>| incoming.as_ref().is_some_and(|report| peers.adopt_report(address, report));
        let (covered, pinged): (Vec<_>, Vec<_>) = addresses.into_iter().partition(is_covered);
        let clock_lags_ms = match &outgoing {
            Some(report) => self.send_reports(&pinged, report).await,
            None => join_all(pinged.iter().map(|address| peers.ping(address, is_leader, None))).await,
        };
        let reported_lag_ms = incoming.map(|report| report.clock_lag_ms);
        let clock_lag_ms = clock_lags_ms.iter().flatten().copied().chain(reported_lag_ms).max();
        peers.set_clock_lag(clock_lag_ms.unwrap_or_default());
        peers.close_idle_connections();
        let responded =
            pinged.into_iter().zip(clock_lags_ms).filter_map(|(address, lag)| lag.map(|_| address));
        let responsive: BTreeSet<_> = responded.chain(covered).cloned().collect();
        self.interval = match outgoing {
            None => PING_INTERVAL,
            Some(_) if self.responsive.is_subset(&responsive) => REPORT_INTERVAL,
            // A failure is reported at once.
            Some(_) => Duration::ZERO,
        };
        self.responsive = responsive;
        &self.responsive
    }

    /// Pings the peers with the report, and returns their clock lags. It hardly waits for a peer that is
    /// already unresponsive, because the report would expire in every round while a host is down.
    async fn send_reports(&mut self, addresses: &[&Arc<str>], report: &ReportRequest) -> Vec<Option<u64>> {
        while self.pings.try_join_next().is_some() {}
        let peers = self.disks.peers();
        let pings = addresses.iter().map(|&address| {
            let result = peers.is_unresponsive(address).then(|| {
                let (sender, result) = oneshot::channel();
                let peers = peers.clone();
                let address = Arc::clone(address);
                let report = report.clone();
                self.pings.spawn(async move {
                    // The round may be over.
                    sender.send(peers.ping(&address, true, Some(&report)).await).ok();
                });
                result
            });
            async move {
                match result {
                    Some(result) => timeout(UNRESPONSIVE_WAIT, result).await.ok()?.ok()?,
                    None => peers.ping(address, true, Some(report)).await,
                }
            }
        });
        join_all(pings).await
    }

    /// Waits until the next round is due.
    pub(super) async fn wait(&mut self) {
        if self.interval.is_zero() {
            return;
        }
        let expires_at = self.valid_report().map(|report| report.expires_at());
        tokio::select! {
            _ = self.reports.changed() => {}
            () = expires_at.map_or_else(|| next_tick(self.interval), sleep_until) => {}
        }
    }

    fn valid_report(&self) -> Option<Arc<LeaderReport>> {
        self.reports.borrow().clone().filter(|report| report.is_valid(&self.own_address, Instant::now()))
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

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use lightningstor_extents::DiskId;

    use super::*;
    use crate::{
        metadata::records::{DiskRecord, DiskState},
        storage::{cluster::KnownDisk, placement::ErasureCode},
        test_cluster::TestCluster,
    };

    /// Returns a view of peers that accept connections and never respond, and their sockets.
    fn hung_peers(count: u8) -> (View, Vec<TcpListener>) {
        let listeners: Vec<_> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let disks = (0..count).zip(&listeners).map(|(number, listener)| {
            let address = format!("http://{}", listener.local_addr().unwrap());
            let record = DiskRecord {
                address: address.clone(),
                zone: String::new(),
                bytes: 1,
                state: DiskState::Used,
                added_unix_ms: 0,
                failure: None,
                reduces_redundancy: false,
            };
            (DiskId([number; 16]), KnownDisk { address: address.into(), record })
        });
        (View { disks: disks.collect(), ..View::default() }, listeners)
    }

    #[tokio::test]
    async fn follower_notices_the_loss_of_all_lower_addresses_in_one_round() {
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        let disks = cluster.blocks.disks();
        let (view, _listeners) = hung_peers(5);
        let mut prober = Prober::new(disks.clone(), "http://127.0.0.2:1".into());
        let peer = |disk: &KnownDisk| PeerReport { address: disk.address.to_string(), disks: Vec::new() };
        let peers: Vec<_> = view.disks.values().map(peer).collect();
        tokio::time::pause();
        let reported_at = Instant::now();
        disks.peers().receive_report(ReportRequest {
            leader: peers[0].address.clone(),
            earliest_unix_ms: 0,
            peers,
        });
        assert_eq!(prober.probe(&view, false).await.len(), 5);

        prober.wait().await;

        assert_eq!(reported_at.elapsed().as_millis() / 10, PING_INTERVAL.as_millis() / 10);
        assert_eq!(prober.probe(&view, false).await.len(), 0);
    }

    #[tokio::test]
    async fn leader_reports_in_time_while_hosts_are_down() {
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        let (view, _listeners) = hung_peers(3);
        let mut prober = Prober::new(cluster.blocks.disks().clone(), "http://127.0.0.0:1".into());
        tokio::time::pause();
        assert!(prober.probe(&view, true).await.is_empty());

        for _ in 0..10 {
            let reported_at = Instant::now();
            assert!(prober.probe(&view, true).await.is_empty());
            prober.wait().await;
            assert!(reported_at.elapsed() < PING_INTERVAL, "{:?}", reported_at.elapsed());
        }
    }
}
