//! A node's folder, opened: its claim, its database, its log, and the region that it hosts.
//!
//! Opening is strictly ordered: the data folder must be this node's before anything in it is read, and the engine
//! and the log must be open before a peer can reach them.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use flaredb_engine::{Durability, Engine, Options, Region, RegionId};
use flaredb_raft::{CheckpointConfig, Connector, FatalHook, Group, LogConfig, NodeConfig, Timing};

use crate::{
    admission::{WriteLimits, Writes},
    audit::Auditor,
    files::{self, Files, TooFewFiles},
    hub::Hub,
    identity::{Claim, ClaimError, Identity},
    metrics::Metrics,
    proposals::Proposals,
    quarantine::Quarantine,
    repair::{Repair, Verification},
    replica::{Commands, Replica},
    scrub,
    space::{Disk, FreeSpace},
};

/// The log's files take an eighth of a disk, if that is less than they would take otherwise: they are used again and not given
/// back, so what they have taken is not there for the data any more, however much of it is deleted.
const LOG_SHARE: u64 = 8;
/// The pauses between attempts to open a database that is in use. They are few, because RocksDB begins a new file of messages
/// with each attempt.
const IN_USE_PAUSES_MS: [u64; 5] = [100, 200, 400, 800, 1_500];

/// What a node must be told before its folder is opened.
#[derive(Debug)]
pub struct Settings {
    /// Who it is.
    pub identity: Identity,
    /// Where its data lives.
    pub data_dir: PathBuf,
    /// Memory of the database and of the log's newest entries.
    pub memory_bytes: u64,
    /// The part of it for the log's newest entries.
    pub log_cache_bytes: u64,
    /// Bytes of the disk that stay free.
    pub space_low_bytes: u64,
    /// How often, at the latest, the state is flushed.
    pub checkpoint_interval: Duration,
    /// Log entries that stay after that.
    pub log_entries_kept: u64,
    /// Their bytes.
    pub log_bytes_kept: u64,
    /// Timing of the consensus.
    pub timing: Timing,
    /// How peers are reached.
    pub connector: Connector,
}

/// A node with its folder open.
#[derive(Debug)]
pub struct Host {
    /// Who it is.
    pub identity: Identity,
    /// That its folder is its own.
    pub claim: Arc<Claim>,
    /// Its database.
    pub engine: Engine,
    /// The host of its regions' consensus.
    pub raft: flaredb_raft::Node,
    /// Where its data is.
    pub disk: Arc<Disk>,
    /// The room that is left there.
    pub room: Arc<FreeSpace>,
    /// Whether its replicas are to be trusted.
    pub quarantine: Arc<Quarantine>,
    /// What it counts.
    pub metrics: Metrics,
    /// What the Raft host counts.
    pub raft_metrics: flaredb_raft::Metrics,
}

/// One region on a node: its replica of the state, its Raft group, and what guards the two.
#[derive(Debug)]
pub struct Hosted {
    /// Its id, the same on every node.
    pub id: u64,
    /// This node's replica.
    pub state: Region,
    /// Its consensus.
    pub group: Group,
    /// Who waits for changes.
    pub hub: Arc<Hub>,
    /// Where its commands go in.
    pub proposals: Arc<Proposals>,
    /// Compares the replica with the others.
    pub auditor: Arc<Auditor>,
    /// What the node counts.
    pub metrics: Metrics,
}

