//! A machine dies, is cut off or loses its process, and the guard of a guest sleeps. Each time the guest runs again soon, with every block that it has
//! flushed, and at no moment it runs twice.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    Run,
    fixture::Fixture,
    guest::Files,
    process_monitor::{ProcessMonitor, signal_guard},
    say,
    testbed::Testbed,
};
use crate::{isolated::Isolated, namespace::Namespace, wait::wait_for};

const WATCHER: usize = 2;
/// How long it takes until the instance is at another machine. Its guest boots then.
const MOVED_WITHIN: Duration = Duration::from_secs(15);

/// What happens to the machine of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Dies,
    IsCutOff,
    ProcessIsStopped,
    /// The machine ends the guest by itself, and starts it again.
    GuardIsStopped,
}

pub(in crate::scenarios) async fn lost_machines_guests_run_elsewhere_and_never_twice(run: Run) -> Result<()> {
    let files = Files::make(run.folder.join("guest"))?;
    let files = [files.kernel, files.initramfs];
    Isolated::start(move || lose(run, files)).outcome().await
}

async fn lose(run: Run, files: [PathBuf; 2]) -> Result<()> {
    let mut site = Testbed::start(run.folder).await?;
    let mut town = Fixture::found(&mut site, files, WATCHER, true).await?;
    let sentry = ProcessMonitor::new(&town.instance);
    for fault in [Fault::GuardIsStopped, Fault::Dies, Fault::ProcessIsStopped, Fault::IsCutOff] {
        town.has_copy().await.with_context(|| format!("before the machine {fault:?}"))?;
        town.write().await?;
        let (home, started) = (town.home().await?, Instant::now());
        site.suffer(fault, home, &town.instance)?;
        // This is written while nobody knows yet, or not at all.
        drop(town.write().await);
        if fault != Fault::GuardIsStopped {
            let is_elsewhere = async || town.home().await.ok().filter(|now| *now != home).map(drop);
            let moved = wait_for("an instance to be elsewhere", MOVED_WITHIN, is_elsewhere).await;
            moved.with_context(|| format!("its machine {fault:?}"))?;
        }
        let moved = started.elapsed();
        let booted = town.boots_again().await.with_context(|| format!("its machine {fault:?}"))?;
        town.remembers().await.with_context(|| format!("its machine {fault:?}"))?;
        say(&format!("{fault:?}: elsewhere after {moved:.1?}, and booted {booted:.1?} later"));
        site.recover(fault, home).await?;
    }
    sentry.ensure_never_twice()
}

impl Testbed {
    fn suffer(&mut self, fault: Fault, machine: usize, instance: &str) -> Result<()> {
        match fault {
            Fault::Dies => {
                // PrismNET's process stands for what the machine has of its own.
                let spared = self.nets.processes[machine].pid();
                for pid in Namespace::named(self.nets.network.namespace(machine)?)?.processes()? {
                    if pid != spared {
                        // It may have ended with another one.
                        kill(Pid::from_raw(i32::try_from(pid)?), Signal::SIGKILL).ok();
                    }
                }
                self.processes[machine].kill_9()
            }
            Fault::IsCutOff => self.link(machine, "down"),
            Fault::ProcessIsStopped => self.processes[machine].signal(Signal::SIGSTOP),
            Fault::GuardIsStopped => signal_guard(instance, Signal::SIGSTOP),
        }
    }

    async fn recover(&mut self, fault: Fault, machine: usize) -> Result<()> {
        match fault {
            Fault::Dies => {
                self.processes[machine] = self.launch(machine)?;
                self.until_ready(machine).await
            }
            Fault::IsCutOff => self.link(machine, "up"),
            Fault::ProcessIsStopped => self.processes[machine].signal(Signal::SIGCONT),
            Fault::GuardIsStopped => Ok(()),
        }
    }

    /// Connects a machine with everybody else, or with nobody.
    fn link(&self, machine: usize, state: &str) -> Result<()> {
        ensure!(machine != WATCHER, "nobody would see what happens");
        for device in ["lo", "eth0"] {
            self.nets.on(machine, &format!("ip link set {device} {state}"))?;
        }
        Ok(())
    }
}
