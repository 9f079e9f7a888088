//! Derives a migration's phase from the state of both clusters. Pure.

use std::fmt;

use flaredb_proto::v1::{self, r#move::State};
use serde::{Deserialize, Serialize};

use super::{MigrateError, source::Closed};

/// How far a move is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The records are in ChainFire, and nobody has begun to move them.
    Untouched,
    /// They are being copied, while the service works with ChainFire.
    Copying,
    /// ChainFire takes no more writes; the last ones are being copied.
    Closed,
    /// The service works with FlareDB, and ChainFire is kept up to date.
    Moved,
    /// FlareDB takes no more writes; the last ones are being brought back.
    Returning,
    /// The records are in FlareDB alone.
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
    /// What the gate and the namespace say together.
    pub(super) fn of(
        closed: Option<&Closed>,
        namespace: Option<&v1::Namespace>,
    ) -> Result<Phase, MigrateError> {
        let state = namespace.and_then(|namespace| namespace.r#move.as_ref()).map(v1::Move::state);
        let name = |namespace: Option<&v1::Namespace>| {
            namespace.map_or_else(String::new, |namespace| namespace.name.clone())
        };
        match (closed, state) {
            (None, Some(State::Arriving)) => Ok(Self::Copying),
            (None, Some(State::Gone)) => Ok(Self::Untouched),
            (None, None | Some(State::Here)) => match namespace.map_or(0, |namespace| namespace.keys) {
                0 => Ok(Self::Untouched),
                records => Err(MigrateError::Occupied { namespace: name(namespace), records }),
            },
            (Some(_), Some(State::Arriving)) => Ok(Self::Closed),
            (Some(closed), Some(State::Here)) if closed.way_back.is_some() => Ok(Self::Moved),
            (Some(_), Some(State::Here)) => Ok(Self::Completed),
            (Some(_), Some(State::Gone)) => Ok(Self::Returning),
            (Some(closed), None) => Err(MigrateError::Adrift { namespace: closed.service.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phase(closed: Option<bool>, state: Option<State>, keys: u64) -> Result<Phase, MigrateError> {
        let closed = closed.map(|way_back| Closed {
            service: "x".to_owned(),
            revision: 5,
            way_back: way_back.then_some((0, 5)),
        });
        let moving = |state: State| v1::Move { state: state.into(), ..v1::Move::default() };
        let namespace = state.map(|state| v1::Namespace {
            name: "x".to_owned(),
            keys,
            r#move: Some(moving(state)),
            ..v1::Namespace::default()
        });
        Phase::of(closed.as_ref(), namespace.as_ref())
    }

    #[test]
    fn every_place_where_a_move_can_stop_is_a_phase() {
        let seen = [
            phase(None, None, 0),
            phase(None, Some(State::Arriving), 3),
            phase(Some(true), Some(State::Arriving), 3),
            phase(Some(true), Some(State::Here), 3),
            phase(Some(true), Some(State::Gone), 3),
            phase(None, Some(State::Gone), 3),
            phase(Some(false), Some(State::Here), 3),
        ];
        let seen: Vec<_> = seen.into_iter().map(|phase| phase.unwrap().to_string()).collect();
        assert_eq!(seen, ["untouched", "copying", "closed", "moved", "returning", "untouched", "completed"]);
    }

    #[test]
    fn records_that_nobody_has_moved_are_in_the_way() {
        assert!(matches!(phase(None, Some(State::Here), 3), Err(MigrateError::Occupied { records: 3, .. })));
        assert!(matches!(phase(Some(true), None, 0), Err(MigrateError::Adrift { .. })));
    }
}
