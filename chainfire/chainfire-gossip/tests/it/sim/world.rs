//! The discrete-event simulator.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    time::Duration,
};

use chainfire_gossip::{Gossip, LivenessProbe, NodeId, Outbox, Packet, Path, Verdict};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{
    act::Action,
    detector::{FailureDetector, HEARTBEAT},
    net::{INBOX_MAX, Net},
    node::{Node, census, index},
    report::Report,
};

/// Lifetime of a TCP stream. Matches the driver.
const STREAM_TIMEOUT: Duration = Duration::from_millis(500);
/// Time before the first stalls.
const WARM_UP: Duration = Duration::from_secs(6);
/// The initial generation of all nodes.
pub(crate) const GENERATION: u64 = 1_000_000_000;

/// A simulation scenario.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: usize,
    /// Number of nodes that stall repeatedly. They have the highest indices.
    pub(crate) stalling: usize,
    pub(crate) loss_percent: u32,
    /// Scripted actions and their times.
    pub(crate) script: Vec<(Duration, Action)>,
    pub(crate) length: Duration,
}

#[derive(Debug)]
pub(crate) enum SimEvent {
    Begin(usize),
    Wake(usize),
    Arrive { to: usize, packet: SimPacket },
    Freeze(usize),
    Thaw(usize),
    Action(Action),
    Heartbeat,
    StepConfirmer { term: u64 },
    ProbeResult { term: u64, probe: LivenessProbe, answered: bool },
    Commit { term: u64, node: NodeId, verdict: Verdict },
}

/// A packet in transit. For TCP, `stream_until` is when the stream times out.
#[derive(Clone, Debug)]
pub(crate) struct SimPacket {
    from: usize,
    bytes: Vec<u8>,
    stream_until: Option<Duration>,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) now: Duration,
    next_event_id: u64,
    queue: BinaryHeap<Reverse<(Duration, u64)>>,
    events: BTreeMap<u64, SimEvent>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) net: Net,
    pub(crate) detector: FailureDetector,
    pub(crate) report: Report,
}

