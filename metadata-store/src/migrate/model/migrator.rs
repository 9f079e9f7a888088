//! A model of `Migration::run`, one cluster call per step. It omits verification, because the differences that it finds must never
//! occur.

use flaredb_proto::v1::r#move::State as MoveState;

use super::{
    Safety, State,
    clusters::{Counter, Gate, Refused},
};
use crate::migrate::Phase;

/// The next call, with what is known before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Step {
    Stopped,
    ReadGate,
    Describe { gate: Option<Gate> },
    Begin { now: u32, copy: Counter, seen: u32 },
    Follow,
    Open { closed_at: u32 },
    TakeBack { seen: u32 },
    BringBack { gate: u32, at: u32, value: u8, reached: u32 },
    Reopen,
    Clear,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Migrator {
    pub(super) epoch: u32,
    pub(super) step: Step,
}

impl State {
    pub(super) fn take_lock(&mut self, who: usize) {
        let known = self.migrators.iter().map(|migrator| migrator.epoch);
        let epoch = known.chain(self.flaredb.map(|known| known.epoch)).max().unwrap_or(0) + 1;
        self.chainfire.lock = Some(epoch);
        self.migrators[who] = Migrator { epoch, step: Step::ReadGate };
    }

    /// Does the next step. Whatever is refused ends the run.
    pub(super) fn advance(&mut self, who: usize) {
        let Migrator { epoch, step } = self.migrators[who];
        match self.take(epoch, step) {
            Ok(next) => self.migrators[who].step = next,
            Err(Refused) => self.stop(who),
        }
    }

    pub(super) fn stop(&mut self, who: usize) {
        let epoch = self.migrators[who].epoch;
        self.chainfire.lock = self.chainfire.lock.filter(|holder| *holder != epoch);
        self.migrators[who] = Migrator { epoch: 0, step: Step::Stopped };
    }

    fn take(&mut self, epoch: u32, step: Step) -> Result<Step, Refused> {
        match step {
            Step::ReadGate => return Ok(Step::Describe { gate: self.chainfire.gate }),
            Step::Describe { gate } => return self.decide(gate),
            Step::Begin { now, copy, seen } => {
                return self.begin(epoch, now, copy, seen).map(|()| Step::Follow);
            }
            Step::Follow => {
                let closed_at = self.import(epoch)?;
                return Ok(closed_at.map_or(Step::Follow, |closed_at| Step::Open { closed_at }));
            }
            Step::Open { closed_at } => return self.open(epoch, closed_at).map(|()| Step::ReadGate),
            Step::TakeBack { seen } => return self.forget_copy(epoch, seen).map(|()| Step::Reopen),
            _ if self.chainfire.lock != Some(epoch) => return Err(Refused),
            Step::BringBack { gate, at, value, reached } => {
                if self
                    .chainfire
                    .gate
                    .is_some_and(|now| now.0 == gate && now.1.map_or(0, |told| told.1) == at)
                {
                    let at = self.chainfire.put(value);
                    self.chainfire.gate = Some((gate, Some((reached, at))));
                }
                return Ok(Step::ReadGate);
            }
            Step::Reopen => self.chainfire.gate = None,
            Step::Clear => self.chainfire.counter = None,
            Step::Stopped => {}
        }
        Err(Refused)
    }

    fn decide(&self, gate: Option<Gate>) -> Result<Step, Refused> {
        let phase = self.phase(gate).ok_or(Refused)?;
        let (Some(known), Some((gate, way_back))) = (self.flaredb, gate) else { return self.carry() };
        let (reached, at) = way_back.unwrap_or((0, 0));
        let is_brought = known.counter.version <= reached.max(known.opened_at) && way_back.is_some();
        let bring_back = Step::BringBack { gate, at, value: known.counter.value, reached: known.revision };
        match phase {
            Phase::Returning if is_brought || self.without == Some(Safety::AllIsBroughtBack) => {
                Ok(Step::Reopen)
            }
            Phase::Moved if is_brought => Ok(Step::ReadGate),
            Phase::Moved | Phase::Returning => Ok(bring_back),
            Phase::Completed => Ok(Step::Clear),
            _ => self.carry(),
        }
    }

    fn carry(&self) -> Result<Step, Refused> {
        let seen = self.flaredb.map_or(0, |known| known.opened_at);
        let copy = self.chainfire.counter.ok_or(Refused)?;
        Ok(Step::Begin { now: self.chainfire.revision, copy, seen })
    }

    /// Puts the gate, beside following.
    pub(super) fn close(&mut self, who: usize) {
        let may_close = !self.chainfire.paused || self.without == Some(Safety::PausedMovesStayOpen);
        if self.chainfire.gate.is_none() && may_close {
            self.chainfire.revision += 1;
            let closed_at = self.chainfire.revision;
            self.chainfire.gate = Some((closed_at, Some((0, closed_at))));
            if self.without == Some(Safety::DrainBeforeOpening) {
                self.migrators[who].step = Step::Open { closed_at };
            }
        }
    }

    pub(super) fn leave(&mut self) {
        if let Some(known) = &mut self.flaredb {
            known.state = MoveState::Gone;
        }
    }
}
