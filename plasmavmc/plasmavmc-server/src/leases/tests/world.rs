//! Simulates three nodes, a store and one instance in steps of 100 ms. The lease logic is the production
//! code; the rest is a minimal model.

use std::{collections::BTreeMap, mem, time::Duration};

use metadata_store::Version;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::leases::{DURATION_MIN, LeaseAction, LeaseHolder, Observations, RENEW_INTERVAL};

pub(super) const NODE_COUNT: usize = 3;
/// Each server process starts with one of these fencing times.
const FENCING_TIMES_S: [u64; 3] = [8, 12, 30];
const TICK: Duration = Duration::from_millis(100);
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the server process takes to notice a stopped guard.
const GUARD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    NodeCrashed,
    NodePartitioned,
    ProcessStopped,
    ProcessKilled,
    GuardStopped,
    GuardKilled,
    StoreUnavailable,
}

#[derive(Debug)]
pub(super) struct World {
    now: Duration,
    /// Writes sent after this time are never delayed.
    delays_end_at: Duration,
    rng: StdRng,
    store: Store,
    nodes: [Node; NODE_COUNT],
    starts: usize,
}

#[derive(Debug, Default)]
struct Store {
    unavailable_until: Duration,
    revision: u64,
    /// The version and owner of each node's lease.
    leases: BTreeMap<usize, (Version, usize)>,
    /// The recorded duration of each node's lease.
    durations: [Duration; NODE_COUNT],
    /// The node that the instance is assigned to.
    assigned_node: usize,
}

#[derive(Debug, Default)]
struct Node {
    dead_until: Duration,
    partitioned_until: Duration,
    /// The server process is stopped or dead until this time.
    process_down_until: Duration,
    holder: LeaseHolder,
    observations: Observations,
    /// When the next lease action is due.
    next_action_at: Duration,
    pending_writes: Vec<Write>,
    is_guest_running: bool,
    guard_stopped_at: Option<Duration>,
    /// The lease expiry as the guard sees it.
    guard_deadline: Duration,
}

/// An in-flight lease write.
#[derive(Debug)]
struct Write {
    started_at: Duration,
    expected: Version,
    duration: Duration,
    arrives_at: Duration,
    response_at: Duration,
    outcome: Option<Option<Version>>,
    /// The sender no longer waits for the response.
    is_detached: bool,
}

impl Fault {
    pub(super) fn random(rng: &mut StdRng) -> Self {
        let all = [
            Self::NodeCrashed,
            Self::NodePartitioned,
            Self::ProcessStopped,
            Self::ProcessKilled,
            Self::GuardStopped,
            Self::GuardKilled,
            Self::StoreUnavailable,
        ];
        all[rng.random_range(0..all.len())]
    }
}

impl Store {
    fn lease(&self, node: usize) -> (Version, Option<usize>) {
        self.leases.get(&node).map_or((Version::ABSENT, None), |(version, owner)| (*version, Some(*owner)))
    }

    /// Writes a lease if it is still at the `expected` version.
    fn write(&mut self, node: usize, owner: usize, expected: Version, duration: Duration) -> Option<Version> {
        (self.lease(node).0 == expected).then(|| {
            self.revision += 1;
            self.durations[node] = duration;
            self.leases.insert(node, (Version(self.revision), owner));
            Version(self.revision)
        })
    }
}

impl World {
    pub(super) fn new(seed: u64, delays_end_at: Duration) -> Self {
        let rng = StdRng::seed_from_u64(!seed);
        let nodes = <[Node; NODE_COUNT]>::default();
        Self { now: Duration::ZERO, delays_end_at, rng, store: Store::default(), nodes, starts: 0 }
    }

    pub(super) fn now(&self) -> Duration {
        self.now
    }

    pub(super) fn starts(&self) -> usize {
        self.starts
    }

    /// Returns the nodes on which the instance is running.
    pub(super) fn running(&self) -> Vec<usize> {
        (0..NODE_COUNT).filter(|node| self.nodes[*node].is_guest_running).collect()
    }

    /// Injects a fault for the given duration. Leases give no guarantee if the guard and the server process
    /// are both stopped, so that combination is skipped.
    pub(super) fn inject_fault(&mut self, fault: Fault, node: usize, duration: Duration) {
        let now = self.now;
        let until = self.now + duration;
        let node = &mut self.nodes[node];
        let has_process = node.process_down_until <= now && node.dead_until <= now;
        match fault {
            Fault::NodeCrashed => {
                node.pending_writes.iter_mut().for_each(|write| write.is_detached = true);
                let partitioned_until = node.partitioned_until;
                let pending_writes = mem::take(&mut node.pending_writes);
                let dead = Node { dead_until: until, next_action_at: until, ..Node::default() };
                *node = Node { partitioned_until, pending_writes, ..dead };
            }
            Fault::NodePartitioned => node.partitioned_until = until,
            Fault::ProcessStopped if node.guard_stopped_at.is_none() => node.process_down_until = until,
            Fault::ProcessKilled if node.guard_stopped_at.is_none() => {
                node.process_down_until = until;
                node.holder = LeaseHolder::default();
                node.observations = Observations::default();
                node.pending_writes.iter_mut().for_each(|write| write.is_detached = true);
            }
            Fault::GuardStopped if node.is_guest_running && has_process => node.guard_stopped_at = Some(now),
            // The kernel kills a guest when its guard dies.
            Fault::GuardKilled => node.is_guest_running = false,
            Fault::StoreUnavailable => self.store.unavailable_until = until,
            _ => {}
        }
    }

