//! A simulated host: a disk that persists across restarts, and a node process with its own clock and runtime.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use flaredb_engine::{Engine, Options, RegionId};
use flaredb_raft::{
    CheckpointConfig, Connector, FatalHook, LogConfig, Node, NodeConfig, OpenError, RaftDir, Timing,
    TransportServer,
};
use tokio::{runtime::Runtime, sync::mpsc, task::JoinHandle, time::Instant};
use tokio_util::task::TaskTracker;

use crate::{
    checker::Checker,
    disk::{Disk, INJECTED_FAILURE, Mount},
    durable::DurabilityTracker,
    expiry,
    frontend::Frontend,
    net::{Inbound, Net},
    replica::{InstallFailpoint, Replica},
    rng::SeededRng,
    wire::{self, Wire},
};

const REGION: u64 = 1;
/// The speed of the fastest clock, in thousandths.
pub(crate) const CLOCK_RATE_MAX: u64 = 1100;
/// Part of the Raft log's error message after raft-engine panics, which it does when a sync fails.
const PANICKED: &str = "panicked";

/// Returns a node's address on the simulated network.
pub(crate) fn endpoint(id: u64) -> String {
    format!("node-{id}")
}

fn node_id_from_endpoint(endpoint: &str) -> u64 {
    endpoint.strip_prefix("node-").and_then(|id| id.parse().ok()).unwrap_or_default()
}

/// State and settings shared by all hosts.
#[derive(Clone)]
pub(crate) struct ClusterEnv {
    pub(crate) net: Net,
    pub(crate) checker: Checker,
    pub(crate) durability: DurabilityTracker,
    /// The number of initial members, whose ids start at 1.
    pub(crate) initial_members: u64,
    /// The number of entries that a purge leaves in the log.
    pub(crate) entries_kept: u64,
    pub(crate) checkpoint_ms: u64,
}

/// The lifecycle stage of a node process.
#[derive(Debug)]
pub(crate) enum Stage {
    Starting,
    Serving(Frontend),
    Failed(String),
    /// The node found damage and did not start.
    Damaged(String),
    Stopped,
}

/// A simulated node process.
struct NodeProcess {
    runtime: Runtime,
    stage: Arc<Mutex<Stage>>,
    mount: Arc<Mount>,
    started_at: Instant,
    clock_us: u64,
    /// Set after a fatal error such as a failed sync. The process counts as exited, although its runtime has
    /// not been dropped yet.
    exited: Arc<AtomicBool>,
}

/// A simulated host that runs one node.
pub(crate) struct Host {
    pub(crate) id: u64,
    env: ClusterEnv,
    disk: Arc<Disk>,
    dir: PathBuf,
    /// The suffix of the current state directory. Each crash switches to a new one.
    state_generation: u64,
    /// Whether damage was injected since the last rebuild.
    may_be_damaged: bool,
    process: Option<NodeProcess>,
    /// The time that has passed while the node was paused.
    missed_ms: u64,
    pub(crate) paused: bool,
    /// The speed of the host's clock in thousandths; 1000 is exact.
    clock_rate: u64,
    /// Injects a crash into a snapshot installation.
    pub(crate) install_failpoint: InstallFailpoint,
    /// Set if the node runs an expiry timer.
    pub(crate) expiry_rng: Option<SeededRng>,
}

impl Host {
    pub(crate) fn new(id: u64, env: ClusterEnv, dir: &Path, mut rng: SeededRng) -> Result<Self> {
        let dir = dir.join(id.to_string());
        fs::create_dir_all(&dir)?;
        let clock_rate = rng.between(900, CLOCK_RATE_MAX);
        let disk = Disk::new(rng);
        env.durability.add(id, Arc::clone(&disk));
        let install_failpoint = InstallFailpoint::default();
        Ok(Self {
            clock_rate,
            id,
            env,
            disk,
            dir,
            state_generation: 0,
            may_be_damaged: false,
            process: None,
            missed_ms: 0,
            paused: false,
            expiry_rng: None,
            install_failpoint,
        })
    }

