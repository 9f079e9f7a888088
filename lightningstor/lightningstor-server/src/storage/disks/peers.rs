//! Connections to peer processes, with their liveness and clock offsets.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use lightningstor_proto::v1::{DiskUsage, PingRequest, peers_client::PeersClient};
use parking_lot::Mutex;
use photon_dial::Dialer;
use photon_runtime::Tls;
use tonic::{Response, Status, transport::Channel};

use super::DiskError;
use crate::clock;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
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
}

#[derive(Debug)]
struct PeerState {
    channel: Channel,
    unresponsive_since: Option<Instant>,
    /// The disk usage in the peer's last ping response, if any.
    disks: Option<Vec<DiskUsage>>,
}

/// A client for one peer process.
#[derive(Debug)]
pub(crate) struct Peer {
    address: Arc<str>,
    client: PeersClient<Channel>,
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
        Self(Arc::new(Inner { dialer, states: Mutex::default(), clock_lag_ms: AtomicU64::new(0) }))
    }

    /// Returns a client for the peer at `address`.
    pub(super) fn client(&self, address: &Arc<str>) -> Result<Peer, DiskError> {
        let channel = {
            let mut states = self.0.states.lock();
            match states.get(address) {
                Some(state) => state.channel.clone(),
                None => {
                    let endpoint = self.0.dialer.endpoint(address);
                    let endpoint = endpoint.map_err(|error| DiskError::Failed(error.to_string()))?;
                    let channel = endpoint.connect_lazy();
                    states.insert(
                        Arc::clone(address),
                        PeerState { channel: channel.clone(), unresponsive_since: None, disks: None },
                    );
                    channel
                }
            }
        };
        let client = PeersClient::new(channel).max_decoding_message_size(Self::MESSAGE_BYTES_MAX);
        Ok(Peer { address: Arc::clone(address), client, peers: self.clone() })
    }

    /// Pings a peer. Returns how many milliseconds its clock lags this process's, or `None` if it does not
    /// respond.
    pub(crate) async fn ping(&self, address: &Arc<str>, is_leader: bool) -> Option<u64> {
        let peer = self.client(address).ok()?;
        let ping = peer.call(async move |peer| peer.ping(PingRequest { is_acting: is_leader }).await);
        match tokio::time::timeout(PING_TIMEOUT, ping).await {
            Ok(response) => {
                let response = response.ok()?;
                self.0.states.lock().get_mut(address)?.disks = Some(response.disks);
                let peer_unix_ms = Some(response.unix_ms).filter(|peer_unix_ms| *peer_unix_ms > 0);
                Some(peer_unix_ms.map_or(0, |peer_unix_ms| clock::unix_ms().saturating_sub(peer_unix_ms)))
            }
            Err(_elapsed) => {
                self.record_liveness(address, false);
                None
            }
        }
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
    pub(super) fn disks(&self, address: &str) -> Option<Vec<DiskUsage>> {
        self.0.states.lock().get(address)?.disks.clone()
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
        mut self,
        request: impl AsyncFnOnce(&mut PeersClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, DiskError> {
        let response = request(&mut self.client).await.map(Response::into_inner).map_err(DiskError::from);
        self.peers.record_liveness(&self.address, !matches!(response, Err(DiskError::Unreachable(_))));
        response
    }
}
