//! Opens a node's data directory: its ownership claim, database, log and hosted region.
//!
//! The order is strict. Ownership of the directory is verified before anything in it is read, and the engine
//! and the log are open before a peer can reach them.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use flaredb_engine::{Durability, Engine, Options, Region, RegionId};
use flaredb_raft::{CheckpointConfig, Connector, FatalHook, Group, LogConfig, NodeConfig, Timing};

use crate::{
    admission::{WriteAdmission, WriteLimits},
    audit::Auditor,
    files::{self, FileBudget, TooFewFiles},
    hub::Hub,
    identity::{Claim, ClaimError, Identity},
    metrics::Metrics,
    proposals::Proposals,
    quarantine::Quarantine,
    repair::{
        Part, Repair,
        files::ReplicaFiles,
        start::{self, Verification},
    },
    replica::{Commands, Replica},
    scrub,
    space::{Disk, FreeSpace},
};

/// The log may use at most an eighth of the disk. Segments are recycled rather than deleted, so space that
/// the log has taken never becomes available for data again.
const LOG_DISK_DIVISOR: u64 = 8;
/// The delays between attempts to open a locked database. There are few attempts because RocksDB starts a new
/// info log for each.
const OPEN_RETRY_DELAYS_MS: [u64; 5] = [100, 200, 400, 800, 1_500];

/// The settings needed to open a node.
#[derive(Debug)]
pub struct Settings {
    /// The node's identity.
    pub identity: Identity,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The memory budget for the database and the log cache together.
    pub memory_bytes: u64,
    /// The part of `memory_bytes` that caches recent log entries.
    pub log_cache_bytes: u64,
    /// The disk space to keep free.
    pub space_low_bytes: u64,
    /// The maximum time between flushes of the state.
    pub checkpoint_interval: Duration,
    /// The number of log entries retained after a checkpoint.
    pub log_entries_kept: u64,
    /// The size of the log retained after a checkpoint.
    pub log_bytes_kept: u64,
    /// Raft timing.
    pub timing: Timing,
    /// Connects to peers.
    pub connector: Connector,
}

/// A node whose data directory is open.
#[derive(Debug)]
pub struct Host {
    /// The node's identity.
    pub identity: Identity,
    /// Proof that the data directory belongs to this node.
    pub claim: Arc<Claim>,
    /// The database.
    pub engine: Engine,
    /// Runs the Raft groups of the node's regions.
    pub raft: flaredb_raft::Node,
    /// The disk that holds the data directory.
    pub disk: Arc<Disk>,
    /// Tracks the free space on that disk.
    pub room: Arc<FreeSpace>,
    /// The quarantine state of the node's replicas.
    pub quarantine: Arc<Quarantine>,
    /// The node's metrics.
    pub metrics: Metrics,
    /// The Raft host's metrics.
    pub raft_metrics: flaredb_raft::Metrics,
}

/// A region hosted on this node: its state replica, Raft group, admission control and auditor.
#[derive(Debug)]
pub struct Hosted {
    /// The region ID, which is the same on every node.
    pub id: u64,
    /// This node's replica.
    pub state: Region,
    /// The region's Raft group.
    pub group: Group,
    /// Notifies watchers of changes.
    pub hub: Arc<Hub>,
    /// Admits and proposes the region's commands.
    pub proposals: Arc<Proposals>,
    /// Compares the replica with the others.
    pub auditor: Arc<Auditor>,
    /// The node's metrics.
    pub metrics: Metrics,
}

