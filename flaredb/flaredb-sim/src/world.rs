//! The simulated world of a run: its hosts, network, clients and shared clock.

use std::{path::Path, time::Duration};

use anyhow::Result;
use flaredb_raft::{LogSummary, Role};
use futures::FutureExt as _;
use tokio::{runtime::Runtime, sync::oneshot, time::Instant};

use crate::{
    checker::Checker,
    durable::DurabilityTracker,
    expiry::RevisionTimes,
    frontend::{ClientRequest, ClientResponse, Frontend},
    host::{ClusterEnv, Host, Stage},
    net::Net,
    rng::SeededRng,
    trace::Trace,
};

/// The simulated time per step. A message never arrives in the step in which it was sent.
pub(crate) const STEP_MS: u64 = 2;
/// How often the new entries of each replica's log are checked.
const CHECK_INTERVAL_MS: u64 = 50;
/// How often whole logs and state hashes are checked.
const FULL_CHECK_INTERVAL_MS: u64 = 1000;

/// The simulated cluster and its clients.
pub(crate) struct World {
    pub(crate) now_ms: u64,
    pub(crate) hosts: Vec<Host>,
    pub(crate) net: Net,
    pub(crate) checker: Checker,
    pub(crate) trace: Trace,
    pub(crate) clients: Runtime,
    /// The number of entries that a purge leaves in the log.
    pub(crate) entries_kept: u64,
    pub(crate) expiry_times: RevisionTimes,
    started_at: Instant,
    /// For each host, the log index at which the next incremental check starts.
    next_check_index: Vec<u64>,
    /// For each host, the last term in which it was seen as the leader.
    leader_terms: Vec<u64>,
}

impl World {
    pub(crate) fn new(
        hosts: u64,
        initial_members: u64,
        dir: &Path,
        rng: &mut SeededRng,
        trace: Trace,
    ) -> Result<Self> {
        let checker = Checker::new(trace.clone());
        let net = Net::new(rng.fork(), trace.clone());
        let clients =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let env = ClusterEnv {
            net: net.clone(),
            checker: checker.clone(),
            durability: DurabilityTracker::default(),
            initial_members,
            entries_kept: rng.pick(&[0, 1, 10, 100]).copied().unwrap_or_default(),
            checkpoint_ms: rng.between(300, 3000),
        };
        let entries_kept = env.entries_kept;
        let hosts: Vec<Host> =
            (1..=hosts).map(|id| Host::new(id, env.clone(), dir, rng.fork())).collect::<Result<_>>()?;
        let started_at = clients.block_on(async { Instant::now() });
        let next_check_index = vec![1; hosts.len()];
        let leader_terms = vec![0; hosts.len()];
        Ok(Self {
            now_ms: 0,
            hosts,
            net,
            checker,
            trace,
            clients,
            entries_kept,
            expiry_times: RevisionTimes::default(),
            started_at,
            next_check_index,
            leader_terms,
        })
    }

    /// Advances the simulation by one step.
    pub(crate) fn step(&mut self) {
        self.now_ms += STEP_MS;
        self.trace.set_now(self.now_ms);
        self.net.deliver(self.now_ms);
        for host in &mut self.hosts {
            host.step(STEP_MS);
            if host.expiry_rng.is_some()
                && let Some(frontend) = host.frontend()
            {
                self.expiry_times.observe(&frontend.state, self.now_ms);
            }
        }
        let deadline = self.started_at + Duration::from_millis(self.now_ms);
        self.clients.block_on(async { tokio::time::sleep_until(deadline).await });
        self.check_hosts();
    }

    /// Runs until the condition holds. Returns false on timeout or after an invariant violation.
    pub(crate) fn run_until(
        &mut self,
        timeout_ms: u64,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        let end_ms = self.now_ms + timeout_ms;
        while self.now_ms < end_ms {
            if condition(self) {
                return true;
            }
            if !self.checker.has_no_findings() {
                return false;
            }
            self.step();
        }
        false
    }

    pub(crate) fn run_for(&mut self, ms: u64) {
        self.run_until(ms, |_| false);
    }

    /// Replaces a node's disk with an empty one; returns the end of the longest log.
    pub(crate) fn replace_disk(&mut self, host_index: usize) -> Result<u64> {
        let last_index = self.reset_log_checks(host_index);
        self.hosts[host_index].replace_disk(last_index)?;
        Ok(last_index)
    }

    /// Damages a node's log; returns the end of the longest log.
    pub(crate) fn damage_log(&mut self, host_index: usize) -> Result<u64> {
        let last_index = self.reset_log_checks(host_index);
        self.hosts[host_index].damage_log(last_index)?;
        Ok(last_index)
    }

    /// Restarts the checks of a host's log from its beginning, and returns the end of the longest log.
    fn reset_log_checks(&mut self, host_index: usize) -> u64 {
        self.next_check_index[host_index] = 1;
        self.leader_terms[host_index] = 0;
        let last_indices = self.serving().map(|(_, frontend)| frontend.group.status().last_log_index);
        last_indices.fold(self.checker.last_index(), u64::max)
    }

    /// True if a node has written its log up to the given index.
    pub(crate) fn has_log_up_to(&self, host_index: usize, last_index: u64) -> bool {
        let host = &self.hosts[host_index];
        let frontend =
            host.frontend().filter(|frontend| !host.paused && !frontend.group.is_recovering_tail());
        let log = frontend.and_then(|frontend| try_log_summary(host, &frontend, last_index));
        log.is_some_and(|log| log.written_index >= last_index)
    }

