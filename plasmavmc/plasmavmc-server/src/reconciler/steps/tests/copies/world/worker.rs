//! Who looks after the instance, and does what comes next. One step of ten fails.

use rand::RngExt as _;

use super::{DISK, OTHER, Qemu, World};
use crate::{
    hypervisor::{GuestExit, MirrorState},
    reconciler::{
        run::Run,
        steps::{Next, Step, next, tests::play},
    },
};

impl World {
    /// One round.
    pub(super) fn work(&mut self) {
        self.notice();
        if self.observed.is_ahead_of(self.plan.record()) {
            return;
        }
        self.observed.holds_lease = true;
        match next(Some(&self.plan), &self.observed, self.now) {
            Next::Do(steps) => {
                for step in steps {
                    if self.carry_out(step).is_none() {
                        self.observed.copies.doubt();
                        if step == Step::Start {
                            self.observed.doubt();
                        }
                    }
                }
            }
            Next::Wait(pause) => self.now += pause,
            Next::Settled | Next::Over => self.settle(),
        }
    }

    fn notice(&mut self) {
        let (Some(run), Some(guest)) = (&mut self.observed.run, &self.guest) else { return };
        if let Some(ending) = &guest.ending {
            let record = self.plan.record();
            self.observed.past.is_clean = guest.has_kept_copies();
            self.observed.end(ending.clone(), (record.generation, record.restarts), self.now);
        } else if guest.pair == MirrorState::Failed || self.observed.copies.are_changing() {
            run.is_paused = guest.stands;
            self.observed.copies.see([(DISK, guest.pair)].into());
        }
    }

    fn settle(&mut self) {
        self.observed.past.generation = self.plan.record().generation;
        self.observed.past.runs = self.observed.run.is_some();
        self.write_down();
        let run = self.observed.run.as_ref().filter(|run| !run.is_paused);
        if let Some(step) = run.and_then(|run| self.observed.copies.beside(&self.plan, run, self.now))
            && self.carry_out(step).is_none()
        {
            self.observed.copies.doubt();
        }
    }

    fn write_down(&mut self) {
        if self.luck().is_some() {
            self.written[0] = self.observed.past.clone();
        }
    }

    /// `None`: something fails.
    fn luck(&mut self) -> Option<()> {
        self.dice.random_bool(0.9).then_some(())
    }

    /// Does a step; `None`: it was not done, or not all of it.
    fn carry_out(&mut self, step: Step) -> Option<()> {
        self.luck()?;
        match step {
            Step::Start => return self.start(),
            Step::JoinCopy(_) => return self.join().or_else(|| self.part()),
            Step::PartCopy(_) => return self.part(),
            Step::FillCopy(_) => return self.begin_to_fill(),
            Step::CountCopy(_) => return self.count(),
            Step::Arrive if self.record.destination.is_some() && self.counts => {
                self.swap(self.observed.past.is_clean);
                return Some(());
            }
            Step::Find => self.welcome(true),
            Step::Resume => {
                self.ensure_counts_are_known()?;
                self.alive()?.stands = false;
            }
            Step::SwitchOff => {
                self.end(GuestExit::SwitchedOff);
                self.observed.past.is_clean = self.guest.as_ref().is_some_and(Qemu::has_kept_copies);
            }
            _ => {}
        }
        play(&mut self.observed, step, Some(&self.plan), self.now);
        Some(())
    }

    fn alive(&mut self) -> Option<&mut Qemu> {
        self.guest.as_mut().filter(|guest| guest.ending.is_none())
    }

    fn ensure_counts_are_known(&self) -> Option<()> {
        (self.observed.copies.counts(&self.plan, DISK) == self.counts).then_some(())
    }

    fn start(&mut self) -> Option<()> {
        self.ensure_counts_are_known()?;
        if self.alive().is_some() || self.record.epoch != self.plan.record().epoch {
            return None;
        }
        let order = self.observed.order(&self.plan);
        self.guest =
            Some(Qemu { pair: MirrorState::Alone, stands: order.begins_paused, ending: None, order });
        self.luck()?;
        self.welcome(false);
        Some(())
    }

    /// A guest runs, or has run.
    fn welcome(&mut self, is_found: bool) {
        let Some(guest) = &self.guest else { return };
        let (order, pair, ending) = (guest.order.clone(), guest.pair, guest.ending.clone());
        let stands = !is_found && order.begins_paused;
        let is_fresh = stands && self.observed.past.is_clean;
        let run = Run::new(&order, guest.stands, self.now);
        self.observed.past.is_clean &= ending == Some(GuestExit::SwitchedOff);
        if self.written[0].is_clean || is_fresh {
            self.write_down();
        }
        let is_fresh = is_fresh && self.written[0] == self.observed.past;
        self.observed.copies.begin([(DISK, pair)].into());
        self.observed.begin(Run { stands, is_fresh, ..run });
        match ending {
            None => {}
            Some(ending) if self.observed.past.runs => {
                self.observed.end(ending, (self.observed.past.generation, order.restarts), self.now);
            }
            Some(_known) => self.observed.run = None,
        }
    }

    /// Tells everybody whether the copy counts. The answer may be lost.
    fn say(&mut self, counts: bool) -> Option<()> {
        self.luck()?;
        self.counts = counts;
        self.luck()
    }

    /// How the copy is doing after a step.
    fn take(&mut self, counts: bool, is_there: bool) -> Option<()> {
        let pairs = [(DISK, self.alive()?.pair)].into();
        self.observed.copies.take(DISK, (counts, is_there.then(|| OTHER.to_owned())), pairs);
        Some(())
    }

    fn join(&mut self) -> Option<()> {
        let may_write = self.counts && self.record.epoch == self.plan.record().epoch;
        (may_write && self.is_reached).then_some(())?;
        self.alive()?.pair = MirrorState::Joined;
        self.take(true, true)
    }

    fn part(&mut self) -> Option<()> {
        self.say(false)?;
        self.alive()?.pair = MirrorState::Alone;
        self.take(false, false)
    }

    fn begin_to_fill(&mut self) -> Option<()> {
        (self.is_reached && !self.counts).then_some(())?;
        self.alive()?.pair = MirrorState::Alone;
        self.copy = None;
        self.luck()?;
        self.alive()?.pair = MirrorState::Filling(0);
        self.take(false, true)
    }

    fn count(&mut self) -> Option<()> {
        let is_reached = self.is_reached;
        let guest = self.alive()?;
        match guest.pair {
            MirrorState::Filled => {
                guest.pair = if is_reached { MirrorState::Joined } else { MirrorState::Alone };
            }
            MirrorState::Joined => {}
            _ => return None,
        }
        (guest.pair == MirrorState::Joined).then_some(())?;
        self.say(true)?;
        self.take(true, true)
    }
}
