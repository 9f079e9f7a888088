//! Connections to peer processes, with their liveness and clock offsets.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use lightningstor_extents::DiskId;
use lightningstor_proto::v1::{
    DiskUsage, PingRequest, PingResponse, PlacementFinding, ReportRequest, ShareFindingsRequest,
    peer_inventories_client::PeerInventoriesClient, peer_reports_client::PeerReportsClient,
    peers_client::PeersClient,
};
use parking_lot::Mutex;
use photon_dial::Dialer;
use photon_runtime::Tls;
use tokio::sync::watch;
use tonic::{Code, Response, Status, transport::Channel};

use super::{DiskError, LeaderReport, repair_rate::RepairRate};
use crate::clock;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// A peer is in use, and its connection stays open, for this long after a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// A larger clock skew is logged, because it delays garbage collection by as much.
const CLOCK_SKEW_WARN_MS: u64 = 60_000;

/// The other processes. Clones share connections.
#[derive(Debug, Clone)]
pub(crate) struct Peers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dialer: Dialer,
    states: Mutex<HashMap<Arc<str>, PeerState>>,
    /// How far the slowest responsive peer's clock lags this process's.
    clock_lag_ms: AtomicU64,
    report: watch::Sender<Option<Arc<LeaderReport>>>,
    findings: watch::Sender<Vec<PlacementFinding>>,
    repair_rate: Mutex<RepairRate>,
}

#[derive(Debug, Default)]
struct PeerState {
    /// The connection, and when it was last used.
    channel: Option<(Channel, Instant)>,
    /// The time of the last request other than a ping.
    requested_at: Option<Instant>,
    /// Whether the leader's last report listed the peer.
    is_listed: bool,
    unresponsive_since: Option<Instant>,
    /// The disk usage in the peer's last ping response or the leader's report, if any.
    disks: Option<Vec<DiskUsage>>,
}

/// A client for one peer process.
#[derive(Debug)]
pub(crate) struct Peer {
    address: Arc<str>,
    channel: Channel,
    peers: Peers,
}

impl Peers {
    /// Large enough for a block and the rest of its message.
    pub(crate) const MESSAGE_BYTES_MAX: usize = 8 << 20;

    pub(crate) fn new(local_tls: Option<&Tls>) -> Self {
        let tls = local_tls.map(|local_tls| photon_dial::Tls {
            ca: local_tls.ca_pem().to_vec(),
            identity: Some((local_tls.cert_pem().to_vec(), local_tls.key_pem().to_vec())),
        });
        let dialer = Dialer::new(tls.as_ref(), None, false, CONNECT_TIMEOUT);
        Self(Arc::new(Inner {
            dialer,
            states: Mutex::default(),
            clock_lag_ms: AtomicU64::new(0),
            report: watch::Sender::default(),
            findings: watch::Sender::default(),
            repair_rate: Mutex::default(),
        }))
    }

    /// Returns a client for requests to the peer at `address`, which is then in use.
    pub(super) fn client(&self, address: &Arc<str>) -> Result<Peer, DiskError> {
        let channel = self.channel(address, true)?;
        Ok(Peer { address: Arc::clone(address), channel, peers: self.clone() })
    }

    fn channel(&self, address: &Arc<str>, is_request: bool) -> Result<Channel, DiskError> {
        let now = Instant::now();
        let mut states = self.0.states.lock();
        let state = states.entry(Arc::clone(address)).or_default();
        let channel = match state.channel.take() {
            Some((channel, _)) => channel,
            None => {
                let endpoint = self.0.dialer.endpoint(address);
                endpoint.map_err(|error| DiskError::Failed(error.to_string()))?.connect_lazy()
            }
        };
        state.channel = Some((channel.clone(), now));
        if is_request {
            state.requested_at = Some(now);
        }
        Ok(channel)
    }

    /// Closes the connections that are no longer used, because each has keep-alive timers and buffers.
    pub(crate) fn close_idle_connections(&self) {
        for state in self.0.states.lock().values_mut() {
            state.channel.take_if(|(_, used_at)| used_at.elapsed() >= IDLE_TIMEOUT);
        }
    }

