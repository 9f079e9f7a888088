//! The sans-I/O gossip core: foca's SWIM plus the features that foca leaves to its user. It has no clock,
//! socket or randomness of its own.
//!
//! The caller passes in packets and the current time, drains the [`Outbox`], and calls [`wake`](Gossip::wake)
//! at [`wake_at`](Gossip::wake_at). The server and the simulation run the same code.

mod effects;
mod receive;
#[cfg(test)]
mod tests;
mod timer_events;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use foca::{AccumulatingRuntime, Foca, NoCustomBroadcast};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::{
    codec::Codec,
    config::{Config, ConfigError, check_address},
    frame::{Body, MetadataVersion, Record, record_capacity},
    health::LocalHealth,
    identity::{Identity, NodeId},
    keyring::Keyring,
    link::Link,
    metadata::Metadata,
    metrics::Metrics,
    outbox::{Outbox, Packet, Path},
    roster::{Member, Roster},
    rumors::Rumors,
    timers::Timers,
};

use timer_events::TimerEvent;

/// Maximum number of seeds. A joining node announces itself to all of them at once.
const SEEDS_MAX: usize = 16;

/// The parameters for starting a node.
#[derive(Clone, Debug)]
pub struct Start {
    /// Protocol timings.
    pub config: Config,
    /// The node's ID, address and generation.
    pub identity: Identity,
    /// The metadata that the node advertises.
    pub metadata: Metadata,
    /// Addresses to join through. The node's own address and any beyond the first 16 are ignored.
    pub seeds: Vec<SocketAddr>,
    /// The cluster's keys.
    pub keyring: Keyring,
    /// The RNG seed. Must be unpredictable and never reused.
    pub entropy: [u8; 32],
}

/// An in-flight probe.
#[derive(Debug)]
struct Probe {
    target: Identity,
    number: u8,
    sent_at: Duration,
    acked: bool,
    /// Whether a packet from any node has arrived since the probe was sent.
    received_any: bool,
    ping: bytes::Bytes,
}

/// The gossip state machine of one node.
pub struct Gossip {
    config: Config,
    swim: Foca<Identity, Codec, StdRng, NoCustomBroadcast>,
    effects: AccumulatingRuntime<Identity>,
    link: Link,
    timers: Timers<TimerEvent>,
    /// The timers of the gossip period while they have nothing to do. Probes continue meanwhile.
    parked_timers: Vec<TimerEvent>,
    health: LocalHealth,
    roster: Roster,
    rumors: Rumors,
    own_record: Record,
    seeds: Vec<SocketAddr>,
    seeded_at: Duration,
    generation_bumped_at: Option<Duration>,
    probe: Option<Probe>,
    /// Members that failed this node's probes. They are notified directly until they refute the suspicion.
    own_suspects: BTreeSet<Identity>,
    /// When each (member, incarnation) was first seen as suspected, by any node.
    suspected_since: BTreeMap<(Identity, u16), Duration>,
    incarnation: u16,
    /// log2 of the cluster size that foca is configured for.
    scale: u32,
    leaving: bool,
    scratch: Vec<u8>,
    rng: StdRng,
    metrics: Metrics,
}

impl std::fmt::Debug for Gossip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gossip")
            .field("identity", self.identity())
            .field("roster", &self.roster)
            .finish_non_exhaustive()
    }
}

impl Gossip {
    /// Creates a node. Start it with [`begin`](Gossip::begin).
    ///
    /// # Errors
    /// If the timings are invalid or the identity's address cannot be advertised.
    pub fn new(start: Start, metrics: Metrics) -> Result<Self, ConfigError> {
        start.config.check()?;
        check_address(&start.identity)?;
        let Start { config, identity, metadata, mut seeds, keyring, entropy } = start;
        seeds.retain(|seed| *seed != identity.addr);
        seeds.truncate(SEEDS_MAX);
        let mut rng = StdRng::from_seed(entropy);
        let swim = Foca::new(identity, config.foca_config(1), StdRng::from_seed(rng.random()), Codec);
        let stamp = MetadataVersion { generation: identity.generation, version: 0 };
        Ok(Self {
            swim,
            effects: AccumulatingRuntime::new(),
            link: Link::new(identity.addr, keyring, rng.random()),
            timers: Timers::default(),
            parked_timers: Vec::new(),
            health: LocalHealth::default(),
            roster: Roster::new(identity.node),
            rumors: Rumors::default(),
            own_record: Record { node: identity.node, stamp, metadata },
            seeds,
            seeded_at: Duration::ZERO,
            generation_bumped_at: None,
            probe: None,
            own_suspects: BTreeSet::new(),
            suspected_since: BTreeMap::new(),
            incarnation: 0,
            scale: 0,
            leaving: false,
            scratch: Vec::new(),
            rng,
            metrics,
            config,
        })
    }

