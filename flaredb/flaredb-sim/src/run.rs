//! Runs the simulation for one seed: setup, fault injection, recovery and final checks.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use flaredb_engine::RevisionEvents;
use flaredb_proto::v1::{CreateNamespaceRequest, NamespaceMode, flare_request::Command};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    client::Client,
    disk::INJECTED_FAILURE,
    entropy, expiry,
    frontend::{AdminOp, ClientRequest, ClientResponse, EVENTUAL, STRONG},
    history::History,
    nemesis::Nemesis,
    oracle::{FinalState, Oracle},
    restore::Backup,
    rng::SeededRng,
    slow_syncs,
    trace::Trace,
    world::World,
};

/// The duration of the fault injection phase.
const FAULTS_MS: u64 = 9_000;
/// The time allowed, after all faults end, for a write to succeed and for the replicas to converge.
const RECOVERY_MS: u64 = 15_000;
/// The time allowed for the leader to purge its log up to its current end while a member is down.
const PURGE_MS: u64 = 10_000;
const CLIENTS: u64 = 4;
const WATCHERS: u64 = 2;

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Verdict {
    pub(crate) findings: Vec<String>,
    pub(crate) trace: u64,
    pub(crate) events: u64,
    /// Operations, revisions, faults, simulated milliseconds, leaders, snapshots installed, memberships.
    pub(crate) counts: [u64; 7],
    pub(crate) lines: Vec<String>,
}

/// Simulates one seed, using the empty directory `dir`.
pub(crate) fn simulate(seed: u64, dir: &Path, verbose: bool) -> Result<Verdict> {
    entropy::seed(seed);
    flaredb_raft::simulation::block_inline();
    // Relative paths are the same in every run.
    std::env::set_current_dir(dir)?;
    let mut rng = SeededRng::new(seed);
    let trace = Trace::new(verbose);
    let voters = if rng.permille(120) { 5 } else { 3 };
    let hosts = voters + u64::from(rng.permille(700));
    let mut world = World::new(hosts, voters, Path::new("hosts"), &mut rng, trace.clone())?;
    let checker = world.checker.clone();
    // Tokio catches task panics, so report them from a panic hook.
    std::panic::set_hook(Box::new(move |panic| {
        let panic = panic.to_string();
        if !panic.contains(INJECTED_FAILURE) {
            checker.report(format_args!("{panic}"));
        }
    }));
    let backup_at_ms = rng.permille(250).then(|| rng.between(FAULTS_MS / 2, FAULTS_MS));
    let mut run = Run {
        history: History::default(),
        nemesis: Nemesis::new(rng.fork()),
        rng,
        revisions: 0,
        backup_at_ms,
        backup: None,
        has_expiry: seed.is_multiple_of(2),
    };
    if let Err(error) = run.execute(&mut world) {
        world.checker.report(format_args!("{error:#}"));
    }
    drop(std::panic::take_hook());
    let [leaders, snapshot_installs, memberships] = world.checker.counts();
    Ok(Verdict {
        findings: world.checker.findings(),
        trace: trace.hash(),
        events: trace.events(),
        counts: [
            run.history.ops().len() as u64,
            run.revisions as u64,
            run.nemesis.faults,
            world.now_ms,
            leaders,
            snapshot_installs,
            memberships,
        ],
        lines: trace.lines(),
    })
}

/// Returns `/dev/shm` if it exists, otherwise the temporary directory.
pub(crate) fn scratch_dir() -> PathBuf {
    let tmpfs = Path::new("/dev/shm");
    if tmpfs.is_dir() { tmpfs.to_owned() } else { std::env::temp_dir() }
}

struct Run {
    history: History,
    nemesis: Nemesis,
    rng: SeededRng,
    revisions: usize,
    /// When a backup is saved, if at all.
    backup_at_ms: Option<u64>,
    backup: Option<Backup>,
    /// Whether the run has records that expire. It then starts in the newest format.
    has_expiry: bool,
}