    /// Pings a peer. Returns how many milliseconds its clock lags this process's, or `None` if it does not
    /// respond. Only the leader has a `report`.
    pub(crate) async fn ping(
        &self,
        address: &Arc<str>,
        is_leader: bool,
        report: Option<&ReportRequest>,
    ) -> Option<u64> {
        let channel = self.channel(address, false).ok()?;
        let result = tokio::time::timeout(PING_TIMEOUT, send_ping(channel, is_leader, report)).await;
        let result = result.ok().map(|result| result.map_err(DiskError::from));
        self.record_liveness(address, !matches!(result, None | Some(Err(DiskError::Unreachable(_)))));
        let response = result?.ok()?.into_inner();
        self.0.states.lock().get_mut(address)?.disks = Some(response.disks);
        let peer_unix_ms = Some(response.unix_ms).filter(|peer_unix_ms| *peer_unix_ms > 0);
        Some(peer_unix_ms.map_or(0, |peer_unix_ms| clock::unix_ms().saturating_sub(peer_unix_ms)))
    }

    /// Stores the report that the leader has just sent.
    pub(crate) fn receive_report(&self, request: ReportRequest) {
        let report = LeaderReport::new(request, tokio::time::Instant::now(), clock::unix_ms());
        self.0.report.send_replace(Some(Arc::new(report)));
    }

    /// Subscribes to the leader's reports.
    pub(crate) fn reports(&self) -> watch::Receiver<Option<Arc<LeaderReport>>> {
        self.0.report.subscribe()
    }

    /// Sends the leader's findings to a peer, if it responds.
    pub(crate) async fn share_findings(&self, address: &Arc<str>, findings: Vec<PlacementFinding>) {
        if let Ok(peer) = self.client(address) {
            let request = ShareFindingsRequest { findings };
            let call = peer.call_inventories(async move |peer| peer.share_findings(request).await);
            drop(tokio::time::timeout(PING_TIMEOUT, call).await);
        }
    }

    /// The leader's latest findings.
    pub(crate) fn findings(&self) -> &watch::Sender<Vec<PlacementFinding>> {
        &self.0.findings
    }

    /// The progress of repair, which this process samples while it leads.
    pub(crate) fn repair_rate(&self) -> &Mutex<RepairRate> {
        &self.0.repair_rate
    }

    /// Adopts what the leader reports about a peer. A peer that it stops listing is unresponsive until it
    /// responds to this process. Returns false if the peer needs a ping: it is unlisted, unresponsive, or in
    /// use, so that the path to it matters.
    pub(crate) fn adopt_report(&self, address: &Arc<str>, report: &LeaderReport) -> bool {
        let mut states = self.0.states.lock();
        let state = states.entry(Arc::clone(address)).or_default();
        let disks = report.disks(address);
        let was_listed = std::mem::replace(&mut state.is_listed, disks.is_some());
        let is_in_use = state.requested_at.is_some_and(|requested_at| requested_at.elapsed() < IDLE_TIMEOUT);
        match disks {
            _ if is_in_use => {}
            Some(disks) => state.disks = Some(disks.to_vec()),
            None if was_listed => {
                state.unresponsive_since.get_or_insert_with(Instant::now);
            }
            None => {}
        }
        state.is_listed && !is_in_use && state.unresponsive_since.is_none()
    }

    /// Whether a peer responds and runs a release without replication.
    pub(crate) async fn lacks_replication(&self, address: &Arc<str>) -> bool {
        let Ok(peer) = self.client(address) else { return false };
        let ping = peer.call(async move |peer| peer.ping(PingRequest::default()).await);
        matches!(tokio::time::timeout(PING_TIMEOUT, ping).await, Ok(Ok(response)) if !response.supports_replication)
    }

    /// Records how far the slowest responsive peer's clock lags this process's.
    pub(crate) fn set_clock_lag(&self, behind_ms: u64) {
        let previous = self.0.clock_lag_ms.swap(behind_ms, Ordering::Relaxed);
        if previous < CLOCK_SKEW_WARN_MS && behind_ms >= CLOCK_SKEW_WARN_MS {
            tracing::warn!(behind_ms, "a peer's clock is behind; synchronize the clocks of all nodes (NTP)");
        }
    }

    /// The time of the slowest clock. A deadline that has passed by this clock has passed on every process.
    pub(crate) fn earliest_unix_ms(&self) -> u64 {
        clock::unix_ms().saturating_sub(self.0.clock_lag_ms.load(Ordering::Relaxed))
    }