    /// Starts the timers and begins joining the cluster.
    pub fn begin(&mut self, now: Duration, out: &mut Outbox) {
        self.broadcast_own_metadata();
        self.timers.schedule(now, self.config.gossip_period, TimerEvent::Tick);
        self.timers.schedule(now, self.config.join_period, TimerEvent::Join);
        self.join(now, out);
    }

    /// This node's current identity.
    pub fn identity(&self) -> &Identity {
        self.swim.identity()
    }

    /// All known nodes except this one.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.roster.members()
    }

    /// Looks up a member by ID.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.roster.get(node)
    }

    /// Mutable access to the cluster's keys.
    pub fn keyring(&mut self) -> &mut Keyring {
        &mut self.link.keyring
    }

    /// Replaces this node's metadata and broadcasts it.
    pub fn set_metadata(&mut self, metadata: Metadata) {
        if self.own_record.metadata != metadata {
            self.own_record.metadata = metadata;
            self.broadcast_own_metadata();
        }
    }

    /// Replaces the seeds, and announces this node to the new ones.
    pub fn set_seeds(&mut self, now: Duration, mut seeds: Vec<SocketAddr>, out: &mut Outbox) {
        seeds.retain(|seed| *seed != self.identity().addr);
        seeds.truncate(SEEDS_MAX);
        let previous = std::mem::replace(&mut self.seeds, seeds.clone());
        for seed in seeds {
            if !self.leaving && !previous.contains(&seed) {
                self.announce(now, seed, out);
            }
        }
    }

    /// Leaves the cluster gracefully. Keep running the core for a few gossip periods afterwards, so that the
    /// announcement spreads.
    pub fn leave(&mut self, now: Duration, out: &mut Outbox) {
        if std::mem::replace(&mut self.leaving, true) {
            return;
        }
        let leaving_identity = Identity { leaving: true, ..*self.identity() };
        let change_result = self.swim.change_identity(leaving_identity, &mut self.effects);
        self.apply_effects(now, change_result, None, out);
        let leave_result = self.swim.leave_cluster(&mut self.effects);
        self.apply_effects(now, leave_result, None, out);
        self.resume_parked_timers(now);
    }

    /// Increments this node's metadata version and queues the record for broadcast.
    fn broadcast_own_metadata(&mut self) {
        self.own_record.stamp.generation = self.identity().generation;
        self.own_record.stamp.version += 1;
        self.link.version = self.own_record.stamp.version;
        self.rumors.add(&self.own_record, self.transmissions());
    }

    /// How many times each update is retransmitted.
    fn transmissions(&self) -> u32 {
        self.scale + 8
    }

    /// Sends `body`, piggybacking as many metadata records as fit.
    fn send(&mut self, now: Duration, to: SocketAddr, path: Path, body: Body<'_>, out: &mut Outbox) {
        let records = self.rumors.take(record_capacity(&body));
        let sealed = self.link.seal(now, to, body, &records);
        self.enqueue(to, path, sealed, out);
    }

    fn enqueue(&mut self, to: SocketAddr, path: Path, sealed: Option<Vec<u8>>, out: &mut Outbox) {
        let Some(bytes) = sealed else { return };
        self.metrics.sent.inc();
        self.metrics.sent_bytes.inc_by(u64::try_from(bytes.len()).unwrap_or_default());
        match path {
            Path::Datagram => out.packets.push(Packet { to, bytes }),
            Path::Stream => out.replies.push(bytes),
        }
    }

    /// Counts and logs a foca error. These are caused by late or conflicting packets and are not fatal.
    fn record_swim_error(&self, outcome: Result<(), foca::Error>) {
        if let Err(error) = outcome {
            self.metrics.swim_errors.inc();
            tracing::debug!(node = %self.own_record.node, %error, "SWIM rejected an input");
        }
    }
}
