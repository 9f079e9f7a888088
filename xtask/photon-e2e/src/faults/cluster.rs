//! Runs a store's nodes as real processes. Each occupies a slot: a network namespace with its own small disk.
//!
//! Slots outlive nodes. IDs are never reused, so a removed node's slot goes to a node with a new ID.

mod dirs;
mod disk;
mod plan;

use std::{path::Path, process::ExitStatus, time::Duration};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;

pub(super) use self::{
    dirs::{Member, RunDirs},
    disk::{Disk, DiskKind},
    plan::{CLUSTER, Plan, url},
};
use super::{
    network::{Network, output},
    subject::{ReplicaReport, Role, Subject},
};
use crate::{
    process::{Process, ensure_running, kill_and_describe, resident_bytes_max, spawn},
    wait::{Timeout, wait_for},
};

/// The size of the initial cluster.
pub(super) const MEMBERS: usize = 3;
/// One slot per member, and a spare.
pub(super) const SLOTS: usize = MEMBERS + 1;

const READY_TIMEOUT: Duration = Duration::from_secs(30);
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The state in `/proc/PID/stat` after SIGSTOP.
const STOPPED: char = 'T';

/// A running cluster. Field order matters: processes are dropped first, then disks, then the network.
#[derive(Debug)]
pub(super) struct Cluster<S> {
    slots: Vec<Slot>,
    subject: S,
    dirs: RunDirs,
    network: Network,
    next_id: u64,
}

/// A disk and the node that uses it, if any.
#[derive(Debug)]
pub(super) struct Slot {
    process: Option<Process>,
    /// The node's ID, or `None` if the slot is spare.
    pub(super) id: Option<u64>,
    pub(super) disk: Disk,
    /// The node's command line.
    command: Vec<String>,
}

impl<S: Subject> Cluster<S> {
    /// Sets up the store's files, network and disks under `dir`, starts the initial members and waits until
    /// they are ready.
    pub(super) async fn start(dir: &Path, disks: DiskKind) -> Result<Self> {
        let dirs = RunDirs::new(dir)?;
        let subject = S::new(&dirs, disks)?;
        let network = Network::new(SLOTS)?;
        let mut slots = Vec::new();
        for slot in 0..SLOTS {
            let disk = Disk::new(dirs.disk(slot), disks)?;
            slots.push(Slot { process: None, id: None, disk, command: Vec::new() });
        }
        let mut cluster = Self { slots, subject, dirs, network, next_id: 1 };
        let members: Vec<Member> = (0..MEMBERS).zip(1..).map(|(slot, id)| Member { id, slot }).collect();
        for member in &members {
            cluster.provision(member.slot, &members)?;
        }
        cluster.ready().await?;
        Ok(cluster)
    }

    /// Starts a node with a new ID in a spare slot. If `members` is empty, the node waits to be added to the
    /// cluster.
    pub(super) fn provision(&mut self, slot: usize, members: &[Member]) -> Result<u64> {
        let id = self.next_id;
        self.provision_with_id(id, slot, members)?;
        Ok(id)
    }

    /// Like [`Cluster::provision`], but with the given ID.
    pub(super) fn provision_with_id(&mut self, id: u64, slot: usize, members: &[Member]) -> Result<()> {
        self.next_id = self.next_id.max(id.saturating_add(1));
        let argv = self.subject.prepare(&self.dirs, Member { id, slot }, members)?;
        let entry = self.slot_mut(slot)?;
        entry.id = Some(id);
        entry.command = argv;
        self.run(slot, &[])
    }

    /// Kills a slot's node permanently and erases its disk.
    pub(super) fn vacate(&mut self, slot: usize) -> Result<()> {
        let slot = self.slot_mut(slot)?;
        slot.process = None;
        slot.id = None;
        slot.disk.erase()
    }

