//! Simulates an instance with one disk that is replicated to another node. The planner is the production
//! code; the rest is a minimal model.

mod worker;

use std::{sync::Arc, time::Instant};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use uuid::Uuid;

use crate::{
    hypervisor::{GuestExit, GuestSpec, MirrorState},
    metadata::{
        keys::Kind,
        records::{InstanceRecord, Power},
    },
    plan::{
        Instance,
        examples::{self, PlanFixture},
    },
    reconciler::{journal::History, observed::ObservedState},
};

const DISK: Uuid = Uuid::from_u128(1);
const REPLICA_NODE: &str = "host-2";

#[derive(Debug)]
pub(super) struct World {
    rng: StdRng,
    now: Instant,
    /// The instance's record in the store.
    record: InstanceRecord,
    /// Whether the store records the replica as in sync.
    is_in_sync: bool,
    /// The node's cached view of the records.
    plan: Arc<Instance>,
    observed: ObservedState,
    /// The journals on the current node and on the other one.
    journals: [History; 2],
    guest: Option<Qemu>,
    /// The sequence number of the last write on the disk.
    disk: u64,
    /// The sequence number of the last write on the replica, or `None` until it is synchronized.
    replica: Option<u64>,
    last_write: u64,
    /// The last write acknowledged to the guest as durable.
    last_durable_write: u64,
    is_replica_reachable: bool,
    moves: u64,
}

#[derive(Debug)]
struct Qemu {
    spec: GuestSpec,
    mirror: MirrorState,
    is_paused: bool,
    exit: Option<GuestExit>,
}

/// Builds the node's view of the given records.
fn planned_instance(record: &InstanceRecord, is_in_sync: bool) -> Arc<Instance> {
    let mut fixture = PlanFixture::new();
    let mut volume = examples::volume();
    let id = Uuid::nil();
    volume.twin = Some(REPLICA_NODE.to_owned());
    volume.copies.extend(is_in_sync.then(|| REPLICA_NODE.to_owned()));
    fixture.put(Kind::Instance, id, record);
    fixture.put(Kind::Volume, DISK, &volume);
    fixture.instance(id)
}

impl Qemu {
    fn is_running(&self) -> bool {
        self.exit.is_none() && !self.is_paused
    }