    /// The disk usage that a peer last reported.
    pub(crate) fn disks(&self, address: &str) -> Option<Vec<DiskUsage>> {
        self.0.states.lock().get(address)?.disks.clone()
    }

    /// The usage that a peer last reported for one disk.
    pub(super) fn disk(&self, address: &str, disk: DiskId) -> Option<DiskUsage> {
        let states = self.0.states.lock();
        states.get(address)?.disks.as_ref()?.iter().find(|usage| usage.disk_id == disk.0[..]).cloned()
    }

    /// Whether the peer failed to respond to the last request.
    pub(crate) fn is_unresponsive(&self, address: &str) -> bool {
        self.unresponsive_since(address).is_some()
    }

    /// When the peer stopped responding.
    pub(crate) fn unresponsive_since(&self, address: &str) -> Option<Instant> {
        self.0.states.lock().get(address)?.unresponsive_since
    }

    fn record_liveness(&self, address: &str, has_responded: bool) {
        if let Some(state) = self.0.states.lock().get_mut(address) {
            state.unresponsive_since = match has_responded {
                true => None,
                false => state.unresponsive_since.or_else(|| Some(Instant::now())),
            };
        }
    }
}

impl Peer {
    /// Makes an RPC, and records whether the peer responded.
    pub(super) async fn call<T>(
        self,
        request: impl AsyncFnOnce(&mut PeersClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, DiskError> {
        let mut client =
            PeersClient::new(self.channel.clone()).max_decoding_message_size(Peers::MESSAGE_BYTES_MAX);
        let response = request(&mut client).await.map(Response::into_inner).map_err(DiskError::from);
        self.peers.record_liveness(&self.address, !matches!(response, Err(DiskError::Unreachable(_))));
        response
    }

    /// Makes an RPC of `PeerInventories`. Returns `None` if the peer runs an earlier release.
    pub(super) async fn call_inventories<T>(
        self,
        request: impl AsyncFnOnce(&mut PeerInventoriesClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<Option<T>, DiskError> {
        match request(&mut PeerInventoriesClient::new(self.channel.clone())).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            // Verification waits for disks, so a failure does not mean that the peer is down.
            response => Ok(Some(response?.into_inner())),
        }
    }
}

async fn send_ping(
    channel: Channel,
    is_leader: bool,
    report: Option<&ReportRequest>,
) -> Result<Response<PingResponse>, Status> {
    if let Some(report) = report {
        match PeerReportsClient::new(channel.clone()).report(report.clone()).await {
            // The peer runs an earlier release.
            Err(status) if status.code() == Code::Unimplemented => {}
            result => return result,
        }
    }
    PeersClient::new(channel).ping(PingRequest { is_acting: is_leader }).await
}

#[cfg(test)]
mod tests {
    use lightningstor_proto::v1::PeerReport;

    use super::*;

    fn report(addresses: &[&Arc<str>]) -> LeaderReport {
        let disks = vec![DiskUsage { free_bytes: 7, ..DiskUsage::default() }];
        let peer = |address: &&Arc<str>| PeerReport { address: address.to_string(), disks: disks.clone() };
        let request =
            ReportRequest { peers: addresses.iter().map(peer).collect(), ..ReportRequest::default() };
        LeaderReport::new(request, tokio::time::Instant::now(), 0)
    }

    #[tokio::test]
    async fn idle_peer_follows_the_reports() {
        let peers = Peers::new(None);
        let address: Arc<str> = "http://127.0.0.1:1".into();

        assert!(peers.adopt_report(&address, &report(&[&address])));
        assert_eq!(peers.disks(&address).unwrap()[0].free_bytes, 7);
        assert!(!peers.adopt_report(&address, &report(&[])));
        assert!(peers.is_unresponsive(&address));

        // Only the leader's path to the peer is broken.
        peers.record_liveness(&address, true);
        assert!(!peers.adopt_report(&address, &report(&[])));
        assert!(!peers.is_unresponsive(&address));

        // Only this process's path is broken.
        peers.record_liveness(&address, false);
        assert!(!peers.adopt_report(&address, &report(&[&address])));
        assert!(peers.is_unresponsive(&address));
    }

    #[tokio::test]
    async fn peer_in_use_is_pinged_directly() {
        let peers = Peers::new(None);
        let address: Arc<str> = "http://127.0.0.1:1".into();

        peers.client(&address).unwrap();

        assert!(!peers.adopt_report(&address, &report(&[&address])));
    }
}
