//! Connections to the peers, shared by all regions of the node.
//!
//! Each peer has one connection per [`Lane`], so that a large append or a snapshot never delays a heartbeat
//! or a vote. Connections are established on first use and re-established when they break; openraft handles
//! the backoff.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use photon_dial::Endpoint;
use tokio::sync::watch;
use tonic::transport::Channel;

use super::{
    MESSAGE_BYTES_MAX, followers::Followers, optional_peers::OptionalPeers, reversion::ReversionGuard,
    route::Route,
};
use crate::{
    config::{Connector, PeerTarget, Timing},
    proto::v1::raft_transport_client::RaftTransportClient,
    types::StoredMembership,
};

/// TCP doubles its retransmission timeout with each lost packet, so after a partition heals, a connection can
/// stall for as long as the partition lasted. Frequent pings close such a connection before the timeout
/// grows.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// The traffic class of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Votes, heartbeats, read indexes: small and urgent.
    Control,
    /// Appends.
    Log,
    /// Snapshots.
    Snapshot,
}

pub(crate) type Client = RaftTransportClient<Route>;

/// Per-peer state of a region: addresses from the latest known membership, reachability, and leadership
/// confirmations.
///
/// Addresses are tracked here because openraft creates one client per target and keeps it when the target's
/// address changes.
#[derive(Debug, Default)]
pub(crate) struct PeerStates {
    endpoints: RwLock<BTreeMap<u64, String>>,
    /// The endpoints of members that have moved. They take precedence over the membership.
    overrides: RwLock<BTreeMap<u64, String>>,
    /// Members whose last heartbeat failed.
    unresponsive: watch::Sender<BTreeSet<u64>>,
    pub(crate) followers: Followers,
    pub(super) optional_peers: OptionalPeers,
    pub(super) reversions: ReversionGuard,
    /// Members that reported a full or nearly full disk.
    short_of_space: Mutex<BTreeSet<u64>>,
    /// Whether a member reported that this node was removed. This is permanent, because node IDs are never
    /// reused.
    removed: AtomicBool,
}

impl PeerStates {
    pub(crate) fn update_membership(&self, membership: &StoredMembership) {
        let addresses = membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect();
        *self.endpoints.write().unwrap_or_else(PoisonError::into_inner) = addresses;
        self.optional_peers.set_voters(membership.get_joint_config());
    }

    /// Records whether a member is unresponsive. Returns true if that changed.
    pub(crate) fn set_unresponsive(&self, id: u64, unresponsive: bool) -> bool {
        self.unresponsive
            .send_if_modified(|members| if unresponsive { members.insert(id) } else { members.remove(&id) })
    }

    /// Whether the last heartbeat to a member failed.
    pub(crate) fn is_unresponsive(&self, id: u64) -> bool {
        self.unresponsive.borrow().contains(&id)
    }

    pub(crate) async fn wait_until_responsive(&self, id: u64) {
        // This cannot fail, because `self` owns the sender.
        drop(self.unresponsive.subscribe().wait_for(|members| !members.contains(&id)).await);
    }

    pub(crate) fn set_short_of_space(&self, id: u64, short_of_space: bool) {
        let mut members = self.short_of_space.lock().unwrap_or_else(PoisonError::into_inner);
        if short_of_space {
            members.insert(id)
        } else {
            members.remove(&id)
        };
    }

    /// Records that this node was removed from the cluster. Returns true the first time.
    pub(crate) fn mark_removed(&self) -> bool {
        !self.removed.swap(true, Ordering::Relaxed)
    }

    /// Whether a member has reported that this node was removed.
    pub(crate) fn was_removed(&self) -> bool {
        self.removed.load(Ordering::Relaxed)
    }

    /// Whether a member reported low disk space in its last heartbeat response.
    pub(crate) fn is_short_of_space(&self, id: u64) -> bool {
        self.short_of_space.lock().unwrap_or_else(PoisonError::into_inner).contains(&id)
    }

    pub(crate) fn set_overrides(&self, endpoints: BTreeMap<u64, String>) {
        *self.overrides.write().unwrap_or_else(PoisonError::into_inner) = endpoints;
    }

    pub(crate) fn endpoint(&self, id: u64) -> Option<String> {
        let moved = self.overrides.read().unwrap_or_else(PoisonError::into_inner).get(&id).cloned();
        moved.or_else(|| self.endpoints.read().unwrap_or_else(PoisonError::into_inner).get(&id).cloned())
    }
}

/// The connections of a node.
#[derive(Debug)]
pub(crate) struct Channels {
    connector: Connector,
    connect_timeout: Duration,
    connections: Mutex<BTreeMap<(String, Lane), Route>>,
}

impl Channels {
    pub(crate) fn new(connector: Connector, timing: &Timing) -> Self {
        // A pre-vote round trip fits in this time. A connection attempt that takes longer has lost a packet,
        // which TCP would retransmit only after a second.
        Self { connector, connect_timeout: timing.election_min, connections: Mutex::default() }
    }

    /// Returns a client for a peer without waiting for the connection.
    pub(crate) fn client(&self, endpoint: &str, lane: Lane) -> Result<Client, tonic::transport::Error> {
        let channel = self.channel(endpoint, lane)?;
        Ok(RaftTransportClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn channel(&self, endpoint: &str, lane: Lane) -> Result<Route, tonic::transport::Error> {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = connections.get(&(endpoint.to_owned(), lane)) {
            return Ok(channel.clone());
        }
        let channel = match self.connector.resolve(endpoint)? {
            PeerTarget::Endpoint(endpoint) => Route::Channel(connect(*endpoint, self.connect_timeout)),
            PeerTarget::Link(link) => Route::Link(link),
        };
        connections.insert((endpoint.to_owned(), lane), channel.clone());
        Ok(channel)
    }
}

fn connect(endpoint: Endpoint, timeout: Duration) -> Channel {
    endpoint
        .connect_timeout(timeout)
        .keep_alive(KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT)
        .windows(STREAM_WINDOW_BYTES, CONNECTION_WINDOW_BYTES)
        .connect_lazy()
}