/// Why a node could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The process may have too few files open.
    #[error(transparent)]
    Files(#[from] TooFewFiles),
    /// The data folder is not this node's.
    #[error("the data folder cannot be used")]
    Claim(#[from] ClaimError),
    /// Whether the replica is to be trusted cannot be read.
    #[error("quarantine.json in the data folder could not be read")]
    Quarantine(#[source] std::io::Error),
    /// The state could not be opened.
    #[error("the database in the data folder could not be opened")]
    Engine(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The log could not be opened.
    #[error("the Raft log in the data folder could not be opened")]
    Raft(#[from] flaredb_raft::OpenError),
}

impl OpenError {
    fn engine(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Engine(Box::new(error))
    }

    /// Replaces an error that damage caused by one that names the repair, and records the damage.
    fn diagnose(self, repair: &Repair) -> Self {
        let description = match &self {
            Self::Raft(error) => error.damage(),
            Self::Engine(error) => error.downcast_ref().and_then(flaredb_engine::OpenError::damage),
            _ => None,
        };
        let damage = description.map(|description| repair.record(&description)).or_else(|| repair.damage());
        damage.map_or(self, Self::engine)
    }
}

impl Host {
    /// Opens the node's folder.
    ///
    /// # Errors
    /// [`OpenError`]; nothing of another node's or cluster's data is touched.
    pub async fn open(settings: Settings) -> Result<Self, OpenError> {
        let files = files::share(photon_runtime::open_files::limit())?;
        let claim = Arc::new(settings.identity.claim(&settings.data_dir)?);
        let verification = Repair::new(&settings.data_dir).prepare().map_err(OpenError::engine)?;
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
        quarantine.repair().pin_tables();
        let engine = open_engine(&settings.data_dir.join("state"), options).await;
        let engine = engine.map_err(OpenError::engine).map_err(diagnose);
        let engine = engine.inspect_err(|_| quarantine.repair().unpin_tables())?;
        claim.repair_label();
        if verification != Verification::Waived {
            verify_and_watch(&engine, &quarantine, verification).await.map_err(diagnose)?;
        }
        let identity = settings.identity.clone();
        let disk_bytes = disk.look().map_or(u64::MAX, |found| found.total_bytes);
        let log = log_config(settings.log_cache_bytes, settings.log_bytes_kept, files, disk_bytes);
        let raft_config = raft_config(settings, log);
        let raft_metrics = raft_config.metrics.clone();
        if verification == Verification::Full {
            quarantine.repair().clear_report().map_err(OpenError::engine)?;
        }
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

    /// Starts the node's part in a region. `commands` says what is made of commands, `limits` how many may be under way.
    ///
    /// # Errors
    /// [`OpenError`].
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
            Err(error) => return Err(self.fail(OpenError::engine(error)).await),
        };
        self.claim.recognise(commands.owns_state())?;
        let state = commands.state().clone();
        let hub = Arc::new(Hub::new());
        let woken = Arc::clone(&hub);
        state.set_listener(Box::new(move |changed| woken.wake(changed)));
        let auditor = Arc::new(Auditor::new(Arc::clone(&self.quarantine), self.metrics.clone()));
        let replica = Replica {
            commands,
            room: Arc::clone(&self.room),
            auditor: Arc::clone(&auditor),
            claim: Arc::clone(&self.claim),
        };
        let group = match self.raft.region(id, Arc::new(replica)).await {
            Ok(group) => group,
            Err(error) => return Err(self.fail(error.into()).await),
        };
        self.quarantine.repair().unpin_tables();
        let proposals = Proposals {
            group: group.clone(),
            writes: Writes::new(limits),
            room: Arc::clone(&self.room),
            quarantine: Arc::clone(&self.quarantine),
            metrics: self.metrics.clone(),
        };
        let (proposals, metrics) = (Arc::new(proposals), self.metrics.clone());
        Ok(Hosted { id, state, group, hub, proposals, auditor, metrics })
    }

    /// Diagnoses a region's failure to start. A damaged node closes its log, so that the files can be moved.
    async fn fail(&self, error: OpenError) -> OpenError {
        let error = error.diagnose(self.quarantine.repair());
        if self.quarantine.repair().damage().is_some() {
            self.raft.shutdown().await;
        }
        error
    }
}

/// Verifies the database, and quarantines the replica whenever an operation meets a damaged file.
async fn verify_and_watch(
    engine: &Engine,
    quarantine: &Arc<Quarantine>,
    verification: Verification,
) -> Result<(), OpenError> {
    let quarantine = Arc::clone(quarantine);
    engine.on_damage(move |description| quarantine.report_damage(description));
    let engine = engine.clone();
    let verified = tokio::task::spawn_blocking(move || scrub::verify_at_start(&engine, verification)).await;
    verified.map_err(OpenError::engine)?.map_err(OpenError::engine)
}

/// A node that has just ended, or was killed, keeps its database until its last call to the disk returns.
async fn open_engine(folder: &Path, options: Options) -> Result<Engine, flaredb_engine::OpenError> {
    for pause in IN_USE_PAUSES_MS.map(Duration::from_millis) {
        match Engine::open(folder, options) {
            Err(flaredb_engine::OpenError::InUse { .. }) => tokio::time::sleep(pause).await,
            opened => return opened,
        }
    }
    Engine::open(folder, options)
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
        fatal: FatalHook::new(|_logged| stop_at_once()),
        ..NodeConfig::new(cluster, node_id, settings.data_dir.join("raft"))
    }
}

/// The sizes of the log on a disk of so many bytes.
fn log_config(cache_bytes: u64, kept_bytes: u64, files: Files, disk_bytes: u64) -> LogConfig {
    let log = LogConfig::default();
    // More than a purge leaves, lest the log asks for one all the time.
    let retained_bytes = log.retained_bytes.max(kept_bytes.saturating_mul(4) / 3);
    let share_bytes = (disk_bytes / LOG_SHARE).max(3 * log.segment_bytes);
    let (retained_bytes, kept_bytes) = match retained_bytes <= share_bytes {
        true => (retained_bytes, kept_bytes),
        false => (share_bytes, kept_bytes.min((share_bytes - 2 * log.segment_bytes) / 4 * 3)),
    };
    let cache_bytes_max = usize::try_from(cache_bytes).unwrap_or(usize::MAX);
    LogConfig { cache_bytes_max, kept_bytes, retained_bytes, files_max: files.log, ..log }
}

/// After a failed write or sync nobody knows what is on the disk: nothing may run on, not even a drain.
fn stop_at_once() {
    photon_runtime::end_process(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn database_is_opened_when_a_node_that_ends_lets_go_of_it_and_refused_while_one_runs() {
        let folder = tempfile::tempdir().unwrap();
        let open = || open_engine(folder.path(), Options::default());
        let before = open().await.unwrap();
        assert!(matches!(open().await, Err(flaredb_engine::OpenError::InUse { .. })));
        let ends = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            drop(before);
        };
        tokio::join!(open(), ends).0.unwrap();
    }

    #[test]
    fn log_of_a_small_disk_leaves_room_for_the_data() {
        let files = Files { database: 1_024, log: 1_024 };
        let on = |disk_mib: u64| log_config(0, 192 << 20, files, disk_mib << 20);
        let default = LogConfig::default();
        for disk_mib in [100, 200, 300, 1_000, 2_000] {
            let log = on(disk_mib);
            assert!(log.retained_bytes <= (disk_mib << 20).max(384 << 20) / 8, "{disk_mib} MiB: {log:?}");
            // A purge leaves what is kept, in files of which the first and the last may be nearly empty.
            let left = (log.kept_bytes.div_ceil(log.segment_bytes) + 1) * log.segment_bytes;
            assert!(left <= log.retained_bytes, "{disk_mib} MiB: the log would ask for purges all the time");
        }
        for disk_mib in [2_048, 1 << 20] {
            let log = on(disk_mib);
            assert_eq!((log.retained_bytes, log.kept_bytes), (default.retained_bytes, default.kept_bytes));
        }
    }
}
