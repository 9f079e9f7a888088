//! Connections to the peers, shared by all regions of the node.
//!
//! A peer has one connection for each [`Lane`], so that a large append or a snapshot never stands in front of a
//! heartbeat or a vote. Connections are made when they are first used and made again when they break; waiting
//! between attempts is openraft's part.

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
    config::{Connector, Timing, Way},
    proto::v1::raft_transport_client::RaftTransportClient,
    types::StoredMembership,
};

/// TCP doubles its pause with each packet that is lost, so a connection stays silent after a cut for as long again as the cut
/// has lasted. An early ping ends such a connection before the pauses become long.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// What a connection is for.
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

/// Where the members of a region are, by the newest membership that this node has seen, which of them are silent, and when
/// which of them followed this node.
///
/// openraft makes a client once for each target and keeps it when the target moves.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    known: RwLock<BTreeMap<u64, String>>,
    /// Those that did not answer the last time.
    silent: watch::Sender<BTreeSet<u64>>,
    pub(crate) followers: Followers,
    pub(super) spares: OptionalPeers,
    pub(super) reversions: ReversionGuard,
    /// Those that said that their disk is full or about to be.
    short: Mutex<BTreeSet<u64>>,
    /// Whether one of them said that this node is none of them any more. Ids are never used again, so that is for good.
    removed: AtomicBool,
}

impl Addresses {
    pub(crate) fn learn(&self, membership: &StoredMembership) {
        let addresses = membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect();
        *self.known.write().unwrap_or_else(PoisonError::into_inner) = addresses;
        self.spares.learn(membership.get_joint_config());
    }

    /// Notes whether a member is silent; true if it was otherwise before.
    pub(crate) fn note(&self, id: u64, silent: bool) -> bool {
        self.silent.send_if_modified(|members| if silent { members.insert(id) } else { members.remove(&id) })
    }

    /// Whether a member did not answer the last time.
    pub(crate) fn is_silent(&self, id: u64) -> bool {
        self.silent.borrow().contains(&id)
    }

    /// Waits until a member answers.
    pub(crate) async fn heard(&self, id: u64) {
        // An error would say that this is gone, and with it whoever waits.
        drop(self.silent.subscribe().wait_for(|members| !members.contains(&id)).await);
    }

    /// Notes whether a member is short of space.
    pub(crate) fn note_space(&self, id: u64, short: bool) {
        let mut members = self.short.lock().unwrap_or_else(PoisonError::into_inner);
        if short {
            members.insert(id)
        } else {
            members.remove(&id)
        };
    }

    /// Notes that this node was removed; true if that is news.
    pub(crate) fn note_removal(&self) -> bool {
        !self.removed.swap(true, Ordering::Relaxed)
    }

    /// Whether this node was removed, as a member has said.
    pub(crate) fn was_removed(&self) -> bool {
        self.removed.load(Ordering::Relaxed)
    }

    /// Whether a member was short of space the last time that it said anything.
    pub(crate) fn is_short(&self, id: u64) -> bool {
        self.short.lock().unwrap_or_else(PoisonError::into_inner).contains(&id)
    }

    pub(crate) fn of(&self, id: u64) -> Option<String> {
        self.known.read().unwrap_or_else(PoisonError::into_inner).get(&id).cloned()
    }
}

/// The connections of a node.
#[derive(Debug)]
pub(crate) struct Channels {
    connector: Connector,
    connect_timeout: Duration,
    open: Mutex<BTreeMap<(String, Lane), Route>>,
}

impl Channels {
    pub(crate) fn new(connector: Connector, timing: &Timing) -> Self {
        // A pre-vote goes there and back within this time. A connection that takes longer has lost a packet, which TCP would repeat
        // only after a second.
        Self { connector, connect_timeout: timing.election_min, open: Mutex::default() }
    }

    /// A client for a peer; does not wait for the connection.
    pub(crate) fn client(&self, endpoint: &str, lane: Lane) -> Result<Client, tonic::transport::Error> {
        let channel = self.channel(endpoint, lane)?;
        Ok(RaftTransportClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn channel(&self, endpoint: &str, lane: Lane) -> Result<Route, tonic::transport::Error> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = open.get(&(endpoint.to_owned(), lane)) {
            return Ok(channel.clone());
        }
        let channel = match self.connector.way(endpoint)? {
            Way::Endpoint(endpoint) => Route::Channel(connect(*endpoint, self.connect_timeout)),
            Way::Link(link) => Route::Link(link),
        };
        open.insert((endpoint.to_owned(), lane), channel.clone());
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
