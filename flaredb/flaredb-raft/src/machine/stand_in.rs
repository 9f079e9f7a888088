//! Takes the place of a damaged state machine, so that its replica still votes and stores the log.
//!
//! The stand-in discards all commands, and only counts them. Its replica therefore never purges the log,
//! serves no read, and neither sends nor installs a snapshot.
//!
//! The membership may be older than the log, and then only the state machine has it. Each checkpoint saves a
//! copy. Without a valid copy, the replica still votes and follows, but cannot stand for election.

use std::{
    fs, io,
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use prost::Message as _;

use crate::{
    codec::HostState,
    damage::RaftDir,
    proto::v1,
    state_machine::{Applied, CommandEntry, SnapshotChunk, SnapshotReader, SnapshotWriter, StateMachine},
    types::{LogId, StoredMembership},
};

/// A state machine without data.
#[derive(Debug)]
pub(crate) struct StandIn(Mutex<Applied>);

fn no_state() -> io::Error {
    io::Error::other("the state of this replica is damaged")
}

impl StandIn {
    /// Starts at `purged`, the last entry that the log no longer has.
    pub(crate) fn new(dir: &RaftDir, region_id: u64, purged: Option<LogId>) -> Self {
        let membership = membership_at(purged, read_checkpoint(dir, region_id));
        Self(Mutex::new(HostState { last_applied: purged, membership }.to_applied()))
    }

    fn position(&self) -> Applied {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The membership as of `purged`, if the checkpoint proves it. A later membership is in the log.
fn membership_at(purged: Option<LogId>, checkpoint: Option<HostState>) -> StoredMembership {
    let covers = |state: &HostState| *state.membership.log_id() <= purged && purged <= state.last_applied;
    checkpoint.filter(covers).map(|state| state.membership).unwrap_or_default()
}

fn checkpoint_path(dir: &RaftDir, region_id: u64) -> PathBuf {
    dir.file(&format!("region-{region_id}.checkpoint"))
}

/// Saves the applied position and membership. Blocks.
///
/// The file is not synced, because a torn or outdated one is recognized and ignored.
pub(crate) fn save_checkpoint(dir: &RaftDir, region_id: u64, state: &HostState) -> io::Result<()> {
    let mut bytes = v1::HostState::from(state).encode_to_vec();
    let checksum = crc32fast::hash(&bytes);
    bytes.extend(checksum.to_le_bytes());
    fs::write(checkpoint_path(dir, region_id), bytes)
}

fn read_checkpoint(dir: &RaftDir, region_id: u64) -> Option<HostState> {
    let bytes = fs::read(checkpoint_path(dir, region_id)).ok()?;
    let (message, checksum) = bytes.split_last_chunk()?;
    if crc32fast::hash(message) != u32::from_le_bytes(*checksum) {
        return None;
    }
    HostState::try_from(v1::HostState::decode(message).ok()?).ok()
}

impl StateMachine for StandIn {
    fn applied(&self) -> io::Result<Applied> {
        Ok(self.position())
    }

    fn apply(&self, entries: Vec<CommandEntry>, applied: Applied) -> io::Result<Vec<Bytes>> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = applied;
        Ok(vec![Bytes::new(); entries.len()])
    }

    fn flush(&self) -> io::Result<u64> {
        Ok(self.position().index)
    }

    fn flushed_index(&self) -> u64 {
        0
    }

    /// openraft needs a view at start, but only its position.
    fn snapshot(&self) -> io::Result<Box<dyn SnapshotReader>> {
        Ok(Box::new(UnreadableView(self.position())))
    }

    fn install(&self) -> io::Result<Box<dyn SnapshotWriter>> {
        Err(no_state())
    }
}

struct UnreadableView(Applied);

impl SnapshotReader for UnreadableView {
    fn applied(&self) -> Applied {
        self.0.clone()
    }

    fn read(&self, _cursor: &[u8], _bytes_max: usize) -> io::Result<SnapshotChunk> {
        Err(no_state())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CommittedLeaderId;

    fn log_id(index: u64) -> Option<LogId> {
        Some(LogId::new(CommittedLeaderId { term: 0, node_id: 0 }, index))
    }

    fn voters(stand_in: &StandIn) -> Vec<u64> {
        HostState::from_applied(&stand_in.position()).unwrap().membership.voter_ids().collect()
    }

    #[test]
    fn membership_comes_only_from_a_checkpoint_that_covers_the_purge() {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = RaftDir::new(temp_dir.path());
        let beginning = Applied::beginning(11, [(1, "one".to_owned()), (2, "two".to_owned())]).unwrap();
        let state = HostState { last_applied: log_id(20), ..HostState::from_applied(&beginning).unwrap() };
        save_checkpoint(&dir, 1, &state).unwrap();
        let voters_at = |purged| voters(&StandIn::new(&dir, 1, log_id(purged)));

        assert_eq!(voters_at(10), [1, 2]);
        assert_eq!(voters_at(20), [1, 2]);
        assert!(voters_at(9).is_empty(), "the membership is newer, so the log has it");
        assert!(voters_at(21).is_empty(), "a later membership may have been purged");

        let mut bytes = fs::read(checkpoint_path(&dir, 1)).unwrap();
        bytes[3] ^= 1;
        fs::write(checkpoint_path(&dir, 1), bytes).unwrap();
        assert!(voters_at(10).is_empty());
    }
}