    /// Sends a client request and runs the simulation until the response arrives, is lost or times out.
    pub(crate) fn call(
        &mut self,
        node: u64,
        request: ClientRequest,
        timeout_ms: u64,
    ) -> Option<ClientResponse> {
        let mut receiver = self.net.send_request(node, request);
        let mut response = None;
        self.run_until(timeout_ms, |_| match receiver.try_recv() {
            Ok(message) => {
                response = Some(message);
                true
            }
            Err(oneshot::error::TryRecvError::Closed) => true,
            Err(oneshot::error::TryRecvError::Empty) => false,
        });
        response
    }

    pub(crate) fn serving(&self) -> impl Iterator<Item = (&Host, Frontend)> {
        self.hosts.iter().filter(|host| !host.paused).filter_map(|host| Some((host, host.frontend()?)))
    }

    /// Returns the id and frontend of the leader with the highest term.
    pub(crate) fn leader(&self) -> Option<(u64, Frontend)> {
        let as_leader = |(host, frontend): (&Host, Frontend)| {
            let status = frontend.group.status();
            (status.role == Role::Leader).then_some((status.term, host.id, frontend))
        };
        let newest = self.serving().filter_map(as_leader).max_by_key(|(term, _, _)| *term);
        newest.map(|(_, id, frontend)| (id, frontend))
    }

    fn rebuild_damaged(&mut self) {
        for host in &mut self.hosts {
            let damage = host.with_stage(|stage| match stage {
                Stage::Damaged(damage) => Some(damage.clone()),
                _ => None,
            });
            let Some(damage) = damage.flatten() else { continue };
            self.trace.record(format_args!("node {} is rebuilt: {damage}", host.id));
            if let Err(error) = host.rebuild(&damage) {
                self.checker.report(format_args!("{error:#}"));
            }
        }
    }

    fn check_hosts(&mut self) {
        self.rebuild_damaged();
        for host in self.hosts.iter_mut().filter(|host| host.has_exited()) {
            self.trace.record(format_args!("node {} exited", host.id));
            if let Err(error) = host.crash(true) {
                self.checker.report(format_args!("{error:#}"));
            }
        }
        for host in &self.hosts {
            let failure = host.with_stage(|stage| match stage {
                Stage::Failed(reason) => Some(reason.clone()),
                _ => None,
            });
            if let Some(reason) = failure.flatten() {
                self.checker.report(format_args!("node {} failed to start: {reason}", host.id));
            }
        }
        if !self.now_ms.is_multiple_of(CHECK_INTERVAL_MS) {
            return;
        }
        let is_full_check = self.now_ms.is_multiple_of(FULL_CHECK_INTERVAL_MS);
        for host_index in 0..self.hosts.len() {
            self.check_replica(host_index, is_full_check);
        }
        if is_full_check {
            self.compare_states();
        }
    }

    fn check_replica(&mut self, host_index: usize, is_full_check: bool) {
        let host = &self.hosts[host_index];
        let Some(frontend) = host.frontend().filter(|_| !host.paused) else { return };
        let id = host.id;
        let status = frontend.group.status();
        let applied = frontend.state.applied().index;
        let is_leader = status.role == Role::Leader;
        let is_new_leader = is_leader && self.leader_terms[host_index] != status.term;
        let from = if is_full_check || is_new_leader { 1 } else { self.next_check_index[host_index] };
        let Some(log) = try_log_summary(host, &frontend, from) else { return };
        self.trace.record(format_args!("node {id} is {} of {} at {applied}", status.role, status.term));
        let flushed = frontend.state.flushed_index();
        // openraft publishes its commit index only after persisting other pending input, and applies entries
        // in the meantime, so the status alone may lag.
        let committed = [status.committed_index, log.committed_index, self.checker.installed_index(id)];
        let committed = committed.into_iter().max().unwrap_or_default();
        let purged = log.purged_index;
        if purged > flushed || flushed > applied || applied > committed {
            self.checker.report(format_args!(
                "node {id} has purged up to {purged}, flushed up to {flushed}, applied up to {applied}, of \
                 {committed} committed"
            ));
        }
        self.checker.check_log_matching(id, &log);
        self.checker.check_committed(id, status.term, &log, applied);
        if is_leader {
            self.leader_terms[host_index] = status.term;
            let voters = status.members.iter().filter(|member| member.voter).map(|member| member.id);
            self.checker.record_leader(status.term, voters.collect());
            self.checker.check_leader_completeness(id, status.term, &log);
        }
        let last = log.entries.last().map_or(log.purged_index, |entry| entry.index);
        self.next_check_index[host_index] = last.saturating_sub(16).max(1);
    }

    /// Compares the state hashes of replicas that are at the same applied index.
    pub(crate) fn compare_states(&self) {
        let positions: Vec<(u64, u64, Frontend)> = self
            .serving()
            .map(|(host, frontend)| (host.id, frontend.state.applied().index, frontend))
            .collect();
        for (id, index, frontend) in &positions {
            let others =
                positions.iter().filter(|(other, other_index, _)| other != id && other_index == index);
            if others.count() == 0 {
                continue;
            }
            if let Ok(hash) = frontend.state.state_hash() {
                self.checker.check_state(*id, *index, hash);
            }
        }
    }
}

/// Returns a summary of a replica's log, or `None` if it is not available immediately.
fn try_log_summary(host: &Host, frontend: &Frontend, from: u64) -> Option<LogSummary> {
    let group = frontend.group.clone();
    host.block_on(async move { group.log_summary(from).now_or_never() })?.and_then(Result::ok)
}