    /// Starts a slot's node, with `wrapper` prepended to its command line.
    pub(super) fn run(&mut self, slot: usize, wrapper: &[String]) -> Result<()> {
        let argv = [wrapper, &self.slot(slot)?.command].concat();
        let process = self.spawn_in_slot(slot, &argv, &self.dirs.log(self.id(slot)?))?;
        self.slot_mut(slot)?.process = Some(process);
        Ok(())
    }

    /// Starts a command in a slot's namespace.
    pub(super) fn spawn_in_slot(&self, slot: usize, command: &[String], log: &Path) -> Result<Process> {
        let argv = [&self.network.wrapper(slot)?, command].concat();
        spawn(&argv, log)
    }

    /// Runs a command in a slot's namespace and returns its output.
    pub(super) fn output_in(&self, slot: usize, command: &[&str]) -> Result<String> {
        let wrapper = self.network.wrapper(slot)?;
        let argv: Vec<&str> = wrapper.iter().map(String::as_str).chain(command.iter().copied()).collect();
        let (program, arguments) = argv.split_first().context("there is nothing to start")?;
        output(program, arguments)
    }

    /// The occupied slots.
    pub(super) fn members(&self) -> Vec<usize> {
        (0..).zip(&self.slots).filter(|(_, slot)| slot.id.is_some()).map(|(index, _)| index).collect()
    }

    /// The unoccupied slot.
    pub(super) fn spare(&self) -> Result<usize> {
        self.slots.iter().position(|slot| slot.id.is_none()).context("there is no spare slot")
    }

    pub(super) fn slot(&self, slot: usize) -> Result<&Slot> {
        self.slots.get(slot).context("there is no such slot")
    }

    fn slot_mut(&mut self, slot: usize) -> Result<&mut Slot> {
        self.slots.get_mut(slot).context("there is no such slot")
    }

    /// The ID of a slot's node.
    pub(super) fn id(&self, slot: usize) -> Result<u64> {
        self.slot(slot)?.id.context("the slot is spare")
    }

    pub(super) fn dirs(&self) -> &RunDirs {
        &self.dirs
    }

    /// The store under test.
    pub(super) fn subject(&self) -> &S {
        &self.subject
    }

    /// The id that the next node will have.
    pub(super) fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Copies the logs that nodes wrote to their own disks into the run's log directory.
    pub(super) fn keep_logs(&self) {
        let Some(name) = S::ON_DISK_LOG else { return };
        for slot in self.members() {
            let log = self.dirs.disk(slot).join(name);
            let copy = self.dirs.logs().join(format!("kept-in-slot-{slot}.log"));
            if let Err(error) = std::fs::copy(&log, copy) {
                tracing::warn!("cannot copy {}: {error}", log.display());
            }
        }
    }

    pub(super) fn restart_dead_nodes(&mut self) -> Result<()> {
        for slot in self.members() {
            let process = self.slot_mut(slot)?.process.as_mut();
            let is_running =
                process.is_some_and(|process| process.ended().is_ok_and(|status| status.is_none()));
            if !is_running {
                self.run(slot, &[])?;
            }
        }
        Ok(())
    }

    /// Kills a node with SIGKILL and returns a description of its exit.
    pub(super) fn kill_9(&mut self, slot: usize) -> Result<String> {
        let mut process = self.slot_mut(slot)?.process.take().context("the node is not running")?;
        kill_and_describe(&mut process)
    }

