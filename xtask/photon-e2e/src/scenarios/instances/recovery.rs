//! Instance recovery when a node dies, is partitioned or has its process paused, and when a guest's guard is
//! paused. Each time, the guest must restart promptly with every block it has flushed, and must never run
//! twice.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;

use super::{
    Run,
    fixture::Fixture,
    guest::GuestFiles,
    print_note,
    process_monitor::{ProcessMonitor, signal_guard},
    testbed::Testbed,
};
use crate::{isolated::Isolated, namespace::Namespace, process::kill_and_wait, wait::wait_for};

const CLIENT_NODE: usize = 2;
/// The time allowed for rescheduling the instance to another node, excluding its boot.
const RESCHEDULE_TIMEOUT: Duration = Duration::from_secs(15);

/// A fault on the instance's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    NodeCrash,
    Partition,
    ProcessPaused,
    /// The node itself kills and restarts the guest.
    GuardPaused,
}

pub(in crate::scenarios) async fn guests_recover_from_node_loss_and_never_run_twice(run: Run) -> Result<()> {
    let files = GuestFiles::build(run.dir.join("guest"))?;
    let files = [files.kernel, files.initramfs];
    Isolated::start(move || run_faults(run, files)).outcome().await
}

async fn run_faults(run: Run, files: [PathBuf; 2]) -> Result<()> {
    let mut testbed = Testbed::start(run.dir).await?;
    let mut fixture = Fixture::start(&mut testbed, files, CLIENT_NODE, true).await?;
    let monitor = ProcessMonitor::new(&fixture.instance);
    for fault in [Fault::GuardPaused, Fault::NodeCrash, Fault::ProcessPaused, Fault::Partition] {
        fixture.wait_for_replica().await.with_context(|| format!("before fault {fault:?}"))?;
        fixture.write_marker().await?;
        let node = fixture.node_index().await?;
        let started = Instant::now();
        testbed.inject(fault, node, &fixture.instance).await?;
        // This write either succeeds before the fault is detected, or fails.
        drop(fixture.write_marker().await);
        if fault != Fault::GuardPaused {
            let has_moved =
                async || fixture.node_index().await.ok().filter(|current| *current != node).map(drop);
            let result = wait_for("an instance to be rescheduled", RESCHEDULE_TIMEOUT, has_moved).await;
            result.with_context(|| format!("after fault {fault:?}"))?;
        }
        let move_time = started.elapsed();
        let boot_time = fixture.wait_for_reboot().await.with_context(|| format!("after fault {fault:?}"))?;
        fixture.verify_markers().await.with_context(|| format!("after fault {fault:?}"))?;
        print_note(&format!(
            "{fault:?}: rescheduled after {move_time:.1?}, and booted {boot_time:.1?} later"
        ));
        testbed.recover(fault, node).await?;
    }
    monitor.ensure_never_ran_twice()
}

impl Testbed {
    async fn inject(&mut self, fault: Fault, node: usize, instance: &str) -> Result<()> {
        match fault {
            Fault::NodeCrash => {
                // Spare PrismNET's process, which stands in for the node's own infrastructure.
                let prismnet_pid = self.nets.processes[node].pid();
                let mut processes = Namespace::named(self.nets.network.namespace(node)?)?.processes()?;
                processes.retain(|pid| *pid != prismnet_pid);
                kill_and_wait(&processes).await?;
                self.processes[node].kill_9()
            }
            Fault::Partition => self.set_links(node, "down"),
            Fault::ProcessPaused => self.processes[node].signal(Signal::SIGSTOP),
            Fault::GuardPaused => signal_guard(instance, Signal::SIGSTOP),
        }
    }

    async fn recover(&mut self, fault: Fault, node: usize) -> Result<()> {
        match fault {
            Fault::NodeCrash => {
                self.processes[node] = self.launch(node)?;
                self.wait_until_ready(node).await
            }
            Fault::Partition => self.set_links(node, "up"),
            Fault::ProcessPaused => self.processes[node].signal(Signal::SIGCONT),
            Fault::GuardPaused => Ok(()),
        }
    }

    /// Sets all of a node's links `up` or `down`.
    fn set_links(&self, node: usize, state: &str) -> Result<()> {
        ensure!(node != CLIENT_NODE, "the client's node must stay connected");
        for device in ["lo", "eth0"] {
            self.nets.run_on_node(node, &format!("ip link set {device} {state}"))?;
        }
        Ok(())
    }
}
