//! Restartable service processes, and the configuration common to all services.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use metadata_store::Backend;
use nix::sys::signal::Signal;
use photon_runtime::client::BearerToken;
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::{
    backend::{MetadataBackend, START_TIMEOUT},
    schemas::ServiceSchema,
};
use crate::{
    cloud::{binary, is_ready},
    faults::{cluster::CLUSTER, load::TIMEOUT},
    process::{Process, ensure_running, kill_and_describe, spawn},
    wait::Timeout,
};

/// Service-specific configuration entries.
type Settings = Vec<(&'static str, Value)>;

/// A restartable process that is killed on drop.
#[derive(Debug)]
pub(in crate::faults) struct Program {
    process: Process,
    command: Vec<String>,
    log: PathBuf,
}

impl Program {
    pub(super) fn start(command: Vec<String>, log: &Path) -> Result<Self> {
        Ok(Self { process: spawn(&command, log)?, command, log: log.to_owned() })
    }

    pub(in crate::faults) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Kills the process with SIGKILL and returns a description of its exit.
    pub(in crate::faults) fn kill_9(&mut self) -> Result<String> {
        kill_and_describe(&mut self.process)
    }

    /// Sends SIGKILL without waiting, because a traced process cannot be reaped until its tracer has handled
    /// the exit.
    pub(in crate::faults) fn kill_without_waiting(&self) -> Result<()> {
        self.process.signal(Signal::SIGKILL)
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub(super) fn stop(&mut self) -> Result<()> {
        self.process.terminate().map(drop)
    }

    /// Starts the process again after it has exited.
    pub(in crate::faults) fn restart(&mut self) -> Result<()> {
        self.process = spawn(&self.command, &self.log)?;
        Ok(())
    }

    /// Fails with the end of the log if the process has exited.
    pub(super) fn ensure_running(&mut self) -> Result<()> {
        ensure_running(&mut self.process)
    }
}

/// The loopback address with this port.
pub(super) fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Returns a channel and the operator's token for each API port.
pub(super) fn apis(metadata: &MetadataBackend, ports: &[u16]) -> Result<Vec<(Channel, BearerToken)>> {
    let credentials = metadata.plan.credentials()?;
    let api = |port: &u16| {
        let endpoint = credentials.endpoint(&format!("https://{}", address(*port)))?.timeout(TIMEOUT);
        Ok::<_, anyhow::Error>((endpoint.connect_lazy(), credentials.bearer()))
    };
    ports.iter().map(api).collect()
}

/// Renders a service's configuration, with the API on `port` and the admin endpoint on `port + 1`.
pub(super) fn configuration(
    metadata: &MetadataBackend,
    schema: ServiceSchema,
    port: u16,
    dir: &Path,
    settings: Settings,
) -> Result<String> {
    let files = metadata.identity(schema.namespace.name)?;
    let (cert, key) = files.identity.context("missing certificate")?;
    let ca = files.ca.context("missing CA")?;
    // Not on the faulty disk: uploads are rejected below 1 GiB of free space.
    let data_dir = dir.join(format!("{}-{port}", schema.namespace.name));
    let mut config = json!({
        "data_dir": data_dir,
        "server": { "listen": address(port), "admin_listen": address(port + 1) },
        "tls": { "cert": cert, "key": key, "ca": ca },
        "auth": { "cluster": CLUSTER, "tokens_file": metadata.plan.tokens() },
        "metadata": metadata.config(schema.namespace),
    });
    for (name, value) in settings {
        config[name] = value;
    }
    Ok(config.to_string())
}

/// Starts one process per port and waits until all are ready. An embedded store cannot be shared, so it gets
/// only one process.
pub(super) async fn start_processes(
    metadata: &MetadataBackend,
    schema: ServiceSchema,
    ports: &[u16],
    dir: &Path,
    settings: impl Fn(u16) -> Settings,
) -> Result<Vec<Program>> {
    let name = schema.namespace.name;
    let binary = binary(name)?.display().to_string();
    let description = format!("{name} to be ready");
    let ports = if metadata.backend == Backend::Embedded { &ports[..1] } else { ports };
    let mut programs = Vec::new();
    for &port in ports {
        let config = dir.join(format!("{name}-{port}.json"));
        fs::write(&config, configuration(metadata, schema, port, dir, settings(port))?)?;
        let command = vec![binary.clone(), "--config".to_owned(), config.display().to_string()];
        programs.push(Program::start(command, &dir.join(format!("{name}-{port}.log")))?);
    }
    let timeout = Timeout::new(&description, START_TIMEOUT);
    for (program, port) in programs.iter_mut().zip(ports) {
        while !is_ready(port + 1).await {
            program.ensure_running()?;
            timeout.tick().await?;
        }
    }
    Ok(programs)
}