impl Run {
    fn execute(&mut self, world: &mut World) -> Result<()> {
        for host in &mut world.hosts {
            host.expiry_rng = self.has_expiry.then(|| self.rng.fork());
        }
        set_up_cluster(world, self.has_expiry)?;
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        self.start_clients(world, &stop, &tasks);
        let end_ms = world.now_ms + FAULTS_MS;
        while world.now_ms < end_ms && world.checker.has_no_findings() {
            self.nemesis.tick(world)?;
            world.step();
            self.save_backup_if_due(world)?;
        }
        if self.nemesis.has_dead_host(world) && world.entries_kept <= 1 {
            self.nemesis.heal_except_dead_host(world)?;
            check_purge_with_dead_member(world)?;
        }
        stop.cancel();
        tasks.close();
        self.nemesis.heal_all(world)?;
        world.run_until(RECOVERY_MS, |_| tasks.is_empty());
        if !world.checker.has_no_findings() {
            return Ok(());
        }
        // Cut the power of all nodes, to check that acknowledged writes are on disk and not just in memory.
        for host in &mut world.hosts {
            host.crash(true)?;
            host.start()?;
        }
        check_recovery(world)?;
        if world.checker.has_no_findings() && self.rng.permille(400) {
            slow_syncs::check_failover(world, &mut self.rng)?;
            check_recovery(world)?;
        }
        if self.has_expiry && world.checker.has_no_findings() {
            expiry::check(world)?;
            check_recovery(world)?;
        }
        let final_state = read_final_state(world)?;
        self.revisions = final_state.revisions.len();
        let ops = self.history.ops();
        Oracle::new(&world.checker, &ops, &final_state).check(&self.history.watch_logs());
        match &self.backup {
            Some(backup) if world.checker.has_no_findings() => {
                backup.check(world, &final_state.revisions, self.rng.fork())
            }
            _ => Ok(()),
        }
    }

    /// Saves the backup once it is due and there is a leader.
    fn save_backup_if_due(&mut self, world: &World) -> Result<()> {
        if self.backup.is_none() && self.backup_at_ms.is_some_and(|at_ms| world.now_ms >= at_ms) {
            self.backup = Backup::save(world)?;
        }
        Ok(())
    }

    fn start_clients(&mut self, world: &World, stop: &CancellationToken, tasks: &TaskTracker) {
        if self.has_expiry {
            let client = expiry::run_client(
                world.net.clone(),
                world.hosts.len() as u64,
                self.rng.fork(),
                stop.clone(),
            );
            drop(tasks.spawn_on(client, world.clients.handle()));
        }
        for id in 1..=CLIENTS + WATCHERS {
            let client = Client {
                id,
                net: world.net.clone(),
                rng: self.rng.fork(),
                history: self.history.clone(),
                nodes: world.hosts.len() as u64,
                leader: 1,
                versions: BTreeMap::new(),
                revision: 0,
            };
            let stop = stop.clone();
            match id <= CLIENTS {
                true => drop(tasks.spawn_on(client.run(stop), world.clients.handle())),
                false => drop(tasks.spawn_on(client.watch(stop), world.clients.handle())),
            }
        }
    }
}

/// Starts all nodes and waits until they are serving.
pub(crate) fn start(world: &mut World) -> Result<()> {
    for host in &mut world.hosts {
        host.start()?;
    }
    let hosts = world.hosts.len();
    if !world.run_until(2000, |world| world.serving().count() == hosts) {
        bail!("some nodes did not start");
    }
    Ok(())
}

/// Starts all nodes and creates the namespaces.
fn set_up_cluster(world: &mut World, has_expiry: bool) -> Result<()> {
    start(world)?;
    let mut namespaces =
        vec![("strong", NamespaceMode::Strong, STRONG), ("eventual", NamespaceMode::Eventual, EVENTUAL)];
    if has_expiry {
        retry_until_done(world, &ClientRequest::Change(AdminOp::Upgrade))?;
        namespaces.push((expiry::NAME, NamespaceMode::Strong, expiry::EXPIRING));
    }
    for (name, mode, id) in namespaces {
        let request = CreateNamespaceRequest {
            name: name.to_owned(),
            mode: mode.into(),
            ..CreateNamespaceRequest::default()
        };
        let assigned_id = write(world, &Command::CreateNamespace(request))?;
        if assigned_id != u64::from(id.0) {
            bail!("namespace {name} got id {assigned_id}");
        }
    }
    Ok(())
}