/// Why a node could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The process's open file limit is too low.
    #[error(transparent)]
    Files(#[from] TooFewFiles),
    /// The data directory could not be claimed for this node.
    #[error("the data directory cannot be used")]
    Claim(#[from] ClaimError),
    /// The quarantine marker could not be read.
    #[error("quarantine.json in the data directory could not be read")]
    Quarantine(#[source] std::io::Error),
    /// The state could not be opened.
    #[error("the database in the data directory could not be opened")]
    Engine(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The log could not be opened.
    #[error("the Raft log in the data directory could not be opened")]
    Raft(#[from] flaredb_raft::OpenError),
}

impl OpenError {
    fn engine(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Engine(Box::new(error))
    }

    /// If damage caused this error, records the damage and returns an error that explains the repair.
    fn diagnose(self, repair: &Repair) -> Self {
        repair.diagnose(&self).map_or(self, Self::engine)
    }
}

impl Host {
    /// Opens the node's data directory. Fails without touching the data if it belongs to another node or
    /// cluster.
    pub async fn open(settings: Settings) -> Result<Self, OpenError> {
        let files = files::split_budget(photon_runtime::open_files::limit())?;
        let claim = Arc::new(settings.identity.claim(&settings.data_dir)?);
        let verification =
            start::prepare(&ReplicaFiles::new(&settings.data_dir)).map_err(OpenError::engine)?;
        let quarantine = Arc::new(Quarantine::open(&settings.data_dir).map_err(OpenError::Quarantine)?);
        let diagnose = |error: OpenError| error.diagnose(quarantine.repair());
        let memory_bytes = settings.memory_bytes.saturating_sub(settings.log_cache_bytes);
        let disk = Arc::new(Disk::new(settings.data_dir.clone(), settings.space_low_bytes));
        let options = Options {
            durability: Durability::Flushed,
            memory_bytes,
            files_max: files.database,
            small_disk: disk.is_small(),
        };
        let engine = open_state(&quarantine, options, verification).await?;
        claim.repair_label();
        let identity = settings.identity.clone();
        let disk_bytes = disk.usage().map_or(u64::MAX, |usage| usage.total_bytes);
        let log = log_config(settings.log_cache_bytes, settings.log_bytes_kept, files, disk_bytes);
        let raft_config = raft_config(settings, log);
        let raft_metrics = raft_config.metrics.clone();
        let raft = flaredb_raft::Node::open(raft_config).await.map_err(OpenError::Raft).map_err(diagnose)?;
        Ok(Self {
            identity,
            claim,
            engine,
            raft,
            room: Arc::new(FreeSpace::on(Arc::clone(&disk))),
            disk,
            quarantine,
            metrics: Metrics::default(),
            raft_metrics,
        })
    }

    /// Starts this node's replica of a region. `commands` builds the state machine, and `limits` bounds
    /// in-flight writes.
    pub async fn region<C: Commands, E>(
        &self,
        id: u64,
        limits: WriteLimits,
        commands: impl FnOnce(&Engine, RegionId) -> Result<C, E>,
    ) -> Result<Hosted, OpenError>
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        let commands = match commands(&self.engine, RegionId(id)) {
            Ok(commands) => commands,
            Err(error) => return Err(self.handle_start_failure(OpenError::engine(error)).await),
        };
        let lacks_state = self.quarantine.repair().lacks_state();
        if !lacks_state {
            self.claim.verify_service(commands.owns_state())?;
        }
        let state = commands.state().clone();
        let hub = Arc::new(Hub::new());
        let listener_hub = Arc::clone(&hub);
        state.set_listener(Box::new(move |changed| listener_hub.wake(changed)));
        let auditor = Arc::new(Auditor::new(Arc::clone(&self.quarantine), self.metrics.clone()));
        let replica = Replica {
            commands,
            room: Arc::clone(&self.room),
            auditor: Arc::clone(&auditor),
            claim: Arc::clone(&self.claim),
        };
        let group = if lacks_state {
            self.raft.region_without_state(id).await
        } else {
            self.raft.region(id, Arc::new(replica)).await
        };
        let group = match group {
            Ok(group) => group,
            Err(error) => return Err(self.handle_start_failure(error.into()).await),
        };
        self.quarantine.repair().files().unpin_tables();
        if self.claim.is_new_cluster() {
            group.declare_new();
        }
        let proposals = Proposals {
            group: group.clone(),
            writes: WriteAdmission::new(limits),
            free_space: Arc::clone(&self.room),
            quarantine: Arc::clone(&self.quarantine),
            metrics: self.metrics.clone(),
        };
        let proposals = Arc::new(proposals);
        let metrics = self.metrics.clone();
        Ok(Hosted { id, state, group, hub, proposals, auditor, metrics })
    }

    /// Diagnoses a region's failure to start. A damaged node closes its log, so that the files can be moved.
    async fn handle_start_failure(&self, error: OpenError) -> OpenError {
        let Some(damage) = self.quarantine.repair().diagnose(&error) else { return error };
        self.raft.shutdown().await;
        OpenError::engine(damage)
    }
}

/// Opens and verifies the database. A node whose peers can replace a damaged one gets an empty one instead.
async fn open_state(
    quarantine: &Arc<Quarantine>,
    options: Options,
    mut verification: Verification,
) -> Result<Engine, OpenError> {
    let repair = quarantine.repair();
    if verification == Verification::Full && repair.raft_dir().has_peers() {
        repair.recheck_at_start().await.map_err(OpenError::engine)?;
        if repair.lacks_state() {
            return Engine::in_memory(options).map_err(OpenError::engine);
        }
        verification = Verification::Brief;
    }
    let files = repair.files();
    files.pin_tables();
    let engine = open_engine(&files.state(), options).await;
    let engine = engine.map_err(|error| OpenError::engine(error).diagnose(repair));
    let engine = engine.inspect_err(|_| files.unpin_tables())?;
    if verification != Verification::Waived {
        verify_and_watch(&engine, quarantine, verification).await.map_err(|error| error.diagnose(repair))?;
    }
    if verification == Verification::Full {
        files.dismiss_report().map_err(OpenError::engine)?;
    }
    Ok(engine)
}

/// Verifies the database, and quarantines the replica whenever an operation meets a damaged file.
async fn verify_and_watch(
    engine: &Engine,
    quarantine: &Arc<Quarantine>,
    verification: Verification,
) -> Result<(), OpenError> {
    let quarantine = Arc::clone(quarantine);
    engine.on_damage(move |description| quarantine.repair().report(Part::State, description));
    let engine = engine.clone();
    let result = tokio::task::spawn_blocking(move || scrub::verify_at_start(&engine, verification)).await;
    result.map_err(OpenError::engine)?.map_err(OpenError::engine)
}

/// Opens the database, retrying while it is locked. A process that has just exited or been killed holds the
/// lock until its last disk operation returns.
async fn open_engine(dir: &Path, options: Options) -> Result<Engine, flaredb_engine::OpenError> {
    for delay in OPEN_RETRY_DELAYS_MS.map(Duration::from_millis) {
        match Engine::open(dir, options) {
            Err(flaredb_engine::OpenError::InUse { .. }) => tokio::time::sleep(delay).await,
            result => return result,
        }
    }
    Engine::open(dir, options)
}

fn raft_config(settings: Settings, log: LogConfig) -> NodeConfig {
    let Identity { node_id, cluster, .. } = settings.identity;
    NodeConfig {
        connector: settings.connector,
        timing: settings.timing,
        checkpoint: CheckpointConfig {
            interval: settings.checkpoint_interval,
            entries_kept: settings.log_entries_kept,
            ..CheckpointConfig::default()
        },
        log,
        fatal: FatalHook::new(|_logged| exit_immediately()),
        ..NodeConfig::new(cluster, node_id, settings.data_dir.join("raft"))
    }
}

/// Sizes the log for a disk of `disk_bytes`.
fn log_config(cache_bytes: u64, kept_bytes: u64, files: FileBudget, disk_bytes: u64) -> LogConfig {
    let log = LogConfig::default();
    // Must exceed the size left after a purge, or the log would request purges continuously.
    let retained_bytes = log.retained_bytes.max(kept_bytes.saturating_mul(4) / 3);
    let share_bytes = (disk_bytes / LOG_DISK_DIVISOR).max(3 * log.segment_bytes);
    let (retained_bytes, kept_bytes) = match retained_bytes <= share_bytes {
        true => (retained_bytes, kept_bytes),
        false => (share_bytes, kept_bytes.min((share_bytes - 2 * log.segment_bytes) / 4 * 3)),
    };
    let cache_bytes_max = usize::try_from(cache_bytes).unwrap_or(usize::MAX);
    LogConfig { cache_bytes_max, kept_bytes, retained_bytes, files_max: files.log, ..log }
}

/// After a failed write or sync the disk contents are unknown, so the process exits without draining.
fn exit_immediately() {
    photon_runtime::end_process(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn open_waits_for_lock_release_and_fails_while_held() {
        let dir = tempfile::tempdir().unwrap();
        let open = || open_engine(dir.path(), Options::default());
        let lock_holder = open().await.unwrap();
        assert!(matches!(open().await, Err(flaredb_engine::OpenError::InUse { .. })));
        let release_lock = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            drop(lock_holder);
        };
        tokio::join!(open(), release_lock).0.unwrap();
    }

    #[test]
    fn log_on_small_disk_leaves_space_for_data() {
        let files = FileBudget { database: 1_024, log: 1_024 };
        let config_for = |disk_mib: u64| log_config(0, 192 << 20, files, disk_mib << 20);
        let default = LogConfig::default();
        for disk_mib in [100, 200, 300, 1_000, 2_000] {
            let log = config_for(disk_mib);
            assert!(log.retained_bytes <= (disk_mib << 20).max(384 << 20) / 8, "{disk_mib} MiB: {log:?}");
            // A purge leaves `kept_bytes`, and the first and last segments may be nearly empty.
            let bytes_after_purge = (log.kept_bytes.div_ceil(log.segment_bytes) + 1) * log.segment_bytes;
            assert!(
                bytes_after_purge <= log.retained_bytes,
                "{disk_mib} MiB: the log would request purges continuously"
            );
        }
        for disk_mib in [2_048, 1 << 20] {
            let log = config_for(disk_mib);
            assert_eq!((log.retained_bytes, log.kept_bytes), (default.retained_bytes, default.kept_bytes));
        }
    }
}
