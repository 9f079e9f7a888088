//! The per-process Raft host: the log and its writer, peer connections and hosted regions.

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError, RwLock, atomic::AtomicU64},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use openraft::{
    Config, RaftLogReader as _, SnapshotPolicy,
    async_runtime::watch::WatchReceiver as _,
    entry::RaftEntry as _,
    storage::{LogState, RaftLogStorage as _},
};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    config::NodeConfig,
    damage::{self, RaftDir, damaged, decode_error_as_damage},
    error::OpenError,
    fatal::{FatalError, FatalHook},
    group::{
        Group, Replica, candidacy::Candidacy, damaged_state::StateCondition, empty_replica::EmptyReplica,
        forward::Forwarder, leadership_from_metrics, lost_tail, propose, read, redundancy,
    },
    log::{
        self, Engine,
        region::RegionLog,
        store::LogStore,
        writer::{self, WriterHandle},
    },
    machine::{self, StateMachineAdapter, spool, stand_in::StandIn},
    proto::v1::raft_transport_server::RaftTransportServer,
    recovery, simulation,
    space::Space,
    state_machine::StateMachine,
    transport::{
        MESSAGE_BYTES_MAX, catch_ups::CatchUps, channels::Channels, client::Network, incoming::Incoming,
        service::Service,
    },
    types::{LogId, Raft, position},
};

/// Interval between garbage collections of obsolete log files.
const LOG_GC_INTERVAL: Duration = Duration::from_secs(10);

/// The gRPC service that a node's peers call; add it to the node's server.
pub type TransportServer = RaftTransportServer<Service>;

/// The replicas on this node, by region.
#[derive(Debug, Default)]
pub(crate) struct Regions(RwLock<BTreeMap<u64, Arc<Replica>>>);

impl Regions {
    pub(crate) fn get(&self, region_id: u64) -> Option<Arc<Replica>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(&region_id).cloned()
    }

    pub(crate) fn remove(&self, region_id: u64) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).remove(&region_id);
    }

    /// Whether a replica of any other region already participates in its Raft group.
    pub(crate) fn has_active_besides(&self, region_id: u64) -> bool {
        self.all().iter().any(|replica| replica.region_id != region_id && !replica.empty_replica.is_new())
    }

    fn insert(&self, replica: Arc<Replica>) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).insert(replica.region_id, replica);
    }

    fn all(&self) -> Vec<Arc<Replica>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }
}

/// The Raft host of one process. Clones refer to the same node.
#[derive(Clone, Debug)]
pub struct Node(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: NodeConfig,
    raft_config: Arc<Config>,
    writer: WriterHandle,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// `None` once shut down, so that the log's files are released.
    engine: Mutex<Option<Arc<Engine>>>,
    regions: Arc<Regions>,
    channels: Arc<Channels>,
    /// Serializes the opening of regions, so that a region cannot be opened twice.
    opening: tokio::sync::Mutex<()>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

fn raft_config(config: &NodeConfig) -> Result<Arc<Config>, OpenError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let raft = Config {
        cluster_name: config.cluster_id.clone(),
        heartbeat_interval: millis(config.timing.heartbeat),
        election_timeout_min: millis(config.timing.election_min),
        election_timeout_max: millis(config.timing.election_max),
        install_snapshot_timeout: millis(config.timing.snapshot_install_timeout),
        // This crate triggers checkpoints itself, by bytes and time instead of entry count.
        snapshot_policy: SnapshotPolicy::Never,
        // It also triggers purges, which consider bytes too. openraft's automatic purge would override a
        // pending one that is waiting for a follower.
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: 1024,
        enable_pre_vote: Some(true),
        // A restored leader could serve reads from a state machine that was rolled back by a power loss.
        enable_leader_restore: Some(false),
        // openraft sees only the reversions of replicas that are being rebuilt; see `transport::reversion`.
        allow_log_reversion: Some(true),
        // A leader that can send to its followers but gets no responses stops sending, so that they can elect
        // a new leader.
        quorum_loss_probe_interval: Some(2 * millis(config.timing.election_max)),
        ..Config::default()
    };
    raft.validate().map(Arc::new).map_err(|error| OpenError::Config(error.to_string()))
}

