//! Rebuilds the state of a stopped replica in scratch space, for `snapshot save --data-dir`.
//!
//! The database holds only what was flushed, so the log is replayed over a copy of it. That includes the
//! entries that the node did not know to be committed: it learns of a commit after the client may have.
//!
//! # Invariants
//! - The replica's directory is only read, and its node cannot start meanwhile.
//! - A record that may differ from the replica's is covered by a [`Loss`].

mod doubts;
mod files;
mod report;
mod state;

use std::{
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use flaredb_engine::{
    Applied, Engine, EngineError, Entry, ReadError, Snapshot,
    salvage::{self, Damage},
};
use flaredb_raft::salvage::{Replay, StoppedLog, has_had_log};

pub use self::{
    doubts::Doubts,
    report::{Incomplete, Loss, LossKind, Report},
};
use self::{
    files::{ScratchDir, StoppedReplica},
    state::State,
};
use crate::{Commands, audit};

/// The service-specific part of reading a stopped replica.
pub trait Salvage: Commands + Sized {
    /// The service's name in the identity file.
    const SERVICE: &'static str;
    /// The region that holds the data.
    const REGION: u64;
    /// The consequence of losing aux rows, if the service has any.
    const AUX_ROWS_LOSS: Option<&'static str> = None;

    /// Opens the state machine on the scratch database.
    fn open(engine: &Engine) -> Result<Self, EngineError>;

    /// See [`salvage::Naming`].
    fn name_namespace(first_key: &[u8], last_key: &[u8]) -> Option<(String, Bytes)>;

    /// Restores the service's invariants after `damage`. Called before and after the replay.
    fn mend(&self, _damage: &Damage, _is_replayed: bool) -> Result<(), ReadError> {
        Ok(())
    }

    /// Applies a command to a state with unreliable records, and notes its effects in `doubts`.
    fn apply_in_doubt(&self, index: u64, command: &Bytes, doubts: &mut Doubts) -> Result<(), ReadError>;
}

/// Why a stopped replica could not be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SalvageError {
    /// The replica's node is running.
    #[error("a running node uses {}; stop it, or save the snapshot without --data-dir", .0.display())]
    InUse(PathBuf),
    /// The directory has no database and no complete log.
    #[error(
        "{} holds no readable replica of {service}; give a node.data_dir, or a directory in its damaged/",
        dir.display()
    )]
    NoReplica {
        /// The directory.
        dir: PathBuf,
        /// The expected service.
        service: &'static str,
    },
    /// The output would change the replica's directory.
    #[error("the snapshot cannot be written inside {}; choose another place", .0.display())]
    OutputInside(PathBuf),
    /// A file or directory cannot be read or written.
    #[error("cannot use {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The database cannot be copied.
    #[error("the database cannot be copied")]
    Copy(#[from] salvage::SalvageError),
    /// The copy cannot be read or written.
    #[error("the copy of the database cannot be used")]
    State(#[from] ReadError),
}

impl From<EngineError> for SalvageError {
    fn from(error: EngineError) -> Self {
        Self::State(error.into())
    }
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> SalvageError + use<> {
    let path = path.to_owned();
    |source| SalvageError::Io { path, source }
}

/// The newest state of a stopped replica. Dropping it deletes the scratch space.
#[derive(Debug)]
#[non_exhaustive]
pub struct Salvaged {
    /// The state.
    pub snapshot: Snapshot,
    /// How the state was obtained, and what it lacks.
    pub report: Report,
    /// Declared last, so that the database is closed before its files are deleted.
    scratch: ScratchDir,
}

impl Salvaged {
    /// A private directory for temporary files.
    pub fn scratch_dir(&self) -> &Path {
        &self.scratch.path
    }
}

/// Reads the replica in `dir`, using scratch space beside the future snapshot file `output`. Blocks.
pub fn read<S: Salvage>(dir: &Path, output: &Path) -> Result<Salvaged, SalvageError> {
    let replica = StoppedReplica::lock(dir, S::SERVICE)?;
    let scratch = ScratchDir::beside(output, &replica)?;
    let log = StoppedLog::open(&replica.log, S::REGION, &scratch.path.join("log"));
    let log = log.map_err(io_error(&replica.log))?;
    let State { machine, damage, mut losses } = State::<S>::load(&replica, &log, &scratch.path)?;
    if !machine.owns_state() {
        return Err(replica.no_replica());
    }
    machine.mend(&damage, false)?;
    let flushed = state::position(&machine);
    let replay = match damage.catalog {
        // The position is unreliable, and so are the records: the log can only add to them.
        true => log.replay_from(flushed.index.max(log.start().unwrap_or_default())),
        false => log.replay(&flushed).map_err(io_error(&replica.log))?,
    };
    let mut doubts = Doubts::new(machine.state(), &damage, S::AUX_ROWS_LOSS.is_some());
    let mut unconfirmed_entries = 0;
    if let Some(replay) = replay {
        unconfirmed_entries = replay.unconfirmed();
        losses.extend(replay.cut().map(|cause| Loss::newest_writes(replay.end(), cause)));
        apply(&machine, replay, &mut doubts, &replica.log)?;
    } else if let Some(start) = log.start() {
        losses.push(Loss::newest_writes(
            flushed.index,
            &format!("the Raft log resumes only after entry {start}"),
        ));
    } else if has_had_log(&flushed) {
        losses.push(Loss::newest_writes(flushed.index, "the Raft log is missing"));
    }
    machine.mend(&damage, true)?;
    let entries = machine.state().applied().index;
    if entries == 0 && machine.state().namespaces().is_empty() {
        return Err(replica.no_replica());
    }
    losses.extend(replica.is_quarantined().then(Loss::diverged));
    losses.extend(report::describe(machine.state(), &damage, &doubts, S::AUX_ROWS_LOSS));
    let report = Report { entries, unconfirmed_entries, is_history_dropped: damage.history, losses };
    Ok(Salvaged { snapshot: machine.state().snapshot()?, report, scratch })
}

/// The position of the scratch state after the entry `index`. No Raft host opens that state.
pub fn applied_at(index: u64) -> Applied {
    Applied { index, host: Bytes::new() }
}

fn apply<S: Salvage>(
    machine: &S,
    replay: Replay<'_>,
    doubts: &mut Doubts,
    log_dir: &Path,
) -> Result<(), SalvageError> {
    for batch in replay {
        let batch = batch.map_err(io_error(log_dir))?;
        let commands =
            batch.iter().filter(|entry| !entry.command.is_empty() && !audit::is_audit(&entry.command));
        let mut entries = Vec::new();
        for entry in commands {
            if doubts.is_empty() {
                entries.push(Entry { index: entry.index, command: Some(&entry.command) });
            } else {
                machine.apply_in_doubt(entry.index, &entry.command, doubts)?;
            }
        }
        machine.apply(&entries, applied_at(batch.last().map_or(0, |last| last.index)))?;
    }
    Ok(())
}