    fn exited_in_sync(&self) -> bool {
        self.exit == Some(GuestExit::SwitchedOff) && self.mirror != MirrorState::Failed
    }
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut record = examples::instance(&[DISK], &[]);
        record.recovers = true;
        record.is_leased = true;
        record.patience_s = 0;
        Self {
            rng: StdRng::seed_from_u64(seed),
            now: Instant::now(),
            is_in_sync: false,
            plan: planned_instance(&record, false),
            record,
            observed: ObservedState::default(),
            journals: Default::default(),
            guest: None,
            disk: 0,
            replica: None,
            last_write: 0,
            last_durable_write: 0,
            is_replica_reachable: true,
            moves: 0,
        }
    }

    /// Returns how many times the instance has changed nodes.
    pub(super) fn moves(&self) -> u64 {
        self.moves
    }

    pub(super) fn has_all_durable_writes(&self) -> bool {
        self.disk >= self.last_durable_write
            && (!self.is_in_sync || self.replica >= Some(self.last_durable_write))
    }

    pub(super) fn apply_random_event(&mut self) {
        match self.rng.random_range(0..100) {
            0..35 => self.reconcile_once(),
            35..55 => self.write(),
            55..62 => self.flush(),
            62..72 => self.complete_sync(),
            72..80 => self.refresh_cache(),
            80..83 => self.is_replica_reachable = !self.is_replica_reachable,
            83..86 => self.is_replica_reachable = true,
            86 => self.crash(),
            87..90 => self.power_off(),
            // The server process restarts.
            90..92 => {
                self.observed = ObservedState {
                    is_guest_unknown: true,
                    history: self.journals[0].clone(),
                    ..ObservedState::default()
                };
            }
            92..95 => {
                self.record.power = if self.rng.random_bool(0.3) { Power::Off } else { Power::Running };
                self.record.generation += 1;
            }
            95..97 => {
                self.record.destination = self.record.destination.is_none().then(|| REPLICA_NODE.to_owned());
                self.record.generation += 1;
            }
            // The node fails.
            97 if self.is_in_sync => self.switch_nodes(false),
            // A record changes while the cache still lacks the last commit.
            _ => self.observed.on_desired_change(&self.plan),
        }
    }

    fn write(&mut self) {
        let Some(guest) = self.guest.as_mut().filter(|guest| guest.is_running()) else { return };
        self.last_write += 1;
        match (guest.mirror, self.is_replica_reachable) {
            (MirrorState::Active, false) => {
                guest.mirror = MirrorState::Failed;
                guest.is_paused = true;
                self.disk = if self.rng.random_bool(0.5) { self.last_write } else { self.disk };
                return;
            }
            (MirrorState::Active | MirrorState::Synced, true) => self.replica = Some(self.last_write),
            (MirrorState::Syncing(_) | MirrorState::Synced, false) => guest.mirror = MirrorState::Failed,
            _ => {}
        }
        self.disk = self.last_write;
        self.last_durable_write = self.last_write;
    }

    /// Makes all data on the disk count as durable, because the guest may have read writes that were never
    /// acknowledged.
    fn flush(&mut self) {
        let Some(guest) = self.guest.as_mut().filter(|guest| guest.is_running()) else { return };
        if guest.mirror == MirrorState::Active && !self.is_replica_reachable {
            guest.mirror = MirrorState::Failed;
            guest.is_paused = true;
        } else {
            self.last_durable_write = self.disk;
        }
    }

    fn complete_sync(&mut self) {
        let syncing_guest =
            self.guest.as_mut().filter(|guest| matches!(guest.mirror, MirrorState::Syncing(_)));
        if let Some(guest) = syncing_guest.filter(|guest| guest.exit.is_none() && self.is_replica_reachable) {
            guest.mirror = MirrorState::Synced;
            self.replica = Some(self.disk);
        }
    }

    /// Kills the guest during a write, which may reach only the disk or only the replica.
    fn crash(&mut self) {
        if self.guest.as_ref().is_some_and(|guest| guest.is_running() && guest.mirror == MirrorState::Active)
        {
            self.last_write += 1;
            if self.rng.random_bool(0.5) {
                self.disk = self.last_write;
            } else {
                self.replica = Some(self.last_write);
            }
        }
        self.exit_guest(GuestExit::Killed);
    }

    /// Makes the guest power itself off.
    fn power_off(&mut self) {
        self.flush();
        if self.guest.as_ref().is_some_and(Qemu::is_running) {
            self.exit_guest(GuestExit::SwitchedOff);
        }
    }

    fn exit_guest(&mut self, exit: GuestExit) {
        if let Some(guest) = self.guest.as_mut().filter(|guest| guest.exit.is_none()) {
            guest.exit = Some(exit);
        }
    }

    /// Updates the node's cached records from the store.
    fn refresh_cache(&mut self) {
        self.plan = planned_instance(&self.record, self.is_in_sync);
        self.observed.on_desired_change(&self.plan);
    }

    /// Moves the instance to the other node. The disk and the replica exchange roles.
    fn switch_nodes(&mut self, is_in_sync: bool) {
        (self.disk, self.replica) = (self.replica.unwrap(), Some(self.disk));
        self.guest = None;
        self.is_in_sync = is_in_sync;
        self.record.destination = None;
        self.record.epoch += 1;
        self.moves += 1;
        self.journals.reverse();
        if self.rng.random_bool(0.5) {
            self.journals[1] = History::default();
        }
        self.observed = ObservedState { history: self.journals[0].clone(), ..ObservedState::default() };
        self.refresh_cache();
    }
}