    fn state_dir(&self) -> PathBuf {
        self.dir.join(format!("state-{}", self.state_generation))
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Starts the node process.
    pub(crate) fn start(&mut self) -> Result<()> {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
        self.disk.set_fail_next_sync(false);
        let mount = self.disk.mount();
        let stage = Arc::new(Mutex::new(Stage::Starting));
        let exited = Arc::new(AtomicBool::new(false));
        let setup = Setup {
            id: self.id,
            env: self.env.clone(),
            mount: Arc::clone(&mount),
            state_dir: self.state_dir(),
            raft_dir: self.dir.join("raft"),
            inbox: self.env.net.connect(self.id),
            stage: Arc::clone(&stage),
            exited: Arc::clone(&exited),
            install_failpoint: self.install_failpoint.clone(),
            expiry_rng: self.expiry_rng.as_mut().map(SeededRng::fork),
        };
        runtime.spawn(setup.run());
        let started_at = runtime.block_on(async { Instant::now() });
        self.paused = false;
        self.missed_ms = 0;
        self.process = Some(NodeProcess { runtime, stage, mount, started_at, clock_us: 0, exited });
        Ok(())
    }

    /// Runs the node for `ms` of simulated time, unless it is paused.
    pub(crate) fn step(&mut self, ms: u64) {
        let Some(process) = &mut self.process else { return };
        if self.paused {
            self.missed_ms += ms;
            return;
        }
        let missed_ms = std::mem::take(&mut self.missed_ms);
        process.clock_us += (missed_ms + ms) * self.clock_rate;
        let deadline = process.started_at + Duration::from_micros(process.clock_us);
        process.runtime.block_on(async {
            if missed_ms > 0 {
                tokio::time::advance(Duration::from_micros(missed_ms * self.clock_rate)).await;
            }
            tokio::time::sleep_until(deadline).await;
        });
    }

    /// Kills the node. If the crash is a power cut, unsynced writes may be lost.
    pub(crate) fn crash(&mut self, power_cut: bool) -> Result<()> {
        let Some(process) = self.process.take() else { return Ok(()) };
        process.mount.unmount();
        self.env.net.disconnect(self.id, power_cut);
        match power_cut {
            true => self.disk.cut_power(),
            false => self.disk.end_process(),
        }
        let old_state_dir = self.state_dir();
        self.state_generation += 1;
        copy_state(&old_state_dir, &self.state_dir())
            .context("the state of a crashed node cannot be copied")?;
        drop(process);
        // Leftover objects of the simulated process still hold the lock, which a real process would release
        // on exit.
        remove_if_exists(&self.dir.join("raft/log/LOCK"))?;
        Ok(())
    }

    /// Kills the node and replaces its disk with an empty one. `last_index` is the end of the cluster's
    /// longest log.
    pub(crate) fn replace_disk(&mut self, last_index: u64) -> Result<()> {
        self.crash(true)?;
        self.env.checker.reset_node(self.id);
        self.env.durability.record_disk_loss(self.id, last_index);
        self.disk.wipe();
        fs::remove_dir_all(self.state_dir())?;
        self.state_generation += 1;
        fs::remove_dir_all(self.dir.join("raft"))?;
        Ok(())
    }

    /// Kills the node and damages its log. `last_index` is the end of the cluster's longest log.
    pub(crate) fn damage_log(&mut self, last_index: u64) -> Result<()> {
        self.crash(true)?;
        self.disk.cut_power();
        self.env.durability.record_disk_loss(self.id, last_index);
        self.disk.damage();
        self.may_be_damaged = true;
        Ok(())
    }

    pub(crate) fn raft_dir(&self) -> RaftDir {
        RaftDir::new(self.dir.join("raft"))
    }

    /// Recovers from damage like the real server: moves the files aside and starts with an empty replica.
    pub(crate) fn rebuild(&mut self, damage: &str) -> Result<()> {
        ensure!(
            std::mem::take(&mut self.may_be_damaged),
            "node {} reports damage that was not injected: {damage}",
            self.id
        );
        self.crash(true)?;
        self.env.checker.reset_node(self.id);
        self.state_generation += 1;
        self.raft_dir().move_aside(&self.dir.join(format!("damaged-{}", self.state_generation)))?;
        self.disk.wipe();
        self.start()
    }

    /// True if the process has exited after a fatal error, such as a failed sync.
    pub(crate) fn has_exited(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.exited.load(Ordering::Relaxed))
    }

