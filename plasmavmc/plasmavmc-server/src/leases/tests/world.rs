//! Three machines, a store and an instance, a tenth of a second at a time. The decisions are the real ones; all else is as simple as it can be.

use std::{collections::BTreeMap, mem, time::Duration};

use metadata_store::Version;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::leases::{LeaseAction, LeaseHolder, Observations, WRITE_EVERY};

pub(super) const MACHINES: usize = 3;
const TICK: Duration = Duration::from_millis(100);
/// What the machine's process does not wait longer for.
const WRITTEN_WITHIN: Duration = Duration::from_secs(2);
/// A process finds out so late that a guard was stopped.
const GUARDS_SEEN_EVERY: Duration = Duration::from_secs(1);

/// What can go wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    MachineDies,
    MachineIsCutOff,
    ProcessIsStopped,
    ProcessIsKilled,
    GuardIsStopped,
    GuardIsKilled,
    StoreIsAway,
}

#[derive(Debug)]
pub(super) struct World {
    now: Duration,
    /// From then on, all writes are quick.
    calm_from: Duration,
    dice: StdRng,
    store: Store,
    machines: [Machine; MACHINES],
    starts: usize,
}

#[derive(Debug, Default)]
struct Store {
    away_until: Duration,
    revision: u64,
    /// By their machines: the version, and who has it.
    leases: BTreeMap<usize, (Version, usize)>,
    /// Where the instance is.
    home: usize,
}

#[derive(Debug, Default)]
struct Machine {
    dead_until: Duration,
    cut_until: Duration,
    /// It is stopped, or there is none.
    process_until: Duration,
    tenure: LeaseHolder,
    sightings: Observations,
    /// When it does the next thing for its lease.
    next_at: Duration,
    writing: Vec<Write>,
    runs: bool,
    guard_stopped_at: Option<Duration>,
    /// What guards read.
    until: Duration,
}

/// A write that is under way.
#[derive(Debug)]
struct Write {
    began: Duration,
    expected: Version,
    arrives_at: Duration,
    answered_at: Duration,
    outcome: Option<Option<Version>>,
    /// Nobody waits for it any more.
    is_given_up: bool,
}

impl Fault {
    pub(super) fn any(dice: &mut StdRng) -> Self {
        let all = [
            Self::MachineDies,
            Self::MachineIsCutOff,
            Self::ProcessIsStopped,
            Self::ProcessIsKilled,
            Self::GuardIsStopped,
            Self::GuardIsKilled,
            Self::StoreIsAway,
        ];
        all[dice.random_range(0..all.len())]
    }
}

impl Store {
    fn lease(&self, machine: usize) -> (Version, Option<usize>) {
        self.leases.get(&machine).map_or((Version::ABSENT, None), |(version, owner)| (*version, Some(*owner)))
    }

    /// Writes a lease, if it is at this version still.
    fn write(&mut self, machine: usize, owner: usize, expected: Version) -> Option<Version> {
        (self.lease(machine).0 == expected).then(|| {
            self.revision += 1;
            self.leases.insert(machine, (Version(self.revision), owner));
            Version(self.revision)
        })
    }
}

impl World {
    pub(super) fn new(seed: u64, calm_from: Duration) -> Self {
        let (dice, machines) = (StdRng::seed_from_u64(!seed), <[Machine; MACHINES]>::default());
        Self { now: Duration::ZERO, calm_from, dice, store: Store::default(), machines, starts: 0 }
    }

    pub(super) fn now(&self) -> Duration {
        self.now
    }

    pub(super) fn starts(&self) -> usize {
        self.starts
    }

    /// The machines at which the instance runs.
    pub(super) fn running(&self) -> Vec<usize> {
        (0..MACHINES).filter(|machine| self.machines[*machine].runs).collect()
    }

    /// Something fails for so long. Nothing is promised for a guard that is stopped while the process is as well.
    pub(super) fn fail(&mut self, fault: Fault, machine: usize, lasts: Duration) {
        let (now, until) = (self.now, self.now + lasts);
        let machine = &mut self.machines[machine];
        let has_process = machine.process_until <= now && machine.dead_until <= now;
        match fault {
            Fault::MachineDies => {
                machine.writing.iter_mut().for_each(|write| write.is_given_up = true);
                let (cut_until, writing) = (machine.cut_until, mem::take(&mut machine.writing));
                let dead = Machine { dead_until: until, next_at: until, ..Machine::default() };
                *machine = Machine { cut_until, writing, ..dead };
            }
            Fault::MachineIsCutOff => machine.cut_until = until,
            Fault::ProcessIsStopped if machine.guard_stopped_at.is_none() => machine.process_until = until,
            Fault::ProcessIsKilled if machine.guard_stopped_at.is_none() => {
                machine.process_until = until;
                (machine.tenure, machine.sightings) = (LeaseHolder::default(), Observations::default());
                machine.writing.iter_mut().for_each(|write| write.is_given_up = true);
            }
            Fault::GuardIsStopped if machine.runs && has_process => machine.guard_stopped_at = Some(now),
            // The kernel ends its guest.
            Fault::GuardIsKilled => machine.runs = false,
            Fault::StoreIsAway => self.store.away_until = until,
            _ => {}
        }
    }

