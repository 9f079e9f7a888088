//! A model of the instance's worker, in which one operation in ten fails.

use rand::RngExt as _;

use super::{DISK, Qemu, REPLICA_NODE, World};
use crate::{
    hypervisor::{GuestExit, MirrorState},
    reconciler::{
        run::Run,
        steps::{Next, Step, next, tests::simulate_step},
    },
};

impl World {
    /// Runs one iteration of the worker's loop.
    pub(super) fn reconcile_once(&mut self) {
        self.observe_guest();
        if self.observed.is_ahead_of(self.plan.record()) {
            return;
        }
        self.observed.holds_lease = true;
        match next(Some(&self.plan), &self.observed, self.now) {
            Next::Do(steps) => {
                for step in steps {
                    if self.execute(step).is_none() {
                        self.observed.replication.mark_stale();
                        if step == Step::Start {
                            self.observed.invalidate();
                        }
                    }
                }
            }
            Next::Wait(delay) => self.now += delay,
            Next::Settled | Next::Removed => self.settle(),
        }
    }

    fn observe_guest(&mut self) {
        let (Some(run), Some(guest)) = (&mut self.observed.run, &self.guest) else { return };
        if let Some(exit) = &guest.exit {
            let record = self.plan.record();
            self.observed.history.is_clean = guest.exited_in_sync();
            self.observed.on_guest_exit(exit.clone(), (record.generation, record.restarts), self.now);
        } else if guest.mirror == MirrorState::Failed || self.observed.replication.needs_polling() {
            run.is_paused = guest.is_paused;
            self.observed.replication.set_mirrors([(DISK, guest.mirror)].into());
        }
    }

    fn settle(&mut self) {
        self.observed.history.generation = self.plan.record().generation;
        self.observed.history.runs = self.observed.run.is_some();
        self.write_journal();
        let run = self.observed.run.as_ref().filter(|run| !run.is_paused);
        if let Some(step) =
            run.and_then(|run| self.observed.replication.background_step(&self.plan, run, self.now))
            && self.execute(step).is_none()
        {
            self.observed.replication.mark_stale();
        }
    }

    fn write_journal(&mut self) {
        if self.maybe_fail().is_some() {
            self.journals[0] = self.observed.history.clone();
        }
    }

    /// Returns `None` one time in ten, to inject a failure.
    fn maybe_fail(&mut self) -> Option<()> {
        self.rng.random_bool(0.9).then_some(())
    }

    /// Executes a step. Returns `None` if it failed, possibly after a partial effect.
    fn execute(&mut self, step: Step) -> Option<()> {
        self.maybe_fail()?;
        match step {
            Step::Start => return self.start(),
            Step::JoinCopy(_) => return self.attach_replica().or_else(|| self.detach_replica()),
            Step::PartCopy(_) => return self.detach_replica(),
            Step::FillCopy(_) => return self.start_replica_sync(),
            Step::CountCopy(_) => return self.finish_replica_sync(),
            Step::Arrive if self.record.destination.is_some() && self.is_in_sync => {
                self.switch_nodes(self.observed.history.is_clean);
                return Some(());
            }
            Step::Find => self.track_guest(true),
            Step::Resume => {
                self.verify_replica_status()?;
                self.live_guest()?.is_paused = false;
            }
            Step::SwitchOff => {
                self.exit_guest(GuestExit::SwitchedOff);
                self.observed.history.is_clean = self.guest.as_ref().is_some_and(Qemu::exited_in_sync);
            }
            _ => {}
        }
        simulate_step(&mut self.observed, step, Some(&self.plan), self.now);
        Some(())
    }

    fn live_guest(&mut self) -> Option<&mut Qemu> {
        self.guest.as_mut().filter(|guest| guest.exit.is_none())
    }

    fn verify_replica_status(&self) -> Option<()> {
        (self.observed.replication.is_in_sync(&self.plan, DISK) == self.is_in_sync).then_some(())
    }

    fn start(&mut self) -> Option<()> {
        self.verify_replica_status()?;
        if self.live_guest().is_some() || self.record.epoch != self.plan.record().epoch {
            return None;
        }
        let spec = self.observed.guest_spec(&self.plan);
        self.guest =
            Some(Qemu { mirror: MirrorState::Unmirrored, is_paused: spec.begins_paused, exit: None, spec });
        self.maybe_fail()?;
        self.track_guest(false);
        Some(())
    }

    /// Starts tracking a started or adopted guest, which may already have exited.
    fn track_guest(&mut self, is_adopted: bool) {
        let Some(guest) = &self.guest else { return };
        let spec = guest.spec.clone();
        let mirror = guest.mirror;
        let exit = guest.exit.clone();
        let has_never_run = !is_adopted && spec.begins_paused;
        let is_fresh = has_never_run && self.observed.history.is_clean;
        let run = Run::new(&spec, guest.is_paused, self.now);
        self.observed.history.is_clean &= exit == Some(GuestExit::SwitchedOff);
        if self.journals[0].is_clean || is_fresh {
            self.write_journal();
        }
        let is_fresh = is_fresh && self.journals[0] == self.observed.history;
        self.observed.replication.reset([(DISK, mirror)].into());
        self.observed.on_guest_start(Run { has_never_run, is_fresh, ..run });
        match exit {
            None => {}
            Some(exit) if self.observed.history.runs => {
                self.observed.on_guest_exit(
                    exit,
                    (self.observed.history.generation, spec.restarts),
                    self.now,
                );
            }
            Some(_handled) => self.observed.run = None,
        }
    }

    /// Commits the replica's in-sync status. Either the request or the response may be lost.
    fn commit_in_sync(&mut self, is_in_sync: bool) -> Option<()> {
        self.maybe_fail()?;
        self.is_in_sync = is_in_sync;
        self.maybe_fail()
    }

    /// Updates the observed replica state after a step.
    fn update_replica(&mut self, is_in_sync: bool, has_replica: bool) -> Option<()> {
        let mirrors = [(DISK, self.live_guest()?.mirror)].into();
        self.observed.replication.update_replica(
            DISK,
            (is_in_sync, has_replica.then(|| REPLICA_NODE.to_owned())),
            mirrors,
        );
        Some(())
    }

    fn attach_replica(&mut self) -> Option<()> {
        let may_write = self.is_in_sync && self.record.epoch == self.plan.record().epoch;
        (may_write && self.is_replica_reachable).then_some(())?;
        self.live_guest()?.mirror = MirrorState::Active;
        self.update_replica(true, true)
    }

    fn detach_replica(&mut self) -> Option<()> {
        self.commit_in_sync(false)?;
        self.live_guest()?.mirror = MirrorState::Unmirrored;
        self.update_replica(false, false)
    }

    fn start_replica_sync(&mut self) -> Option<()> {
        (self.is_replica_reachable && !self.is_in_sync).then_some(())?;
        self.live_guest()?.mirror = MirrorState::Unmirrored;
        self.replica = None;
        self.maybe_fail()?;
        self.live_guest()?.mirror = MirrorState::Syncing(0);
        self.update_replica(false, true)
    }

    fn finish_replica_sync(&mut self) -> Option<()> {
        let is_reachable = self.is_replica_reachable;
        let guest = self.live_guest()?;
        match guest.mirror {
            MirrorState::Synced => {
                guest.mirror = if is_reachable { MirrorState::Active } else { MirrorState::Unmirrored };
            }
            MirrorState::Active => {}
            _ => return None,
        }
        (guest.mirror == MirrorState::Active).then_some(())?;
        self.commit_in_sync(true)?;
        self.update_replica(true, true)
    }
}