    /// Cleans up after a graceful shutdown. Returns false if the node is still running.
    pub(crate) fn reap_if_stopped(&mut self) -> bool {
        let is_stopped = self.with_stage(|stage| matches!(stage, Stage::Stopped)).unwrap_or(true);
        if let Some(process) = self.process.take_if(|_| is_stopped) {
            self.env.net.disconnect(self.id, false);
            process.mount.unmount();
            self.disk.end_process();
        }
        is_stopped
    }

    pub(crate) fn with_stage<T>(&self, inspect: impl FnOnce(&Stage) -> T) -> Option<T> {
        let process = self.process.as_ref()?;
        Some(inspect(&process.stage.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    /// Returns the node's frontend if it is serving.
    pub(crate) fn frontend(&self) -> Option<Frontend> {
        self.with_stage(|stage| match stage {
            Stage::Serving(frontend) => Some(frontend.clone()),
            _ => None,
        })
        .flatten()
    }

    /// Runs a future on the node's runtime. Returns `None` if the node is down.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        Some(self.process.as_ref()?.runtime.block_on(future))
    }
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Copies RocksDB's files as a crash would leave them, without the contents of the memtables.
fn copy_state(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    if !from.exists() {
        return Ok(());
    }
    // Copy the manifest first: every table that it lists already exists, and is not deleted.
    for name in file_names(from)?.iter().filter(|name| name.starts_with("MANIFEST")) {
        fs::copy(from.join(name), to.join(name))?;
    }
    let should_copy =
        |name: &&String| *name != "LOCK" && !name.starts_with("LOG") && !name.starts_with("MANIFEST");
    for name in file_names(from)?.iter().filter(should_copy) {
        match name.ends_with(".sst") {
            true => fs::hard_link(from.join(name), to.join(name))?,
            false => drop(fs::copy(from.join(name), to.join(name))?),
        }
    }
    Ok(())
}

fn file_names(dir: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(dir)?.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect()
}

/// The inputs of a node process's main task.
struct Setup {
    id: u64,
    env: ClusterEnv,
    mount: Arc<Mount>,
    state_dir: PathBuf,
    raft_dir: PathBuf,
    inbox: mpsc::Receiver<Inbound>,
    stage: Arc<Mutex<Stage>>,
    exited: Arc<AtomicBool>,
    install_failpoint: InstallFailpoint,
    expiry_rng: Option<SeededRng>,
}

impl Setup {
    /// Returns the fatal error hook, which simulates a process exit by disconnecting the disk and the
    /// network.
    fn fatal_hook(&self) -> FatalHook {
        let env = self.env.clone();
        let id = self.id;
        let exited = Arc::clone(&self.exited);
        let mount = Arc::clone(&self.mount);
        FatalHook::new(move |error| {
            let source = std::error::Error::source(error).map(ToString::to_string).unwrap_or_default();
            let is_injected = source.contains(INJECTED_FAILURE) || source.contains(PANICKED);
            if !is_injected && !exited.load(Ordering::Relaxed) {
                env.checker.report(format_args!("node {id} exited: {error:?}"));
            }
            exited.store(true, Ordering::Relaxed);
            mount.unmount();
            env.net.disconnect(id, false);
        })
    }

    fn set_stage(&self, stage: Stage) {
        *self.stage.lock().unwrap_or_else(PoisonError::into_inner) = stage;
    }

    async fn run(mut self) {
        let tasks = TaskTracker::new();
        match self.open(&tasks).await {
            Ok((node, frontend)) => {
                self.set_stage(Stage::Serving(frontend.clone()));
                let timer =
                    self.expiry_rng.take().map(|rng| tasks.spawn(expiry::run_timer(frontend.clone(), rng)));
                self.serve(&node, &frontend, &tasks).await;
                timer.inspect(JoinHandle::abort);
                self.set_stage(Stage::Starting);
                drop(frontend);
                node.shutdown().await;
                drop(node);
                self.set_stage(Stage::Stopped);
            }
            Err(error) if format!("{error:#}").contains(INJECTED_FAILURE) => {
                self.exited.store(true, Ordering::Relaxed)
            }
            Err(error) => match error.downcast_ref().and_then(OpenError::damage) {
                Some(damage) => self.set_stage(Stage::Damaged(damage)),
                None => self.set_stage(Stage::Failed(format!("{error:#}"))),
            },
        }
    }

    async fn open(&self, tasks: &TaskTracker) -> Result<(Node, Frontend)> {
        let engine = Engine::open(&self.state_dir, Options { memory_bytes: 4 << 20, ..Options::default() })?;
        engine.keep_files()?;
        let state = engine.region(RegionId(REGION))?;
        let node = Node::open(self.config(tasks)).await?;
        let ClusterEnv { checker, durability, .. } = &self.env;
        let checker = checker.clone();
        let durability = durability.clone();
        let replica = Replica {
            node: self.id,
            state: state.clone(),
            checker: checker.clone(),
            durability: durability.clone(),
            install_failpoint: self.install_failpoint.clone(),
        };
        let group = node.region(REGION, Arc::new(replica)).await?;
        if self.id <= self.env.initial_members {
            let members = (1..=self.env.initial_members).map(|id| (id, endpoint(id)));
            drop(tasks.spawn(group.form(members.collect())));
        }
        Ok((node, Frontend { group, state, checker, durability }))
    }

    fn config(&self, tasks: &TaskTracker) -> NodeConfig {
        let net = self.env.net.clone();
        let from = self.id;
        let tasks = tasks.clone();
        NodeConfig {
            connector: Connector::links(move |endpoint| {
                Arc::new(Wire {
                    net: net.clone(),
                    from,
                    to: node_id_from_endpoint(endpoint),
                    tasks: tasks.clone(),
                })
            }),
            timing: Timing {
                propose_timeout: Duration::from_secs(2),
                read_timeout: Duration::from_secs(2),
                append_stall_timeout: Duration::from_secs(1),
                snapshot_chunk_timeout: Duration::from_secs(1),
                snapshot_install_timeout: Duration::from_secs(2),
                ..Timing::default()
            },
            log: LogConfig {
                segment_bytes: 16 << 10,
                retained_bytes: 64 << 10,
                prefill_bytes: 0,
                cache_bytes_max: 4 << 10,
                ..LogConfig::default()
            },
            checkpoint: CheckpointConfig {
                log_bytes: 64 << 10,
                interval: Duration::from_millis(self.env.checkpoint_ms),
                entries_kept: self.env.entries_kept,
            },
            fatal: self.fatal_hook(),
            simulated: Some(Arc::clone(&self.mount) as _),
            ..NodeConfig::new("simulated", self.id, &self.raft_dir)
        }
    }

    /// Serves inbound messages until it receives [`Inbound::Stop`].
    async fn serve(&mut self, node: &Node, frontend: &Frontend, tasks: &TaskTracker) {
        let service: TransportServer = node.service();
        let net = self.env.net.clone();
        let id = self.id;
        while let Some(inbound) = self.inbox.recv().await {
            let net = net.clone();
            let service = service.clone();
            match inbound {
                Inbound::Call { from, head, body, reply } => {
                    drop(tasks.spawn(wire::serve(net, (id, from), service, (head, body), reply)));
                }
                Inbound::Stream { head, id: stream, frames } => {
                    drop(tasks.spawn(wire::serve_stream(net, stream, service, head, frames)));
                }
                Inbound::Request { request, reply } => {
                    let frontend = frontend.clone();
                    drop(tasks.spawn(async move {
                        let response = frontend.handle(request).await;
                        net.send_response(id, reply, response);
                    }));
                }
                Inbound::Stop => return,
            }
        }
    }
}