/// Checks that the leader keeps purging its log while clients write and a member is down.
fn check_purge_with_dead_member(world: &mut World) -> Result<()> {
    let status = |world: &World| world.leader().map(|(_, leader)| leader.group.status());
    // Check twice, because the first purge may cover only entries that the dead member already has.
    for _round in 0..2 {
        let Some(end) = status(world).map(|status| status.last_log_index) else { return Ok(()) };
        let is_purged =
            world.run_until(PURGE_MS, |world| status(world).is_none_or(|status| status.purged_index >= end));
        // A voter with a torn log waits for the absent member, so there may be no quorum.
        let is_recovering = world.serving().any(|(_, frontend)| frontend.group.is_recovering_tail());
        if !is_purged && !is_recovering && world.checker.has_no_findings() {
            bail!("a member is down, and the log is not purged up to {end} within {PURGE_MS} ms");
        }
    }
    Ok(())
}

/// Writes to a healthy cluster, retrying until the write succeeds.
pub(crate) fn write(world: &mut World, command: &Command) -> Result<u64> {
    retry_until_done(world, &ClientRequest::Write(command.clone()))
}

/// Retries a request at the current leader until it succeeds or [`RECOVERY_MS`] has passed.
pub(crate) fn retry_until_done(world: &mut World, request: &ClientRequest) -> Result<u64> {
    let end_ms = world.now_ms + RECOVERY_MS;
    while world.now_ms < end_ms && world.checker.has_no_findings() {
        let Some((leader, _)) = world.leader() else {
            world.run_for(20);
            continue;
        };
        match world.call(leader, request.clone(), 2500) {
            Some(ClientResponse::Done(result)) => return Ok(result),
            _ => world.run_for(20),
        }
    }
    bail!("request did not succeed within {RECOVERY_MS} ms without faults: {request}")
}

/// Liveness: a write succeeds, and all members reach the same applied index.
fn check_recovery(world: &mut World) -> Result<()> {
    let put = flaredb_proto::v1::KvPut {
        namespace_id: EVENTUAL.0,
        key: Bytes::from_static(b"after"),
        value: Bytes::from_static(b"all"),
        ts: 1,
        origin: 1,
    };
    write(world, &Command::KvPut(put))?;
    let has_converged = world.run_until(RECOVERY_MS, |world| {
        let Some((_, leader)) = world.leader() else { return false };
        let status = leader.group.status();
        let index = leader.state.applied().index;
        let applied_index = |id: u64| {
            let member = world.hosts.iter().find(|host| host.id == id);
            member.and_then(|host| Some(host.frontend()?.state.applied().index))
        };
        status.last_log_index == index
            && status.members.iter().all(|member| applied_index(member.id) == Some(index))
    });
    if !has_converged && world.checker.has_no_findings() {
        bail!("the members did not converge within {RECOVERY_MS} ms without faults");
    }
    world.compare_states();
    Ok(())
}

/// Reads all revisions and Eventual records from the leader.
fn read_final_state(world: &mut World) -> Result<FinalState> {
    let (leader, _) = world.leader().context("there is no leader")?;
    let mut revisions: Vec<RevisionEvents> = Vec::new();
    loop {
        let from = revisions.last().map_or(1, |last| last.revision + 1);
        match world.call(leader, ClientRequest::Events(from), 2500) {
            Some(ClientResponse::Events(batch)) if batch.revisions.is_empty() => break,
            Some(ClientResponse::Events(batch)) => revisions.extend(batch.revisions),
            other => bail!("cannot read the leader's revisions: {other:?}"),
        }
    }
    let mut raw = BTreeMap::new();
    for key in (0..8).map(|number| Bytes::from(format!("k{number}"))) {
        match world.call(leader, ClientRequest::RawGet(key.clone()), 2500) {
            Some(ClientResponse::Raw(record)) => drop(raw.insert(key, record)),
            other => bail!("cannot read an eventual record from the leader: {other:?}"),
        }
    }
    Ok(FinalState { revisions, raw })
}