fn log_dir(config: &NodeConfig) -> PathBuf {
    RaftDir::new(&config.dir).log()
}

fn spool_dir(config: &NodeConfig) -> PathBuf {
    RaftDir::new(&config.dir).incoming()
}

fn open_files(config: &NodeConfig) -> Result<Arc<Engine>, OpenError> {
    let open = || match &config.simulated {
        Some(disk) => log::open_simulated(Arc::clone(disk), &log_dir(config), &config.log),
        None => log::open(&log_dir(config), &config.log),
    };
    let engine = spool::clean(&spool_dir(config)).and_then(|()| open());
    engine.map_err(|source| OpenError::Log { dir: config.dir.display().to_string(), source })
}

fn start_writer(
    engine: &Arc<Engine>,
    config: &NodeConfig,
    tasks: &TaskTracker,
) -> io::Result<(WriterHandle, Option<JoinHandle<()>>)> {
    let engine = Arc::clone(engine);
    let fatal = config.fatal.clone();
    let metrics = config.metrics.clone();
    let Some(disk) = &config.simulated else {
        return writer::spawn(engine, fatal, metrics).map(|(writer, thread)| (writer, Some(thread)));
    };
    let (writer, task) = writer::simulated(engine, fatal, metrics, Arc::clone(disk));
    tasks.spawn(task);
    Ok((writer, None))
}

impl Node {
    /// Opens the log and starts its writer. Open each region afterwards with [`Self::region`].
    ///
    /// # Errors
    /// [`OpenError`] if the log cannot be opened or the configuration is invalid.
    pub async fn open(config: NodeConfig) -> Result<Self, OpenError> {
        let raft_config = raft_config(&config)?;
        let task_config = config.clone();
        let engine = simulation::blocking(move || open_files(&task_config)).await;
        let open_error = |source| OpenError::Log { dir: config.dir.display().to_string(), source };
        let engine = engine.map_err(|panic| open_error(io::Error::other(panic)))??;
        let tasks = TaskTracker::new();
        let (writer, thread) = start_writer(&engine, &config, &tasks).map_err(open_error)?;
        let node = Self(Arc::new(Inner {
            raft_config,
            writer,
            thread: Mutex::new(thread),
            engine: Mutex::new(Some(Arc::clone(&engine))),
            regions: Arc::default(),
            channels: Arc::new(Channels::new(config.connector.clone(), &config.timing)),
            opening: tokio::sync::Mutex::new(()),
            tasks,
            stop: CancellationToken::new(),
            config,
        }));
        let regions = Arc::clone(&node.0.regions);
        let stop = node.0.stop.clone();
        let fatal = node.0.config.fatal.clone();
        node.0.tasks.spawn(run_log_gc(engine, regions, stop, fatal));
        Ok(node)
    }

    /// This node's id.
    pub fn id(&self) -> u64 {
        self.0.config.id
    }

    /// The node's disk space state, to which the embedding server reports low space.
    pub fn space(&self) -> &Space {
        self.0.writer.space()
    }

    /// Verifies the checksums of one log file and describes any damage. Consecutive values of `turn` cycle
    /// through all files. Blocks.
    pub fn find_log_damage(&self, turn: usize) -> io::Result<Option<String>> {
        let engine = self.0.engine.lock().unwrap_or_else(PoisonError::into_inner).clone();
        damage::describe(engine.map_or(Ok(()), |engine| engine.verify_file(turn)))
    }

