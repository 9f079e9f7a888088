//! The other processes: connections, who answers, and what time it is for them.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use lightningstor_proto::v1::{DiskUsage, PingRequest, peers_client::PeersClient};
use photon_dial::Dialer;
use photon_runtime::Tls;
use tonic::{Response, Status, transport::Channel};

use super::DiskError;
use crate::clock;

/// A process answers within this time, or it is not waited for.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// A larger difference between clocks is logged: deleted data stays for as much longer.
const APART_MS: u64 = 60_000;

/// The other processes. Clones share connections.
#[derive(Debug, Clone)]
pub(crate) struct Peers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dialer: Dialer,
    known: Mutex<HashMap<Arc<str>, Known>>,
    /// By how much the slowest clock of all that answer is behind that of this process.
    behind_ms: AtomicU64,
}

#[derive(Debug)]
struct Known {
    channel: Channel,
    /// Since when it does not answer.
    silent_since: Option<Instant>,
    /// Its disks, as of its last answer to a ping; `None`: there was none yet.
    disks: Option<Vec<DiskUsage>>,
}

/// Another process.
#[derive(Debug)]
pub(crate) struct Peer {
    address: Arc<str>,
    client: PeersClient<Channel>,
    peers: Peers,
}

impl Peers {
    /// A block and what is around it.
    pub(crate) const MESSAGE_BYTES_MAX: usize = 8 << 20;

    pub(crate) fn new(own: Option<&Tls>) -> Self {
        let tls = own.map(|own| photon_dial::Tls {
            ca: own.ca_pem().to_vec(),
            identity: Some((own.cert_pem().to_vec(), own.key_pem().to_vec())),
        });
        let dialer = Dialer::new(tls.as_ref(), None, false, CONNECT_TIMEOUT);
        Self(Arc::new(Inner { dialer, known: Mutex::default(), behind_ms: AtomicU64::new(0) }))
    }

    /// The process at an address.
    pub(super) fn at(&self, address: &Arc<str>) -> Result<Peer, DiskError> {
        let channel = {
            let mut known = self.known();
            match known.get(address) {
                Some(known) => known.channel.clone(),
                None => {
                    let endpoint = self.0.dialer.endpoint(address);
                    let endpoint = endpoint.map_err(|error| DiskError::Failed(error.to_string()))?;
                    let channel = endpoint.connect_lazy();
                    known.insert(
                        Arc::clone(address),
                        Known { channel: channel.clone(), silent_since: None, disks: None },
                    );
                    channel
                }
            }
        };
        let client = PeersClient::new(channel).max_decoding_message_size(Self::MESSAGE_BYTES_MAX);
        Ok(Peer { address: Arc::clone(address), client, peers: self.clone() })
    }

    /// By how much the clock of the process at an address is behind that of this one; `None`: it does not answer now.
    pub(crate) async fn ping(&self, address: &Arc<str>, is_acting: bool) -> Option<u64> {
        let peer = self.at(address).ok()?;
        let ping = peer.ask(async move |peer| peer.ping(PingRequest { is_acting }).await);
        match tokio::time::timeout(PING_TIMEOUT, ping).await {
            Ok(answer) => {
                let answer = answer.ok()?;
                self.known().get_mut(address)?.disks = Some(answer.disks);
                let told = Some(answer.unix_ms).filter(|told| *told > 0);
                Some(told.map_or(0, |told| clock::unix_ms().saturating_sub(told)))
            }
            Err(_elapsed) => {
                self.note(address, false);
                None
            }
        }
    }

    /// Whether the process at an address responds, and is of a release without replication.
    pub(crate) async fn lacks_replication(&self, address: &Arc<str>) -> bool {
        let Ok(peer) = self.at(address) else { return false };
        let ping = peer.ask(async move |peer| peer.ping(PingRequest::default()).await);
        matches!(tokio::time::timeout(PING_TIMEOUT, ping).await, Ok(Ok(answer)) if !answer.supports_replication)
    }

    /// Notes by how much the slowest clock of all that answer is behind that of this process.
    pub(crate) fn note_behind(&self, behind_ms: u64) {
        let before = self.0.behind_ms.swap(behind_ms, Ordering::Relaxed);
        if before < APART_MS && behind_ms >= APART_MS {
            tracing::warn!(behind_ms, "a peer's clock is behind; synchronize the clocks of all nodes (NTP)");
        }
    }

    /// The time of the slowest clock. What is due by it is due for every process.
    pub(crate) fn earliest_unix_ms(&self) -> u64 {
        clock::unix_ms().saturating_sub(self.0.behind_ms.load(Ordering::Relaxed))
    }

    /// What the process at an address last said of its disks.
    pub(super) fn disks(&self, address: &str) -> Option<Vec<DiskUsage>> {
        self.known().get(address)?.disks.clone()
    }

    /// Whether it did not answer when it was last asked.
    pub(crate) fn is_silent(&self, address: &str) -> bool {
        self.silent_since(address).is_some()
    }

    /// Since when the process at an address does not answer.
    pub(crate) fn silent_since(&self, address: &str) -> Option<Instant> {
        self.known().get(address)?.silent_since
    }

    fn note(&self, address: &str, has_answered: bool) {
        if let Some(known) = self.known().get_mut(address) {
            known.silent_since = match has_answered {
                true => None,
                false => known.silent_since.or_else(|| Some(Instant::now())),
            };
        }
    }

    fn known(&self) -> MutexGuard<'_, HashMap<Arc<str>, Known>> {
        self.0.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Peer {
    /// Asks it, and notes whether it has answered.
    pub(super) async fn ask<T>(
        mut self,
        request: impl AsyncFnOnce(&mut PeersClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, DiskError> {
        let answer = request(&mut self.client).await.map(Response::into_inner).map_err(DiskError::from);
        self.peers.note(&self.address, !matches!(answer, Err(DiskError::Away(_))));
        answer
    }
}
