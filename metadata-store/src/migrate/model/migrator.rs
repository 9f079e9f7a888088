//! A model of `Migration::run`, one cluster call per step. It omits verification, because the protocol must
//! be correct without it.

use flaredb_proto::v1::r#move::State as MoveState;

use super::{
    Safeguard, State,
    clusters::{Counter, Gate, Rejected},
};
use crate::migrate::Phase;

/// The migrator's next call, with the values that it has read so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Step {
    Stopped,
    ReadGate,
    Describe { gate: Option<Gate> },
    Begin { revision: u32, copy: Counter, seen_opened_at: u32 },
    Follow,
    Open { closed_at: u32 },
    AbortCutover { seen_opened_at: u32 },
    ReplicateBack { gate: u32, recorded_at: u32, value: u8, replicated: u32 },
    Reopen,
    Clear,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Migrator {
    pub(super) epoch: u32,
    pub(super) step: Step,
}

impl State {
    pub(super) fn take_lock(&mut self, index: usize) {
        let epochs = self.migrators.iter().map(|migrator| migrator.epoch);
        let epoch = epochs.chain(self.flaredb.map(|namespace| namespace.epoch)).max().unwrap_or(0) + 1;
        self.chainfire.lock = Some(epoch);
        self.migrators[index] = Migrator { epoch, step: Step::ReadGate };
    }

    /// Runs the migrator's next step. A rejected call stops the migrator.
    pub(super) fn advance(&mut self, index: usize) {
        let Migrator { epoch, step } = self.migrators[index];
        match self.run_step(epoch, step) {
            Ok(next) => self.migrators[index].step = next,
            Err(Rejected) => self.stop(index),
        }
    }

    pub(super) fn stop(&mut self, index: usize) {
        let epoch = self.migrators[index].epoch;
        self.chainfire.lock = self.chainfire.lock.filter(|holder| *holder != epoch);
        self.migrators[index] = Migrator { epoch: 0, step: Step::Stopped };
    }

    fn run_step(&mut self, epoch: u32, step: Step) -> Result<Step, Rejected> {
        match step {
            Step::ReadGate => return Ok(Step::Describe { gate: self.chainfire.gate }),
            Step::Describe { gate } => return self.decide(gate),
            Step::Begin { revision, copy, seen_opened_at } => {
                return self.begin(epoch, revision, copy, seen_opened_at).map(|()| Step::Follow);
            }
            Step::Follow => {
                let closed_at = self.import(epoch)?;
                return Ok(closed_at.map_or(Step::Follow, |closed_at| Step::Open { closed_at }));
            }
            Step::Open { closed_at } => return self.open(epoch, closed_at).map(|()| Step::ReadGate),
            Step::AbortCutover { seen_opened_at } => {
                return self.discard_copy(epoch, seen_opened_at).map(|()| Step::Reopen);
            }
            _ if self.chainfire.lock != Some(epoch) => return Err(Rejected),
            Step::ReplicateBack { gate, recorded_at, value, replicated } => {
                let is_unchanged = self.chainfire.gate.is_some_and(|(closed_at, position)| {
                    closed_at == gate && position.map_or(0, |(_, mod_revision)| mod_revision) == recorded_at
                });
                if is_unchanged {
                    let recorded_at = self.chainfire.put(value);
                    self.chainfire.gate = Some((gate, Some((replicated, recorded_at))));
                }
                return Ok(Step::ReadGate);
            }
            Step::Reopen => self.chainfire.gate = None,
            Step::Clear => self.chainfire.counter = None,
            Step::Stopped => {}
        }
        Err(Rejected)
    }

    fn decide(&self, gate: Option<Gate>) -> Result<Step, Rejected> {
        let phase = self.phase(gate).ok_or(Rejected)?;
        let (Some(namespace), Some((gate, rollback_position))) = (self.flaredb, gate) else {
            return self.begin_step();
        };
        let (replicated, recorded_at) = rollback_position.unwrap_or((0, 0));
        let is_replicated =
            namespace.counter.version <= replicated.max(namespace.opened_at) && rollback_position.is_some();
        let replicate_back = Step::ReplicateBack {
            gate,
            recorded_at,
            value: namespace.counter.value,
            replicated: namespace.revision,
        };
        match phase {
            Phase::Returning if is_replicated || self.disabled == Some(Safeguard::DrainBeforeReopening) => {
                Ok(Step::Reopen)
            }
            Phase::Moved if is_replicated => Ok(Step::ReadGate),
            Phase::Moved | Phase::Returning => Ok(replicate_back),
            Phase::Completed => Ok(Step::Clear),
            _ => self.begin_step(),
        }
    }

    fn begin_step(&self) -> Result<Step, Rejected> {
        let seen_opened_at = self.flaredb.map_or(0, |namespace| namespace.opened_at);
        let copy = self.chainfire.counter.ok_or(Rejected)?;
        Ok(Step::Begin { revision: self.chainfire.revision, copy, seen_opened_at })
    }

    /// Writes the gate, concurrently with replaying changes.
    pub(super) fn close(&mut self, index: usize) {
        let may_close = !self.chainfire.paused || self.disabled == Some(Safeguard::NoCutoverWhilePaused);
        if self.chainfire.gate.is_none() && may_close {
            self.chainfire.revision += 1;
            let closed_at = self.chainfire.revision;
            self.chainfire.gate = Some((closed_at, Some((0, closed_at))));
            if self.disabled == Some(Safeguard::DrainBeforeOpening) {
                self.migrators[index].step = Step::Open { closed_at };
            }
        }
    }

    pub(super) fn leave(&mut self) {
        if let Some(namespace) = &mut self.flaredb {
            namespace.state = MoveState::Gone;
        }
    }
}