    /// Verifies the checksums of all log files and describes any damage. Blocks.
    pub fn find_any_log_damage(&self) -> io::Result<Option<String>> {
        let engine = self.0.engine.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let engine = engine.ok_or_else(|| io::Error::other("the node has been shut down"))?;
        damage::describe(engine.verify_all_files())
    }

    /// Returns the gRPC service for peers. It serves each region as soon as the region is opened.
    ///
    /// The server must set `TCP_NODELAY` on accepted connections, or some responses are delayed by 40 ms. It
    /// must not set a deadline on `Append`, which is a long-lived stream, or on `InstallSnapshot`, whose last
    /// response is sent only after the installation.
    pub fn service(&self) -> TransportServer {
        let service = Service {
            cluster_id: self.0.config.cluster_id.clone(),
            node_id: self.0.config.id,
            regions: Arc::clone(&self.0.regions),
        };
        RaftTransportServer::new(service)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Starts this node's replica of a region over its state machine. Returns after everything that was known
    /// to be committed when the node last stopped has been applied again.
    ///
    /// # Errors
    /// [`OpenError`] if the log or the state machine cannot be read, or the region is open already.
    pub async fn region<S: StateMachine>(&self, id: u64, state_machine: Arc<S>) -> Result<Group, OpenError> {
        self.add_region_boxed(id, Some(state_machine)).await
    }

    /// Starts the replica of a region whose state machine is damaged. It votes and stores the log, but serves
    /// no reads or proposals. It stands for election only after [`Group::set_electable`].
    ///
    /// # Errors
    /// [`OpenError`] if the log cannot be read, or the region is open already.
    pub async fn region_without_state(&self, id: u64) -> Result<Group, OpenError> {
        self.add_region_boxed(id, None).await
    }

    /// Without the box, each crate that awaits [`Self::region`] would compile all of openraft's core again.
    fn add_region_boxed(
        &self,
        id: u64,
        state_machine: Option<Arc<dyn StateMachine>>,
    ) -> BoxFuture<'_, Result<Group, OpenError>> {
        Box::pin(self.add_region(id, state_machine))
    }

    async fn add_region(
        &self,
        id: u64,
        state_machine: Option<Arc<dyn StateMachine>>,
    ) -> Result<Group, OpenError> {
        let _opening = self.0.opening.lock().await;
        if self.0.regions.get(id).is_some() {
            return Err(OpenError::AlreadyOpen { region_id: id });
        }
        let open_error = |reason: String| OpenError::Region { region_id: id, reason };
        let storage =
            self.open_region(id, state_machine).await.map_err(|error| open_error(error.to_string()))?;
        let group = self.start(id, storage).await.map_err(open_error)?;
        self.0.regions.insert(Arc::clone(&group.0));
        group.0.raft.run();
        Ok(group)
    }

    async fn open_region(
        &self,
        id: u64,
        state_machine: Option<Arc<dyn StateMachine>>,
    ) -> io::Result<RegionStorage> {
        let engine = self.0.engine.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let engine = engine.ok_or_else(|| io::Error::other("the node has been shut down"))?;
        let config = self.0.config.clone();
        let open = move || {
            let log =
                RegionLog::open(engine, id, config.log.cache_bytes_max).map_err(decode_error_as_damage)?;
            let checkpoint_bytes = config.checkpoint.log_bytes;
            let dir = RaftDir::new(&config.dir);
            let is_stand_in = state_machine.is_none();
            let state_machine = match state_machine {
                Some(state_machine) => {
                    machine::finish_installation(&spool_dir(&config), id, &*state_machine)
                        .map_err(damage::in_snapshot)?;
                    state_machine
                }
                None => Arc::new(StandIn::new(&dir, id, log.bounds().0)),
            };
            let lost_entries = dir.has_unverified_tail() || dir.has_lost_log();
            let machine =
                StateMachineAdapter::open(id, state_machine, checkpoint_bytes, config.fatal, config.metrics)?;
            if log.vote().is_none() {
                redundancy::restore_marker(&dir, &machine.0.state().membership, config.id)?;
            }
            check_continuity(&log, &machine, lost_entries)?;
            Ok(RegionStorage { log: Arc::new(log), machine, is_stand_in })
        };
        simulation::blocking(open).await.map_err(io::Error::other)?
    }