    /// Sends SIGKILL without waiting, because a traced process cannot be reaped until its tracer has handled
    /// the exit.
    pub(super) fn kill_without_waiting(&self, slot: usize) -> Result<()> {
        self.process(slot)?.signal(Signal::SIGKILL)
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub(super) fn stop(&mut self, slot: usize) -> Result<()> {
        let mut process = self.slot_mut(slot)?.process.take().context("the node is not running")?;
        let status = process.terminate()?;
        ensure!(
            S::is_clean_exit(status),
            "the node exited with {status} after SIGTERM: {}",
            process.log_tail()
        );
        Ok(())
    }

    /// If a slot's node has exited, marks it as stopped and returns its exit status.
    pub(super) fn try_wait(&mut self, slot: usize) -> Result<Option<ExitStatus>> {
        let slot = self.slot_mut(slot)?;
        let status = slot.process.as_mut().context("the node is not running")?.ended()?;
        if status.is_some() {
            slot.process = None;
        }
        Ok(status)
    }

    /// Suspends a node with SIGSTOP. A running thread stops with some delay, so this waits until the kernel
    /// reports the process as stopped.
    pub(super) async fn freeze(&self, slot: usize) -> Result<()> {
        let pid = self.pid(slot)?;
        self.process(slot)?.signal(Signal::SIGSTOP)?;
        let timeout = Timeout::new("the process to be stopped", SIGNAL_TIMEOUT);
        while state_of(pid)? != STOPPED {
            timeout.tick().await?;
        }
        Ok(())
    }

    /// Resumes a suspended node. Fails if it was not suspended.
    pub(super) async fn thaw(&self, slot: usize) -> Result<()> {
        let pid = self.pid(slot)?;
        let before = state_of(pid)?;
        self.process(slot)?.signal(Signal::SIGCONT)?;
        ensure!(before == STOPPED, "the node should have been stopped, but was in state {before}");
        let timeout = Timeout::new("the process to resume", SIGNAL_TIMEOUT);
        while state_of(pid)? == STOPPED {
            timeout.tick().await?;
        }
        Ok(())
    }

    fn process(&self, slot: usize) -> Result<&Process> {
        self.slot(slot)?.process.as_ref().context("the node is not running")
    }

    /// The process id of a slot's node.
    pub(super) fn pid(&self, slot: usize) -> Result<u32> {
        Ok(self.process(slot)?.pid())
    }

    /// The peak resident memory of a slot's node.
    pub(super) fn resident_bytes_max(&self, slot: usize) -> Result<u64> {
        resident_bytes_max(self.process(slot)?)
    }

    /// Waits until every member is ready. An error includes the end of the node's log.
    pub(super) async fn ready(&mut self) -> Result<()> {
        for slot in self.members() {
            self.wait_for_slot(slot).await?;
        }
        Ok(())
    }

    async fn wait_for_slot(&mut self, index: usize) -> Result<()> {
        let timeout = Timeout::new("the node to be ready", READY_TIMEOUT);
        loop {
            let problems = self.subject.readiness_problems(index).await;
            if problems.as_ref().is_ok_and(String::is_empty) {
                return Ok(());
            }
            let process = self.slot_mut(index)?.process.as_mut().context("the node is not running")?;
            ensure_running(process).with_context(|| format!("slot {index}"))?;
            timeout.tick().await.with_context(|| {
                format!("slot {index} reports {problems:?}; its log ends with:\n{}", process.log_tail())
            })?;
        }
    }

    /// Returns the Raft status of a slot's node.
    pub(super) async fn replica_status(&self, slot: usize) -> Result<ReplicaReport> {
        self.subject.replica_status(slot).await
    }

    /// Waits for a leader outside `excluded`, and returns its slot and term. If several nodes claim
    /// leadership, the highest term wins.
    pub(super) async fn leader_excluding(&self, excluded: &[usize]) -> Result<(usize, u64)> {
        wait_for("a leader", READY_TIMEOUT, async || {
            let mut newest = None;
            for slot in self.members().into_iter().filter(|slot| !excluded.contains(slot)) {
                let Ok(report) = self.replica_status(slot).await else { continue };
                if report.role == Role::Leader && newest.is_none_or(|(_, term)| term < report.term) {
                    newest = Some((slot, report.term));
                }
            }
            newest
        })
        .await
    }

    /// Waits for a leader and returns its slot and term.
    pub(super) async fn leader(&self) -> Result<(usize, u64)> {
        self.leader_excluding(&[]).await
    }
}

/// The state of a process in `/proc/PID/stat` (proc(5)).
fn state_of(pid: u32) -> Result<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("/proc/PID/stat has no name")?;
    fields.chars().next().context("/proc/PID/stat has no state")
}
