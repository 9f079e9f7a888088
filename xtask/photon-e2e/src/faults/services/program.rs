//! Processes of services, which can be started again as they were, and what the configurations of all services have in common.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use metadata_store::Backend;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use photon_runtime::client::BearerToken;
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::{
    backend::{Home, STARTED_AT_MOST},
    forms::Form,
};
use crate::{
    cloud::{binary, is_ready},
    faults::{cluster::CLUSTER, load::TIMEOUT},
    process::Process,
    wait::Timeout,
};

/// Settings that only one service has.
type Settings = Vec<(&'static str, Value)>;

/// The process; it ends with this value.
#[derive(Debug)]
pub(in crate::faults) struct Program {
    process: Process,
    words: Vec<String>,
    log: PathBuf,
}

impl Program {
    /// Starts it.
    ///
    /// # Errors
    /// When it is not there.
    pub(super) fn start(words: Vec<String>, log: &Path) -> Result<Self> {
        Ok(Self { process: launch(&words, log)?, words, log: log.to_owned() })
    }

    /// Its id.
    pub(in crate::faults) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// SIGKILL; returns how it ended.
    ///
    /// # Errors
    /// When it cannot be waited for.
    pub(in crate::faults) fn kill_9(&mut self) -> Result<String> {
        self.process.kill_9()?;
        let status = self.process.ended()?.context("it did not end")?;
        Ok(format!("pid {} ended by {status}", self.pid()))
    }

    /// SIGKILL, without waiting for the end: what is traced ends only when its tracer has seen it.
    ///
    /// # Errors
    /// When it does not run.
    pub(in crate::faults) fn strike(&self) -> Result<()> {
        Ok(kill(Pid::from_raw(i32::try_from(self.pid())?), Signal::SIGKILL)?)
    }

    /// SIGTERM, and waits for the end.
    ///
    /// # Errors
    /// When it does not end in time.
    pub(super) fn stop(&mut self) -> Result<()> {
        self.process.terminate().map(drop)
    }

    /// Starts it again once it has ended.
    ///
    /// # Errors
    /// When it cannot be started.
    pub(in crate::faults) fn run(&mut self) -> Result<()> {
        self.process = launch(&self.words, &self.log)?;
        Ok(())
    }

    /// Fails with its last words if it has ended.
    ///
    /// # Errors
    /// Then.
    pub(super) fn lives(&mut self) -> Result<()> {
        let ended = self.process.ended()?;
        ended.map_or(Ok(()), |status| {
            Err(anyhow::anyhow!("it ended with {status}; its last words:\n{}", self.process.last_words()))
        })
    }
}

fn launch(words: &[String], log: &Path) -> Result<Process> {
    let (program, arguments) = words.split_first().context("there is nothing to start")?;
    Process::start(program, arguments, log)
}

/// Where a process answers.
pub(super) fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// The control APIs at these ports, and the operator's token.
///
/// # Errors
/// When the credentials cannot be used.
pub(super) fn apis(home: &Home, ports: &[u16]) -> Result<Vec<(Channel, BearerToken)>> {
    let credentials = home.plan.credentials()?;
    let api = |port: &u16| {
        let endpoint = credentials.endpoint(&format!("https://{}", address(*port)))?.timeout(TIMEOUT);
        Ok::<_, anyhow::Error>((endpoint.connect_lazy(), credentials.bearer()))
    };
    ports.iter().map(api).collect()
}

/// The text of a configuration. The process keeps its records at home; its control API is at this port, and `/readyz` one above it.
///
/// # Errors
/// When the service gets no certificate.
pub(super) fn configuration(
    home: &Home,
    form: Form,
    port: u16,
    folder: &Path,
    own: Settings,
) -> Result<String> {
    let files = home.identity(form.namespace.name)?;
    let (cert, key) = files.identity.context("a certificate was issued")?;
    let ca = files.ca.context("a CA was made")?;
    // Not on the faulty disk: uploads are rejected below 1 GiB of free space.
    let data_dir = folder.join(format!("{}-{port}", form.namespace.name));
    let mut config = json!({
        "data_dir": data_dir,
        "server": { "listen": address(port), "admin_listen": address(port + 1) },
        "tls": { "cert": cert, "key": key, "ca": ca },
        "auth": { "cluster": CLUSTER, "tokens_file": home.plan.tokens() },
        "metadata": home.config(form.namespace),
    });
    for (name, value) in own {
        config[name] = value;
    }
    Ok(config.to_string())
}

/// Starts a service's process at each of these ports, and waits until all are ready. Of those that have their records themselves there is one:
/// it shares them with nobody.
///
/// # Errors
/// When one is not built, or is not ready in time; with its last words.
pub(super) async fn serving(
    home: &Home,
    form: Form,
    ports: &[u16],
    folder: &Path,
    own: impl Fn(u16) -> Settings,
) -> Result<Vec<Program>> {
    let name = form.namespace.name;
    let (binary, waited_for) = (binary(name)?.display().to_string(), format!("{name} to be ready"));
    let ports = if home.backend == Backend::Embedded { &ports[..1] } else { ports };
    let mut programs = Vec::new();
    for &port in ports {
        let config = folder.join(format!("{name}-{port}.json"));
        fs::write(&config, configuration(home, form, port, folder, own(port))?)?;
        let words = vec![binary.clone(), "--config".to_owned(), config.display().to_string()];
        programs.push(Program::start(words, &folder.join(format!("{name}-{port}.log")))?);
    }
    let patience = Timeout::new(&waited_for, STARTED_AT_MOST);
    for (program, port) in programs.iter_mut().zip(ports) {
        while !is_ready(port + 1).await {
            program.lives()?;
            patience.look_again().await?;
        }
    }
    Ok(programs)
}
