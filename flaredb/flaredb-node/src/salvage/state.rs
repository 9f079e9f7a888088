//! Chooses the state from which the log is replayed: the database, a received snapshot, or nothing.

use std::{fs, path::Path};

use flaredb_engine::{
    Applied, Engine, Options, RegionId,
    salvage::{self, Damage, Source, Tables},
};
use flaredb_raft::salvage::{ReceivedSnapshot, StoppedLog};

use super::{Loss, Salvage, SalvageError, files::StoppedReplica, io_error};
use crate::Commands;

/// A state machine in scratch space.
pub(super) struct State<S> {
    pub(super) machine: S,
    pub(super) damage: Damage,
    pub(super) losses: Vec<Loss>,
}

pub(super) fn position(machine: &impl Commands) -> flaredb_raft::Applied {
    let Applied { index, host } = machine.state().applied();
    flaredb_raft::Applied { index, host }
}

impl<S: Salvage> State<S> {
    pub(super) fn load(
        replica: &StoppedReplica,
        log: &StoppedLog,
        scratch: &Path,
    ) -> Result<Self, SalvageError> {
        let mut state = Self::from_database(replica, log, &scratch.join("database"))?;
        let applied = state.applied_index();
        match Self::from_received(replica, applied, &scratch.join("received"))? {
            Ok(Some(received)) => return Ok(received),
            Ok(None) => {}
            Err(cause) => state.losses.push(Loss::newest_writes(applied, &cause)),
        }
        let has_whole_log = log.replay_from(0).is_some_and(|replay| replay.end() >= applied.max(1));
        if state.damage != Damage::default() && has_whole_log && log.start() == Some(0) {
            return Ok(Self { losses: state.losses, ..Self::empty(&scratch.join("empty"))? });
        }
        Ok(state)
    }

    fn new(engine: &Engine, damage: Damage) -> Result<Self, SalvageError> {
        Ok(Self { machine: S::open(engine)?, damage, losses: Vec::new() })
    }

    fn empty(dir: &Path) -> Result<Self, SalvageError> {
        let engine = Engine::open(dir, Options::default()).map_err(salvage::SalvageError::from)?;
        Self::new(&engine, Damage::default())
    }

    fn applied_index(&self) -> u64 {
        self.machine.state().applied().index
    }

    /// Copies the tables that the manifest lists, or all tables if the manifest is damaged.
    fn from_database(
        replica: &StoppedReplica,
        log: &StoppedLog,
        scratch: &Path,
    ) -> Result<Self, SalvageError> {
        // The links belong to `state`. In a received database, the same names are other tables.
        let is_own = replica.database.ends_with("state");
        let spare_tables =
            if is_own { replica.dir.join("tables-before-start") } else { replica.database.clone() };
        let source =
            Source::new(replica.database.clone(), spare_tables, RegionId(S::REGION), S::name_namespace);
        match source.copy(Tables::Listed, scratch) {
            Ok((engine, damage)) => {
                let state = Self::new(&engine, damage)?;
                // A truncated manifest is valid, but describes an older state.
                let applied = state.applied_index();
                let is_outdated =
                    log.replay_from(applied).is_none() && (log.start().is_some() || applied == 0);
                let listing = source.check_listing(&scratch.join("listing"))?;
                if !(listing.has_unlisted && (is_outdated || listing.has_missing)) {
                    return Ok(state);
                }
            }
            Err(salvage::SalvageError::Manifest(_)) => {}
            Err(error) => return Err(error.into()),
        }
        fs::remove_dir_all(scratch).map_err(io_error(scratch))?;
        let (engine, damage) = source.copy(Tables::All, scratch)?;
        let state = Self::new(&engine, damage)?;
        if state.machine.state().namespaces().is_empty() {
            return Self::empty(&scratch.join("empty"));
        }
        Ok(state)
    }

    /// Installs a received snapshot that is ahead of `applied`. The inner error describes its damage.
    fn from_received(
        replica: &StoppedReplica,
        applied: u64,
        scratch: &Path,
    ) -> Result<Result<Option<Self>, String>, SalvageError> {
        let damaged = |error| Ok(Err(format!("a snapshot from the leader cannot be read ({error})")));
        let snapshot = match ReceivedSnapshot::find(&replica.raft, S::REGION) {
            Ok(Some(snapshot)) if snapshot.applied().index > applied => snapshot,
            Ok(_) => return Ok(Ok(None)),
            Err(error) => return damaged(error),
        };
        let state = Self::empty(scratch)?;
        let mut install = state.machine.state().install()?;
        for chunk in snapshot.chunks().map_err(io_error(&replica.dir))? {
            match chunk {
                Ok(chunk) => install.write(&chunk)?,
                Err(error) => return damaged(error),
            }
        }
        let flaredb_raft::Applied { index, host } = snapshot.applied();
        install.finish(Applied { index, host })?;
        Ok(Ok(Some(state)))
    }
}