    async fn start(&self, id: u64, storage: RegionStorage) -> Result<Group, String> {
        let Inner { config, raft_config, writer, channels, regions, stop, .. } = &*self.0;
        let network = Network {
            cluster_id: config.cluster_id.clone(),
            region_id: id,
            node_id: config.id,
            channels: Arc::clone(channels),
            peers: Arc::default(),
            catch_ups: CatchUps::default(),
            log: Arc::clone(&storage.log),
            timing: config.timing.clone(),
            metrics: config.metrics.clone(),
        };
        let mut log = LogStore::new(Arc::clone(&storage.log), writer.clone());
        let machine = Arc::clone(&storage.machine.0);
        let applied = machine.last_applied();
        discard_detached_log(&mut log, &storage.log, applied).await.map_err(|error| error.to_string())?;
        recovery::force_if_requested(config, &mut log, &storage.log)
            .await
            .map_err(|error| error.to_string())?;
        let dir = RaftDir::new(&config.dir);
        let has_lost_log = dir.has_lost_log() && storage.log.vote().is_none();
        let is_empty = applied.is_none() && is_blank(&mut log).await.map_err(|error| error.to_string())?;
        let blank = has_lost_log || is_empty;
        if dir.has_unverified_tail() {
            let result = match blank {
                true => dir.delete_saved_tail(),
                false => {
                    lost_tail::prepare(config.id, &dir, &mut log, &storage.log, storage.machine.clone()).await
                }
            };
            result.map_err(|error| error.to_string())?;
        }
        log.protect_applied(machine.watch_applied());
        let raft =
            Raft::build(config.id, Arc::clone(raft_config), network.clone(), log.clone(), storage.machine);
        let raft = raft.await.map_err(|fatal| fatal.to_string())?;
        machine.allow_deferral(Arc::clone(&storage.log), config.id);
        let (reads, read_receiver) = read::queue();
        let (proposals, proposal_receiver) = propose::queue();
        let (changes, leadership) = watch::channel(leadership_from_metrics(&raft.metrics().borrow_watched()));
        let replica = Arc::new(Replica {
            region_id: id,
            node_id: config.id,
            raft,
            machine,
            network,
            incoming: Incoming::new(spool_dir(config), id),
            empty_replica: EmptyReplica::new(blank),
            candidacy: Candidacy::new(storage.is_stand_in),
            state_condition: StateCondition::new(storage.is_stand_in),
            log_reverted: tokio::sync::Notify::new(),
            dir,
            log,
            region_log: storage.log,
            entries_kept: config.checkpoint.entries_kept,
            checkpoint_lock: tokio::sync::Mutex::default(),
            reads,
            proposals,
            forwards: Forwarder::default(),
            leadership,
            metrics: config.metrics.clone(),
            fatal: config.fatal.clone(),
            tasks: TaskTracker::new(),
            stop: stop.child_token(),
            regions: Arc::clone(regions),
            started: Instant::now(),
            leader_contact_ms: AtomicU64::new(0),
            promotion: tokio::sync::Mutex::default(),
        });
        replica.update_candidacy();
        replica.spawn_tasks(read_receiver, proposal_receiver, changes, config.checkpoint.interval);
        Ok(Group(replica))
    }

    /// Stops all regions, finishes the log's last write and releases its files.
    pub async fn shutdown(&self) {
        self.0.stop.cancel();
        // A Raft core that is blocked on a full disk could not shut down.
        self.0.writer.space().cancel_waits();
        for replica in self.0.regions.all() {
            replica.shutdown().await;
        }
        self.0.writer.stop().await;
        self.0.tasks.close();
        self.0.tasks.wait().await;
        let thread = self.0.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        drop(self.0.engine.lock().unwrap_or_else(PoisonError::into_inner).take());
        let Some(thread) = thread else { return };
        let join_result = tokio::task::spawn_blocking(|| thread.join()).await;
        if !matches!(join_result, Ok(Ok(()))) {
            tracing::error!("the log writer panicked");
        }
    }
}

