//! Runs processes of a stopped node for the duration of a restore.

use std::{
    mem,
    sync::PoisonError,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::{Admin, START_TIMEOUT};
use crate::{layout, process::Process, readiness};

impl Admin {
    /// Starts a service with extra arguments, unless this handle already runs it. Returns when the service
    /// listens, which may be before it is ready.
    pub fn start_service(&self, binary: &str, options: &[&str]) -> Result<()> {
        let mut services = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        if services.iter().any(|(name, _)| *name == binary) {
            return Ok(());
        }
        let spec = self.layout.processes().into_iter().find(|process| process.binary == binary);
        let mut spec = spec.with_context(|| format!("this node has no {binary}"))?;
        spec.arguments.extend(options.iter().map(|option| (*option).to_owned()));
        let mut process = self.spawn(&spec)?;
        let address = spec.endpoint.trim_start_matches("https://");
        wait_for_start(&spec, &mut process, || std::net::TcpStream::connect(address).is_ok())?;
        services.push((spec.binary, process));
        Ok(())
    }

    /// Starts this node's members of both stores, and waits for their quorum.
    pub fn start_stores(&mut self) -> Result<()> {
        let mut specs = self.layout.processes();
        specs.retain(|spec| matches!(spec.binary, "chainfire" | "flaredb"));
        let mut processes = specs.iter().map(|spec| self.spawn(spec)).collect::<Result<Vec<_>>>()?;
        for (spec, process) in specs.iter().zip(&mut processes) {
            wait_for_start(spec, process, || readiness::is_ready(spec.admin_port))?;
        }
        self.databases.extend(processes);
        Ok(())
    }

    /// Drains the services, in the reverse order of their start.
    pub(crate) fn stop_services(&mut self) -> Result<()> {
        let services = mem::take(self.services.get_mut().unwrap_or_else(PoisonError::into_inner));
        services.into_iter().rev().try_for_each(|(_, mut process)| process.terminate().map(drop))
    }

    fn spawn(&self, spec: &layout::Process) -> Result<Process> {
        Process::start(&self.binaries.path(spec.binary).to_string_lossy(), &spec.arguments, &spec.log)
    }
}

fn wait_for_start(spec: &layout::Process, process: &mut Process, is_up: impl Fn() -> bool) -> Result<()> {
    let started = Instant::now();
    while !is_up() {
        let is_starting = process.ended()?.is_none() && started.elapsed() < START_TIMEOUT;
        ensure!(is_starting, "{} did not start. Last log lines:\n{}", spec.name, process.log_tail());
        sleep(Duration::from_millis(50));
    }
    Ok(())
}
