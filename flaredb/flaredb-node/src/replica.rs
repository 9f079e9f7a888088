//! Adapts an engine region to the Raft host's state machine interface.
//!
//! Neither crate depends on the other; only this module connects them. Commands and responses pass through as
//! opaque bytes. The exception is audit entries, which the node handles itself for every service.

use std::{
    error::Error,
    io,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use flaredb_engine::{EngineError, Entry, format, revision_skip};
use flaredb_proto::v1::{FlareResponse, flare_response::Outcome};
use flaredb_raft::{
    Applied, CommandEntry, ProposeError, SnapshotChunk, SnapshotReader, SnapshotWriter, StateMachine,
};
use prost::Message as _;

use crate::{
    audit::{self, Auditor},
    identity::Claim,
    prefetch::with_prefetch,
    reads,
    space::{FreeSpace, SpaceError},
};

/// The service-specific part of a state machine: how it applies commands. All services share the rest of
/// [`Replica`].
pub trait Commands: std::fmt::Debug + Send + Sync + 'static {
    /// The region that the commands modify.
    fn state(&self) -> &flaredb_engine::Region;

    /// Applies entries in order, atomically with the applied position. Returns one response per entry.
    ///
    /// # Errors
    /// Fails without changing the region if it cannot be written.
    fn apply(
        &self,
        entries: &[Entry<'_>],
        applied: flaredb_engine::Applied,
    ) -> Result<Vec<Bytes>, EngineError>;

    /// Loads what [`Commands::apply`] will read into the cache. Called only while applying is slow.
    fn prefetch(&self, _entries: &[Entry<'_>]) {}

    /// Whether a command changes far more than its size suggests. It ends its batch, so that a lagging replica
    /// does not collect hundreds of them in one write.
    fn is_heavy(&self, _command: &[u8]) -> bool {
        false
    }

    /// See [`StateMachine::is_watched`].
    fn is_watched(&self) -> bool {
        true
    }

    /// Whether an encoded command is small and frees space, so that it is admitted on a full disk.
    fn makes_room(&self, _command: &[u8]) -> bool {
        false
    }

    /// Whether the region's contents appear to have been written by this state machine.
    fn owns_state(&self) -> bool;
}

/// Paces a series of [heavy](Commands::is_heavy) commands, of which the last took `elapsed`. A follower applies
/// no faster than the leader, so without pauses it would never catch up.
pub async fn pause_after_heavy_command(elapsed: Duration) {
    const PAUSE_MAX: Duration = Duration::from_millis(25);
    tokio::time::sleep(elapsed.min(PAUSE_MAX)).await;
}

/// An engine region driven by the Raft host. On a full disk its operations block until space is available.
#[derive(Debug)]
pub struct Replica<C> {
    /// Applies the service's commands.
    pub commands: C,
    /// Retries operations while the disk is full.
    pub room: Arc<FreeSpace>,
    /// Receives audit entries.
    pub auditor: Arc<Auditor>,
    /// Records format upgrades in the identity file.
    pub claim: Arc<Claim>,
}

impl<C: Commands> StateMachine for Replica<C> {
    fn applied(&self) -> io::Result<Applied> {
        Ok(to_host(self.commands.state().applied()))
    }

    fn apply(&self, commands: Vec<CommandEntry>, applied: Applied) -> io::Result<Vec<Bytes>> {
        if let Some(format) = commands.iter().filter_map(|entry| format::raised_by(&entry.command)).max() {
            self.room.retry_while_full(|| self.claim.record_format(format))?;
        }
        let entries: Vec<Entry<'_>> = commands.iter().map(to_engine).collect();
        let applied = from_host(applied);
        let apply = || self.room.retry_while_full(|| self.commands.apply(&entries, applied.clone()));
        let mut responses =
            with_prefetch(self.commands.state(), &entries, || self.commands.prefetch(&entries), apply)?;
        if let (Some(last), Some(response)) = (commands.last(), responses.last_mut())
            && audit::is_audit(&last.command)
        {
            self.auditor.reached(last.index, &last.command, self.commands.state());
            *response = FlareResponse { outcome: Some(Outcome::Done(last.index)) }.encode_to_vec().into();
        }
        Ok(responses)
    }

    fn is_watched(&self) -> bool {
        self.commands.is_watched()
    }

    fn admit(&self, command: &[u8]) -> Result<(), ProposeError> {
        if self.auditor.is_quarantined() {
            return Err(ProposeError::Unavailable);
        }
        if self.room.admit(false).is_ok() {
            return Ok(());
        }
        let frees_space = reads::lookup_now(|| self.commands.makes_room(command));
        self.room.admit(frees_space).map_err(|closed| match closed {
            SpaceError::NoRoom(_) => ProposeError::NoSpace,
            SpaceError::HandingOver => ProposeError::Unavailable,
        })
    }

    fn ends_batch(&self, command: &[u8]) -> bool {
        audit::is_audit(command) || self.commands.is_heavy(command)
    }

    fn command_after_loss(&self) -> Option<Bytes> {
        Some(revision_skip::command(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()))
    }

    fn flush(&self) -> io::Result<u64> {
        self.room.flush(|| self.commands.state().flush())
    }

    fn flushed_index(&self) -> u64 {
        self.commands.state().flushed_index()
    }

    fn snapshot(&self) -> io::Result<Box<dyn SnapshotReader>> {
        let snapshot = self.commands.state().snapshot().map_err(to_io_error)?;
        Ok(Box::new(OutgoingSnapshot(snapshot)))
    }

    fn install(&self) -> io::Result<Box<dyn SnapshotWriter>> {
        let install = self.room.retry_while_full(|| self.commands.state().install())?;
        Ok(Box::new(IncomingSnapshot {
            install,
            free_space: Arc::clone(&self.room),
            claim: Arc::clone(&self.claim),
        }))
    }
}

/// A snapshot that is being read.
struct OutgoingSnapshot(flaredb_engine::Snapshot);

impl SnapshotReader for OutgoingSnapshot {
    fn applied(&self) -> Applied {
        to_host(self.0.applied().clone())
    }

    fn read(&self, cursor: &[u8], bytes_max: usize) -> io::Result<SnapshotChunk> {
        let chunk = self.0.read(cursor, bytes_max).map_err(to_io_error)?;
        Ok(SnapshotChunk { data: chunk.data, next: chunk.next })
    }
}

/// A snapshot that is being received.
struct IncomingSnapshot {
    install: flaredb_engine::Install,
    free_space: Arc<FreeSpace>,
    claim: Arc<Claim>,
}

impl SnapshotWriter for IncomingSnapshot {
    fn write(&mut self, chunk: Bytes) -> io::Result<()> {
        self.free_space.retry_while_full(|| self.install.write(&chunk))
    }

    fn finish(self: Box<Self>, applied: Applied) -> io::Result<()> {
        let applied = from_host(applied);
        let format = self.install.format().map_err(to_io_error)?;
        self.free_space.retry_while_full(|| self.claim.record_format(format))?;
        self.free_space.retry_while_full(|| self.install.clone().finish(applied.clone()))
    }
}

fn to_engine(entry: &CommandEntry) -> Entry<'_> {
    // Raft-internal entries and audits only advance the applied position.
    let command = Some(&entry.command).filter(|command| !command.is_empty() && !audit::is_audit(command));
    Entry { index: entry.index, command }
}

fn to_host(applied: flaredb_engine::Applied) -> Applied {
    Applied { index: applied.index, host: applied.host }
}

fn from_host(applied: Applied) -> flaredb_engine::Applied {
    flaredb_engine::Applied { index: applied.index, host: applied.host }
}

fn to_io_error(error: impl Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}

#[cfg(test)]
mod tests {
    use flaredb_engine::{Engine, Options, Region, RegionId};
    use flaredb_proto::v1::{
        CasPut, CreateNamespaceRequest, FlareRequest, NamespaceMode, flare_request::Command,
    };
    use tempfile::TempDir;

    use super::*;
    use crate::{identity::Identity, metrics::Metrics, quarantine::Quarantine, space::Disk};

    #[derive(Debug)]
    struct FlareCommands(Region);

    impl Commands for FlareCommands {
        fn state(&self) -> &Region {
            &self.0
        }

        fn owns_state(&self) -> bool {
            true
        }

        fn apply(
            &self,
            entries: &[Entry<'_>],
            applied: flaredb_engine::Applied,
        ) -> Result<Vec<Bytes>, EngineError> {
            let responses = self.0.apply(entries, applied)?;
            Ok(responses.iter().map(|response| response.encode_to_vec().into()).collect())
        }
    }

    fn open(dir: &TempDir) -> Replica<FlareCommands> {
        let engine = Engine::open(dir.path(), Options::default()).unwrap();
        let quarantine = Arc::new(Quarantine::open(dir.path()).unwrap());
        let auditor = Arc::new(Auditor::new(quarantine, Metrics::default()));
        let free_space = Arc::new(FreeSpace::on(Arc::new(Disk::new(dir.path().to_owned(), 0))));
        let identity = Identity { service: "flaredb", node_id: 1, cluster: "photon".to_owned() };
        let claim = Arc::new(identity.claim(dir.path()).unwrap());
        Replica {
            commands: FlareCommands(engine.region(RegionId(1)).unwrap()),
            room: free_space,
            auditor,
            claim,
        }
    }

    fn apply(replica: &Replica<FlareCommands>, index: u64, command: Command) {
        let command = FlareRequest { command: Some(command) }.encode_to_vec().into();
        let applied = Applied { index, host: Bytes::from_static(b"host") };
        assert_eq!(replica.apply(vec![CommandEntry { index, command }], applied).unwrap().len(), 1);
    }

    #[test]
    fn installed_snapshot_matches_source_state() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let source = open(&dirs[0]);
        let target = open(&dirs[1]);
        let mode = NamespaceMode::Strong.into();
        let create =
            CreateNamespaceRequest { name: "n".to_owned(), mode, ..CreateNamespaceRequest::default() };
        apply(&source, 1, Command::CreateNamespace(create));
        for index in 2..50 {
            let key = index.to_string().into();
            let value = vec![7; 5_000].into();
            apply(
                &source,
                index,
                Command::CasPut(CasPut { namespace_id: 1, key, value, ..CasPut::default() }),
            );
        }
        let reader = StateMachine::snapshot(&source).unwrap();
        let mut writer = StateMachine::install(&target).unwrap();
        let mut cursor = Some(Vec::new());
        while let Some(position) = cursor {
            let chunk = reader.read(&position, 10_000).unwrap();
            writer.write(chunk.data).unwrap();
            cursor = chunk.next;
        }
        writer.finish(reader.applied()).unwrap();
        assert_eq!(target.applied().unwrap(), source.applied().unwrap());
        assert_eq!(target.flushed_index(), 49);
        assert_eq!(target.commands.0.state_hash().unwrap(), source.commands.0.state_hash().unwrap());
    }
}