/// Fails if either the state machine or the log has been lost.
///
/// A state machine that lacks purged entries can never catch up by itself. It was lost or restored from an
/// old copy, and would serve stale data as current.
///
/// If the log was lost, so were this node's vote and its latest acknowledged entries, on which its peers
/// rely. A node that has applied a leader's entry must have a stored vote.
fn check_continuity(log: &RegionLog, machine: &StateMachineAdapter, lost_entries: bool) -> io::Result<()> {
    let purged = log.first_index();
    let last = machine.0.last_applied();
    let applied = position(last.as_ref());
    let missing_part = if applied < purged {
        format!("{} {purged} is gone", damage::STATE_BEHIND_LOG)
    } else if !lost_entries && log.vote().is_none() && last.is_some_and(|last| last.leader_id.term > 0) {
        "the log is gone".to_owned()
    } else {
        return Ok(());
    };
    Err(damaged(format_args!("the state machine has applied {applied} entries, but {missing_part}")))
}

/// Whether the log has never been written to.
async fn is_blank(log: &mut LogStore) -> io::Result<bool> {
    let LogState { last_log_id, .. } = log.get_log_state().await?;
    Ok(last_log_id.is_none() && log.read_vote().await?.is_none())
}

/// Discards a log that does not connect to the applied state. This happens if the process exited after
/// installing a snapshot but before purging the log.
async fn discard_detached_log(
    log: &mut LogStore,
    region: &Arc<RegionLog>,
    applied: Option<LogId>,
) -> io::Result<()> {
    let Some(applied) = applied.filter(|applied| region.purged_position() <= applied.index) else {
        return Ok(());
    };
    let entries = region.entries(applied.index..applied.index + 1, usize::MAX).await?;
    if entries.first().is_some_and(|entry| entry.log_id() == applied) {
        return Ok(());
    }
    log.truncate_after(None).await?;
    log.purge(applied).await
}

struct RegionStorage {
    log: Arc<RegionLog>,
    machine: StateMachineAdapter,
    is_stand_in: bool,
}

/// Removes obsolete log files periodically and after each purge, so that a busy log reuses its files instead of
/// creating more. Also requests checkpoints from the regions that pin the oldest ones.
async fn run_log_gc(engine: Arc<Engine>, regions: Arc<Regions>, stop: CancellationToken, fatal: FatalHook) {
    let mut next_period = tokio::time::Instant::now() + LOG_GC_INTERVAL;
    loop {
        let is_periodic = tokio::select! {
            () = tokio::time::sleep_until(next_period) => true,
            () = engine.has_garbage.notified() => false,
            () = stop.cancelled() => return,
        };
        if is_periodic {
            next_period = tokio::time::Instant::now() + LOG_GC_INTERVAL;
        }
        let engine = Arc::clone(&engine);
        let result = simulation::blocking(move || engine.collect_garbage()).await;
        match result {
            // A checkpoint causes a purge, which must not cause the next checkpoint.
            Ok(Ok(_)) if !is_periodic => {}
            Ok(Ok(region_ids)) => {
                for replica in region_ids.into_iter().filter_map(|id| regions.get(id)) {
                    replica.machine.checkpoint_due.notify_one();
                }
            }
            Ok(Err(error)) => tracing::error!(%error, "old log files could not be removed"),
            // raft-engine panics when a sync fails, here as well.
            Err(error) if error.is_panic() => fatal.trip(&FatalError::Log(io::Error::other(error))),
            Err(_cancelled) => return,
        }
    }
}