impl World {
    pub(crate) fn new(seed: u64, plan: Plan) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = (0..plan.nodes).map(|at| Node::new(at, GENERATION, &mut rng)).collect();
        let mut world = Self {
            now: Duration::ZERO,
            next_event_id: 0,
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            nodes,
            net: Net::new(plan.loss_percent, rng),
            detector: FailureDetector::new(plan.nodes, census(plan.nodes)),
            report: Report { trace: 0xcbf2_9ce4_8422_2325, ..Report::default() },
            plan,
        };
        world.prepare();
        world
    }

    fn prepare(&mut self) {
        for node in 0..self.plan.nodes {
            let at = self.random_duration(0, 1000);
            self.schedule_at(at, SimEvent::Begin(node));
        }
        for node in self.plan.nodes - self.plan.stalling..self.plan.nodes {
            let at = WARM_UP + self.random_duration(0, 3000);
            self.schedule_at(at, SimEvent::Freeze(node));
        }
        self.plan
            .script
            .clone()
            .into_iter()
            .for_each(|(at, action)| self.schedule_at(at, SimEvent::Action(action)));
        self.schedule_at(HEARTBEAT, SimEvent::Heartbeat);
    }

    pub(crate) fn random_duration(&mut self, low_ms: u64, high_ms: u64) -> Duration {
        Duration::from_micros(self.net.rng.random_range(low_ms * 1000..high_ms * 1000))
    }

    pub(crate) fn schedule_at(&mut self, at: Duration, event: SimEvent) {
        self.queue.push(Reverse((at, self.next_event_id)));
        self.events.insert(self.next_event_id, event);
        self.next_event_id += 1;
    }

    pub(crate) fn schedule_after(&mut self, after: Duration, event: SimEvent) {
        self.schedule_at(self.now + after, event);
    }

    pub(crate) fn run(mut self) -> Report {
        while let Some(Reverse((at, event_id))) = self.queue.pop() {
            if at > self.plan.length {
                break;
            }
            self.now = at;
            let event = self.events.remove(&event_id).unwrap();
            self.dispatch(event);
        }
        self.finish()
    }

    fn dispatch(&mut self, event: SimEvent) {
        match event {
            SimEvent::Begin(node) => self.call(node, None, Gossip::begin),
            SimEvent::Wake(node) => self.wake(node),
            SimEvent::Arrive { to, packet } => self.arrive(to, packet),
            SimEvent::Freeze(node) => self.freeze(node),
            SimEvent::Thaw(node) => self.thaw(node),
            SimEvent::Action(action) => self.apply_action(action),
            SimEvent::Heartbeat => self.elect(),
            SimEvent::StepConfirmer { term } if term == self.detector.term => self.step_confirmer(),
            SimEvent::StepConfirmer { .. } => {}
            SimEvent::ProbeResult { term, probe, answered } => {
                self.handle_probe_result(term, probe, answered)
            }
            SimEvent::Commit { term, node, verdict } => self.commit(term, node, verdict),
        }
    }

    pub(crate) fn is_frozen(&self, node: usize) -> bool {
        self.nodes[node].frozen_until.is_some()
    }

    fn is_running(&self, node: usize) -> bool {
        self.nodes[node].alive && !self.is_frozen(node)
    }

    /// Calls a node's core and drains its outbox. Replies go to the other end of `stream` while it is open.
    pub(crate) fn call(
        &mut self,
        from: usize,
        stream: Option<(usize, Duration)>,
        call: impl FnOnce(&mut Gossip, Duration, &mut Outbox),
    ) {
        let mut out = Outbox::default();
        call(&mut self.nodes[from].gossip, self.now, &mut out);
        for Packet { to, bytes } in out.packets {
            self.report.packets += 1;
            if let Some(delay) = self.net.datagram() {
                self.send(delay, index(to), SimPacket { from, bytes, stream_until: None });
            }
        }
        for Packet { to, bytes } in out.dials {
            let delay = self.net.handshake() + self.net.stream();
            let stream_until = Some(self.now + STREAM_TIMEOUT);
            self.send(delay, index(to), SimPacket { from, bytes, stream_until });
        }
        for (bytes, (to, until)) in out.replies.into_iter().zip(stream.into_iter().cycle()) {
            let delay = self.net.stream();
            self.send(delay, to, SimPacket { from, bytes, stream_until: Some(until) });
        }
        out.events.into_iter().for_each(|event| self.record_event(from, event));
        self.set_alarm(from);
    }

    /// Sends a packet. A simulated attacker replays 1 % of datagrams later.
    fn send(&mut self, delay: Duration, to: usize, packet: SimPacket) {
        if packet.stream_until.is_none() && self.net.should_replay() {
            let replay_delay = self.random_duration(0, 20_000);
            self.schedule_after(replay_delay, SimEvent::Arrive { to, packet: packet.clone() });
        }
        if packet.stream_until.is_none_or(|until| self.now + delay < until) {
            self.schedule_after(delay, SimEvent::Arrive { to, packet });
        }
    }

    /// A timer fires up to two milliseconds late.
    fn set_alarm(&mut self, node: usize) {
        let Some(due) = self.nodes[node].gossip.wake_at() else { return };
        if self.nodes[node].wake_at.is_none_or(|at| due < at) {
            self.nodes[node].wake_at = Some(due);
            let jitter = self.random_duration(0, 2);
            self.schedule_at(due.max(self.now) + jitter, SimEvent::Wake(node));
        }
    }

    fn wake(&mut self, node: usize) {
        self.nodes[node].wake_at = None;
        if self.is_running(node) {
            self.call(node, None, Gossip::wake);
        }
    }

    fn arrive(&mut self, to: usize, packet: SimPacket) {
        if !self.net.passes(packet.from, to, packet.stream_until.is_some()) {
            return;
        }
        if self.is_running(to) {
            return self.receive(to, packet);
        }
        let node = &mut self.nodes[to];
        if node.alive && node.inbox.len() < INBOX_MAX {
            node.inbox.push(packet);
        }
    }

    pub(crate) fn receive(&mut self, to: usize, SimPacket { from, bytes, stream_until }: SimPacket) {
        let path = if stream_until.is_some() { Path::Stream } else { Path::Datagram };
        let stream = stream_until.map(|until| (from, until));
        self.call(to, stream, |gossip, now, out| gossip.receive(now, &bytes, path, out));
    }
}