    pub(super) fn tick(&mut self) {
        self.now += TICK;
        for index in 0..MACHINES {
            self.deliver(index);
            let (now, machine) = (self.now, &mut self.machines[index]);
            if machine.dead_until > now {
                continue;
            }
            if machine.guard_stopped_at.is_none() && now >= machine.until {
                machine.runs = false;
            }
            if machine.process_until > now {
                continue;
            }
            if machine.guard_stopped_at.is_some_and(|at| now >= at + GUARDS_SEEN_EVERY) {
                (machine.runs, machine.guard_stopped_at) = (false, None);
            }
            let hears = machine.cut_until <= now && self.store.away_until <= now;
            self.hear_answers(index, hears);
            self.tend(index, hears);
            self.watch_others(index, hears);
            if hears {
                self.run_instance(index);
            }
        }
    }

    /// Writes arrive at the store, whatever has become of who has sent them.
    fn deliver(&mut self, index: usize) {
        let (now, store) = (self.now, &mut self.store);
        for write in &mut self.machines[index].writing {
            if write.outcome.is_none() && now >= write.arrives_at {
                let is_taken = store.away_until <= now;
                write.outcome = Some(is_taken.then(|| store.write(index, index, write.expected)).flatten());
            }
        }
    }

    fn hear_answers(&mut self, index: usize, hears: bool) {
        let (now, machine) = (self.now, &mut self.machines[index]);
        for write in &mut machine.writing {
            if write.is_given_up {
                continue;
            }
            let answer = write.outcome.filter(|_| hears && now >= write.answered_at);
            match answer {
                Some(Some(version)) => {
                    machine.tenure.wrote(version, write.began);
                    (machine.until, machine.next_at) = (machine.tenure.until(), write.began + WRITE_EVERY);
                }
                Some(None) => machine.tenure.failed(),
                None if now >= write.began + WRITTEN_WITHIN => machine.tenure.failed(),
                None => continue,
            }
            write.is_given_up = true;
        }
        machine.writing.retain(|write| !write.is_given_up || write.outcome.is_none());
    }

    /// Does what is next for the machine's own lease.
    fn tend(&mut self, index: usize, hears: bool) {
        let (now, machine) = (self.now, &mut self.machines[index]);
        if now < machine.next_at || machine.writing.iter().any(|write| !write.is_given_up) {
            return;
        }
        match machine.tenure.next() {
            LeaseAction::Look if hears => {
                let (version, owner) = self.store.lease(index);
                machine.tenure.found(version, owner == Some(index));
            }
            LeaseAction::Look => {}
            LeaseAction::EndGuests => {
                machine.runs = false;
                machine.tenure.ended_guests();
            }
            LeaseAction::Write(expected) => {
                let is_calm = now >= self.calm_from;
                let slow = |dice: &mut StdRng| match dice.random_range(0..20) {
                    0 if !is_calm => Duration::from_millis(dice.random_range(0..12_000)),
                    _ => Duration::ZERO,
                };
                // What is sent into nowhere does not arrive within this life.
                let lost = if hears { Duration::ZERO } else { Duration::from_secs(3_600) };
                let arrives_at = now + lost + slow(&mut self.dice);
                let answered_at = arrives_at + slow(&mut self.dice);
                let (began, outcome, is_given_up) = (now, None, false);
                machine.writing.push(Write {
                    began,
                    expected,
                    arrives_at,
                    answered_at,
                    outcome,
                    is_given_up,
                });
            }
        }
    }

    fn watch_others(&mut self, index: usize, hears: bool) {
        let (now, machine) = (self.now, &mut self.machines[index]);
        if !hears {
            machine.sightings.begin_anew(now);
            return;
        }
        for (other, (version, owner)) in self.store.leases.iter().filter(|(other, _)| **other != index) {
            match *owner == index {
                true => machine.sightings.forget(&other.to_string()),
                false => machine.sightings.see(&other.to_string(), *version, now),
            }
        }
        for other in machine.sightings.doubtful(now) {
            let lost: usize = other.parse().unwrap();
            let (version, _) = self.store.lease(lost);
            if machine.sightings.confirm(&other, Some(version), now) {
                self.store.write(lost, index, version);
            }
        }
    }

    /// Moves the instance here from a machine whose lease was taken, and runs it if it is here.
    fn run_instance(&mut self, index: usize) {
        let home = self.store.home;
        if home != index && self.store.lease(home).1 == Some(index) {
            self.store.home = index;
            self.store.leases.remove(&home);
        }
        let (now, machine) = (self.now, &mut self.machines[index]);
        if self.store.home != index {
            machine.runs = false;
        } else if !machine.runs && now < machine.tenure.until() {
            machine.runs = true;
            self.starts += 1;
        }
    }
}
