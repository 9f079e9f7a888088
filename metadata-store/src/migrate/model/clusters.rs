//! Models of both clusters, each with one counter record and its migration state. Each function is one
//! transaction.

use flaredb_proto::v1::{self, r#move::State as MoveState};

use super::{Safeguard, State};
use crate::migrate::{Phase, source::GateInfo};

/// Models the revision jump that occurs each time FlareDB opens the namespace.
const REVISION_GAP: u32 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Cluster {
    ChainFire,
    FlareDb,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Counter {
    pub(super) value: u8,
    pub(super) version: u32,
}

/// The gate's revision and the rollback position: the last replicated FlareDB revision, and the ChainFire
/// revision that recorded it.
pub(super) type Gate = (u32, Option<(u32, u32)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ChainFire {
    pub(super) revision: u32,
    pub(super) counter: Option<Counter>,
    pub(super) gate: Option<Gate>,
    /// The lock holder's epoch.
    pub(super) lock: Option<u32>,
    pub(super) paused: bool,
}

impl ChainFire {
    pub(super) fn put(&mut self, value: u8) -> u32 {
        self.revision += 1;
        self.counter = Some(Counter { value, version: self.revision });
        self.revision
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Namespace {
    pub(super) state: MoveState,
    pub(super) epoch: u32,
    /// The last imported ChainFire revision, or FlareDB's own revision once the namespace is open.
    pub(super) revision: u32,
    /// The revision at which the namespace was last opened.
    pub(super) opened_at: u32,
    pub(super) counter: Counter,
}

impl Namespace {
    pub(super) fn put(&mut self, value: u8) {
        self.revision += 1;
        self.counter = Counter { value, version: self.revision };
    }
}

/// FlareDB or ChainFire rejected the request.
pub(super) struct Rejected;

impl State {
    fn namespace_for_epoch(&mut self, epoch: u32) -> Result<&mut Namespace, Rejected> {
        let any_epoch = self.disabled == Some(Safeguard::EpochCheck);
        self.flaredb.as_mut().filter(|namespace| any_epoch || namespace.epoch <= epoch).ok_or(Rejected)
    }

    /// Starts an import at `revision`, or resumes the one in progress.
    pub(super) fn begin(
        &mut self,
        epoch: u32,
        revision: u32,
        copy: Counter,
        seen_opened_at: u32,
    ) -> Result<(), Rejected> {
        let skip_opened_at_check = self.disabled == Some(Safeguard::OpenedAtCheck);
        if self.flaredb.is_some() {
            let namespace = self.namespace_for_epoch(epoch)?;
            match namespace.state {
                MoveState::Arriving => {
                    namespace.epoch = epoch;
                    return Ok(());
                }
                MoveState::Gone if namespace.opened_at == seen_opened_at || skip_opened_at_check => {}
                _ => return Err(Rejected),
            }
        }
        let state = MoveState::Arriving;
        let opened_at = seen_opened_at;
        self.flaredb = Some(Namespace { state, epoch, revision, opened_at, counter: copy });
        Ok(())
    }

    /// Restarts the import, unless the namespace was opened in the meantime.
    pub(super) fn discard_copy(&mut self, epoch: u32, seen_opened_at: u32) -> Result<(), Rejected> {
        if self.disabled == Some(Safeguard::DiscardCopyBeforeReopening) {
            return Ok(());
        }
        let ChainFire { revision, counter, .. } = self.chainfire;
        let state = MoveState::Arriving;
        let counter = counter.ok_or(Rejected)?;
        let namespace = self.namespace_for_epoch(epoch)?;
        if namespace.state != state {
            return Err(Rejected);
        }
        *namespace = Namespace { state, epoch, revision, opened_at: seen_opened_at, counter };
        Ok(())
    }

    /// Imports ChainFire's current state. Returns the gate's revision if the gate exists.
    pub(super) fn import(&mut self, epoch: u32) -> Result<Option<u32>, Rejected> {
        let ChainFire { revision, counter, gate, .. } = self.chainfire;
        let namespace = self.namespace_for_epoch(epoch)?;
        if namespace.state != MoveState::Arriving {
            return Err(Rejected);
        }
        namespace.counter = counter.ok_or(Rejected)?;
        namespace.revision = revision;
        Ok(gate.map(|(closed_at, _)| closed_at))
    }

    pub(super) fn open(&mut self, epoch: u32, closed_at: u32) -> Result<(), Rejected> {
        let namespace = self.namespace_for_epoch(epoch)?;
        match namespace.state {
            MoveState::Here => return Ok(()),
            MoveState::Gone => return Err(Rejected),
            MoveState::Arriving => namespace.state = MoveState::Here,
        }
        namespace.opened_at = namespace.revision.max(closed_at).max(namespace.opened_at) + REVISION_GAP;
        namespace.revision = namespace.opened_at;
        Ok(())
    }

    /// Derives the phase from the modelled state, using the production code.
    pub(super) fn phase(&self, gate: Option<Gate>) -> Option<Phase> {
        let gate_info = gate.map(|(revision, rollback_position)| GateInfo {
            service: String::new(),
            revision: revision.into(),
            rollback_position: rollback_position
                .map(|(replicated, recorded_at)| (replicated.into(), recorded_at.into())),
        });
        let namespace = self.flaredb.map(|namespace| v1::Namespace {
            keys: 1,
            r#move: Some(v1::Move { state: namespace.state.into(), ..v1::Move::default() }),
            ..v1::Namespace::default()
        });
        Phase::from_state(gate_info.as_ref(), namespace.as_ref()).ok()
    }
}
