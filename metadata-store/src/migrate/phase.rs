//! Derives a migration's phase from the state of both clusters. Pure.

use std::fmt;

use flaredb_proto::v1::{self, r#move::State};
use serde::{Deserialize, Serialize};

use super::{MigrateError, source::GateInfo};

/// The phase of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The records are in ChainFire, and no migration is in progress.
    Untouched,
    /// The records are being copied while the service uses ChainFire.
    Copying,
    /// Cutover: ChainFire rejects writes, and its last changes are being copied.
    Closed,
    /// The service uses FlareDB, and its changes are replicated back to ChainFire.
    Moved,
    /// Rollback: FlareDB rejects writes, and its last changes are being copied back.
    Returning,
    /// The records are only in FlareDB.
    Completed,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Untouched => "untouched",
            Self::Copying => "copying",
            Self::Closed => "closed",
            Self::Moved => "moved",
            Self::Returning => "returning",
            Self::Completed => "completed",
        })
    }
}

impl Phase {
    /// Derives the phase from the ChainFire gate and the FlareDB namespace.
    pub(super) fn from_state(
        gate: Option<&GateInfo>,
        namespace: Option<&v1::Namespace>,
    ) -> Result<Phase, MigrateError> {
        let state = namespace.and_then(|namespace| namespace.r#move.as_ref()).map(v1::Move::state);
        let name = |namespace: Option<&v1::Namespace>| {
            namespace.map_or_else(String::new, |namespace| namespace.name.clone())
        };
        match (gate, state) {
            (None, Some(State::Arriving)) => Ok(Self::Copying),
            (None, Some(State::Gone)) => Ok(Self::Untouched),
            (None, None | Some(State::Here)) => match namespace.map_or(0, |namespace| namespace.keys) {
                0 => Ok(Self::Untouched),
                records => Err(MigrateError::Occupied { namespace: name(namespace), records }),
            },
            (Some(_), Some(State::Arriving)) => Ok(Self::Closed),
            (Some(gate), Some(State::Here)) if gate.rollback_position.is_some() => Ok(Self::Moved),
            (Some(_), Some(State::Here)) => Ok(Self::Completed),
            (Some(_), Some(State::Gone)) => Ok(Self::Returning),
            (Some(gate), None) => Err(MigrateError::Adrift { namespace: gate.service.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phase(gate: Option<bool>, state: Option<State>, keys: u64) -> Result<Phase, MigrateError> {
        let gate = gate.map(|can_roll_back| GateInfo {
            service: "x".to_owned(),
            revision: 5,
            rollback_position: can_roll_back.then_some((0, 5)),
        });
        let move_in_state = |state: State| v1::Move { state: state.into(), ..v1::Move::default() };
        let namespace = state.map(|state| v1::Namespace {
            name: "x".to_owned(),
            keys,
            r#move: Some(move_in_state(state)),
            ..v1::Namespace::default()
        });
        Phase::from_state(gate.as_ref(), namespace.as_ref())
    }

    #[test]
    fn every_intermediate_state_has_a_phase() {
        let phases = [
            phase(None, None, 0),
            phase(None, Some(State::Arriving), 3),
            phase(Some(true), Some(State::Arriving), 3),
            phase(Some(true), Some(State::Here), 3),
            phase(Some(true), Some(State::Gone), 3),
            phase(None, Some(State::Gone), 3),
            phase(Some(false), Some(State::Here), 3),
        ];
        let phases: Vec<_> = phases.into_iter().map(|phase| phase.unwrap().to_string()).collect();
        assert_eq!(
            phases,
            ["untouched", "copying", "closed", "moved", "returning", "untouched", "completed"]
        );
    }

    #[test]
    fn inconsistent_states_are_errors() {
        assert!(matches!(phase(None, Some(State::Here), 3), Err(MigrateError::Occupied { records: 3, .. })));
        assert!(matches!(phase(Some(true), None, 0), Err(MigrateError::Adrift { .. })));
    }
}