    pub(super) fn tick(&mut self) {
        self.now += TICK;
        for index in 0..NODE_COUNT {
            self.deliver_writes(index);
            let now = self.now;
            let node = &mut self.nodes[index];
            if node.dead_until > now {
                continue;
            }
            if node.guard_stopped_at.is_none() && now >= node.guard_deadline {
                node.is_guest_running = false;
            }
            if node.process_down_until > now {
                continue;
            }
            if node.guard_stopped_at.is_some_and(|at| now >= at + GUARD_CHECK_INTERVAL) {
                node.is_guest_running = false;
                node.guard_stopped_at = None;
            }
            let is_connected = node.partitioned_until <= now && self.store.unavailable_until <= now;
            self.receive_responses(index, is_connected);
            self.maintain_lease(index, is_connected);
            self.watch_other_leases(index, is_connected);
            if is_connected {
                self.run_instance(index);
            }
        }
    }

    /// Delivers due writes to the store, even if the sender has crashed or timed out.
    fn deliver_writes(&mut self, index: usize) {
        let now = self.now;
        let store = &mut self.store;
        for write in &mut self.nodes[index].pending_writes {
            if write.outcome.is_none() && now >= write.arrives_at {
                let is_available = store.unavailable_until <= now;
                write.outcome = Some(
                    is_available.then(|| store.write(index, index, write.expected, write.duration)).flatten(),
                );
            }
        }
    }

    fn receive_responses(&mut self, index: usize, is_connected: bool) {
        let now = self.now;
        let node = &mut self.nodes[index];
        for write in &mut node.pending_writes {
            if write.is_detached {
                continue;
            }
            let response = write.outcome.filter(|_| is_connected && now >= write.response_at);
            match response {
                Some(Some(version)) => {
                    node.holder.on_write(version, write.started_at);
                    node.guard_deadline = node.holder.expires_at();
                    node.next_action_at = write.started_at + RENEW_INTERVAL;
                }
                Some(None) => node.holder.on_write_failure(),
                None if now >= write.started_at + WRITE_TIMEOUT => node.holder.on_write_failure(),
                None => continue,
            }
            write.is_detached = true;
        }
        node.pending_writes.retain(|write| !write.is_detached || write.outcome.is_none());
    }

    /// Performs the next action on the node's own lease.
    fn maintain_lease(&mut self, index: usize, is_connected: bool) {
        let now = self.now;
        let node = &mut self.nodes[index];
        if now < node.next_action_at || node.pending_writes.iter().any(|write| !write.is_detached) {
            return;
        }
        if node.holder == LeaseHolder::default() {
            let seconds = FENCING_TIMES_S[self.rng.random_range(0..FENCING_TIMES_S.len())];
            node.holder = LeaseHolder::new(Duration::from_secs(seconds));
        }
        if self.rng.random_bool(0.3) {
            node.holder.on_cloud_upgraded();
        }
        match node.holder.next_action() {
            LeaseAction::Read if is_connected => {
                let (version, owner) = self.store.lease(index);
                let own_duration = (owner == Some(index)).then_some(self.store.durations[index]);
                node.holder.on_read(version, own_duration, now);
            }
            LeaseAction::Read => {}
            LeaseAction::KillGuests => {
                node.is_guest_running = false;
                node.holder.on_guests_killed();
            }
            LeaseAction::Write(expected) => {
                let delays_ended = now >= self.delays_end_at;
                let random_delay = |rng: &mut StdRng| match rng.random_range(0..20) {
                    0 if !delays_ended => Duration::from_millis(rng.random_range(0..12_000)),
                    _ => Duration::ZERO,
                };
                // A write sent while the store is unreachable does not arrive before the simulation ends.
                let outage_delay = if is_connected { Duration::ZERO } else { Duration::from_secs(3_600) };
                let arrives_at = now + outage_delay + random_delay(&mut self.rng);
                let response_at = arrives_at + random_delay(&mut self.rng);
                let started_at = now;
                let outcome = None;
                let is_detached = false;
                node.pending_writes.push(Write {
                    started_at,
                    expected,
                    duration: node.holder.duration_to_record(now),
                    arrives_at,
                    response_at,
                    outcome,
                    is_detached,
                });
            }
        }
    }

    fn watch_other_leases(&mut self, index: usize, is_connected: bool) {
        let now = self.now;
        let node = &mut self.nodes[index];
        if !is_connected {
            node.observations.reset_timers(now);
            return;
        }
        for (other, (version, owner)) in self.store.leases.iter().filter(|(other, _)| **other != index) {
            match *owner == index {
                true => node.observations.forget(&other.to_string()),
                false => {
                    node.observations.observe(&other.to_string(), *version, self.store.durations[*other], now)
                }
            }
        }
        for other in node.observations.suspect_nodes(now) {
            let suspect: usize = other.parse().unwrap();
            let (version, _) = self.store.lease(suspect);
            if node.observations.confirm(&other, Some((version, self.store.durations[suspect])), now) {
                self.store.write(suspect, index, version, DURATION_MIN);
            }
        }
    }

    /// Reassigns the instance to this node if it took over the previous node's lease, and runs the instance
    /// if it is assigned here.
    fn run_instance(&mut self, index: usize) {
        let assigned_node = self.store.assigned_node;
        if assigned_node != index && self.store.lease(assigned_node).1 == Some(index) {
            self.store.assigned_node = index;
            self.store.leases.remove(&assigned_node);
        }
        let now = self.now;
        let node = &mut self.nodes[index];
        if self.store.assigned_node != index {
            node.is_guest_running = false;
        } else if !node.is_guest_running && now < node.holder.expires_at() {
            node.is_guest_running = true;
            self.starts += 1;
        }
    }
}
