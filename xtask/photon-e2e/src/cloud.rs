//! A test cloud of real processes in its own directory, on free loopback ports, with the same mTLS setup as
//! `photon up`.
//!
//! Binaries are taken from this executable's directory. Dropping the cloud kills its processes.

mod balancers;
mod callers;
mod hosts;
mod nets;

use std::{
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use photon_up::layout;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

pub(crate) use self::callers::database;
use crate::{
    etcd::Certificates,
    ports,
    process::{Process, spawn},
    wait::{Timeout, wait_for},
};

const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Covers both the startup of all nodes and the election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The cloud's name in its private context file.
const CONTEXT: &str = "e2e";

/// The metadata store backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Backend {
    /// A FlareDB cluster.
    Flaredb,
    /// A store embedded in the service's process.
    Embedded,
    /// A ChainFire or etcd cluster.
    Chainfire,
}

/// The services of a test cloud and their settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    /// FlareDB runs only with [`Backend::Flaredb`], unless [`Layout::force_flaredb`] is set.
    pub(crate) backend: Backend,
    /// Runs FlareDB even with another backend.
    pub(crate) force_flaredb: bool,
    /// The number of FlareDB nodes.
    pub(crate) nodes: usize,
    /// For [`Backend::Chainfire`], the client ports of the separately started cluster.
    pub(crate) chainfire_ports: [u16; 3],
    /// Whether FlashDNS runs.
    pub(crate) dns: bool,
    /// The number of FlashDNS UDP threads, or 0 for one per core.
    pub(crate) dns_workers: usize,
    /// The number of LightningSTOR processes.
    pub(crate) objects: usize,
    /// Extra TOML for LightningSTOR's configuration.
    pub(crate) objects_config: &'static str,
    /// The number of FiberLB processes.
    pub(crate) balancers: usize,
    /// Worker threads per FiberLB process, or 0 for one per core.
    pub(crate) balancer_workers: usize,
    /// The number of PrismNET processes.
    pub(crate) nets: usize,
    /// Whether PrismNET and PlasmaVMC attach ports and run instances. They then modify network interfaces and
    /// must run in network namespaces.
    pub(crate) has_node_agents: bool,
    /// The number of PlasmaVMC processes.
    pub(crate) hosts: usize,
    /// Extra TOML for PlasmaVMC's `[node]` section.
    pub(crate) host_node_config: &'static str,
    /// Services that get a certificate besides FlareDB and FlashDNS.
    pub(crate) services: &'static [&'static str],
    /// Extra TOML for FlareDB's configuration.
    pub(crate) flaredb_config: &'static str,
    /// A command prefix for every process, such as `taskset -c 0`.
    pub(crate) wrapper: &'static [&'static str],
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            backend: Backend::Flaredb,
            force_flaredb: false,
            nodes: 1,
            chainfire_ports: [0; 3],
            dns: true,
            dns_workers: 0,
            objects: 0,
            objects_config: "",
            balancers: 0,
            balancer_workers: 0,
            nets: 0,
            has_node_agents: false,
            hosts: 0,
            host_node_config: "",
            services: &[],
            flaredb_config: "",
            wrapper: &[],
        }
    }
}

/// A running cloud. Its processes are killed on drop.
#[derive(Debug)]
pub(crate) struct Cloud {
    layout: layout::Layout,
    wrapper: &'static [&'static str],
    host_node_config: &'static str,
    /// Each planned process and its running instance, if any. FlareDB's nodes come first.
    processes: Vec<(layout::Process, Option<Process>)>,
}

impl Cloud {
    /// Writes credentials and configuration under `dir`, starts all processes and waits until they are ready.
    pub(crate) async fn start(dir: &Path, spec: Layout) -> Result<Self> {
        let mut cloud = Self::prepare(dir, spec)?;
        let first_host = cloud.processes.len() - cloud.layout.hosts.len();
        for index in 0..first_host {
            cloud.start_node(index)?;
        }
        cloud.ready().await?;
        cloud.prepare_hosts()?;
        for index in first_host..cloud.processes.len() {
            cloud.start_node(index)?;
        }
        cloud.ready().await?;
        Ok(cloud)
    }

    /// Writes credentials and configuration under `dir` without starting anything. PlasmaVMC is configured
    /// later, by [`Cloud::prepare_hosts`].
    pub(crate) fn prepare(dir: &Path, spec: Layout) -> Result<Self> {
        let layout = plan(dir, spec)?;
        layout.mark_new_clusters()?;
        for arguments in layout.credential_commands() {
            photon(&layout, &arguments)?;
        }
        photon(&layout, &layout.context_command(CONTEXT))?;
        layout.write_configs()?;
        for node in &layout.databases {
            let mut config =
                File::options().append(true).open(layout.config(&format!("flaredb-{}", node.id)))?;
            config.write_all(spec.flaredb_config.as_bytes())?;
        }
        for storage in &layout.storage {
            let mut config = File::options().append(true).open(layout.config(&storage.name()))?;
            config.write_all(spec.objects_config.as_bytes())?;
        }
        let processes = layout.processes().into_iter().map(|process| (process, None)).collect();
        Ok(Self { layout, wrapper: spec.wrapper, host_node_config: spec.host_node_config, processes })
    }

    /// Starts the stopped process at `index`. FlareDB's nodes have the lowest indexes.
    pub(crate) fn start_node(&mut self, index: usize) -> Result<()> {
        let started = self.start_another(index)?;
        self.processes[index].1 = Some(started);
        Ok(())
    }

    /// Like [`Cloud::start_node`], with the binary of another build.
    pub(crate) fn start_node_from(&mut self, index: usize, binary: &Path) -> Result<()> {
        let started = self.spawn(index, binary)?;
        self.processes[index].1 = Some(started);
        Ok(())
    }

    /// Spawns another process with the configuration at `index`, without tracking it.
    pub(crate) fn start_another(&self, index: usize) -> Result<Process> {
        let (planned, _running) = self.processes.get(index).context("there is no such process")?;
        self.spawn(index, &binary(planned.binary)?)
    }

    fn spawn(&self, index: usize, binary: &Path) -> Result<Process> {
        let (planned, _running) = self.processes.get(index).context("there is no such process")?;
        let binary = binary.display().to_string();
        let mut args: Vec<&str> = self.wrapper.to_vec();
        args.push(&binary);
        args.extend(planned.arguments.iter().map(String::as_str));
        spawn(&args, &planned.log)
    }

    /// Replaces the running process at `index` and returns the old one.
    pub(crate) fn replace_node(&mut self, index: usize, process: Process) -> Result<Process> {
        let replaced = self.take(index)?;
        self.processes[index].1 = Some(process);
        Ok(replaced)
    }

    /// Starts a FlareDB node again and waits until it is ready.
    pub(crate) async fn restart(&mut self, node: usize) -> Result<()> {
        self.start_node(node)?;
        self.ready().await
    }

    /// Waits until every started process is ready. An error includes the end of the process's log.
    pub(crate) async fn ready(&mut self) -> Result<()> {
        for (planned, running) in &mut self.processes {
            let Some(process) = running else { continue };
            let result = wait_until_ready(process, planned.admin_port).await;
            result.with_context(|| {
                format!("{} is not ready; its log ends with:\n{}", planned.name, process.log_tail())
            })?;
        }
        Ok(())
    }

    /// Kills a process with SIGKILL.
    pub(crate) fn kill_9(&mut self, node: usize) -> Result<()> {
        self.take(node)?.kill_9()
    }

    /// Sends SIGTERM to a process and waits for it to exit successfully.
    pub(crate) fn stop_node(&mut self, node: usize) -> Result<()> {
        let mut process = self.take(node)?;
        let status = process.terminate()?;
        ensure!(status.success(), "the process exited with {status} after SIGTERM: {}", process.log_tail());
        Ok(())
    }

    /// Returns a process's exit status, or `None` if it is still running.
    pub(crate) fn node_exit_status(&mut self, node: usize) -> Result<Option<ExitStatus>> {
        let (_, running) = self.processes.get_mut(node).context("there is no such process")?;
        running.as_mut().context("the process was never started")?.ended()
    }

    fn take(&mut self, node: usize) -> Result<Process> {
        let (planned, running) = self.processes.get_mut(node).context("there is no such process")?;
        running.take().with_context(|| format!("{} is not running", planned.name))
    }

    /// Waits for a FlareDB node to report itself as leader, and returns its index.
    pub(crate) async fn leader(&self) -> Result<usize> {
        wait_for("a leader", LEADER_TIMEOUT, async || self.leader_now().await).await
    }

    /// Runs `photon` as the operator and returns its stdout. A non-zero exit is an error that includes
    /// stderr.
    pub(crate) fn photon(&self, arguments: &[&str]) -> Result<String> {
        photon(&self.layout, arguments)
    }

    /// FlashDNS's query port.
    pub(crate) fn dns_port(&self) -> u16 {
        self.layout.dns.map_or(0, |dns| dns.dns_port)
    }

    /// The S3 endpoint of the first LightningSTOR process.
    pub(crate) fn s3_endpoint(&self) -> String {
        self.s3_endpoint_of(0)
    }

    /// The S3 endpoint of a LightningSTOR process.
    pub(crate) fn s3_endpoint_of(&self, process: usize) -> String {
        format!("http://127.0.0.1:{}", self.layout.storage.get(process).map_or(0, |storage| storage.s3_port))
    }

    /// A FlareDB node's gRPC port.
    pub(crate) fn database_port(&self, node: usize) -> u16 {
        self.layout.databases.get(node).map_or(0, |node| node.port)
    }

    /// A FlareDB node's admin port, which serves `/readyz`.
    pub(crate) fn admin_port(&self, node: usize) -> u16 {
        self.layout.databases.get(node).map_or(0, |node| node.admin_port)
    }

    /// A FlareDB node's configuration file.
    pub(crate) fn config_file(&self, node: usize) -> PathBuf {
        self.layout.config(&format!("flaredb-{}", node + 1))
    }

    /// A FlareDB node's certificate and key.
    pub(crate) fn certificate(&self, node: usize) -> (PathBuf, PathBuf) {
        self.layout.certificate("flaredb", &(node + 1).to_string())
    }

    /// The certificates of the first `nodes` FlareDB nodes, for other servers that this cloud's clients
    /// should trust.
    pub(crate) fn certificates(&self, nodes: usize) -> Certificates {
        Certificates { ca: self.ca(), nodes: (0..nodes).map(|node| self.certificate(node)).collect() }
    }

    /// The certificate and key of one of [`Layout::services`]. Any number of servers can share them.
    pub(crate) fn certificates_of(&self, service: &str) -> Certificates {
        Certificates { ca: self.ca(), nodes: vec![self.layout.certificate(service, "1")] }
    }

    /// Starts `photon` in the background, as the operator.
    pub(crate) fn start_photon(&self, arguments: &[&str], log: &Path) -> Result<Process> {
        let contexts = format!("PHOTON_CONFIG={}", self.contexts().display());
        let photon = binary("photon")?.display().to_string();
        let args = [&[contexts.as_str(), photon.as_str()], arguments].concat();
        Process::start("/usr/bin/env", &args, log)
    }

    /// The cloud's private `photon` context file.
    pub(crate) fn contexts(&self) -> PathBuf {
        contexts(&self.layout)
    }

    /// The path of the operator's token.
    pub(crate) fn token_file(&self) -> PathBuf {
        self.layout.admin_token()
    }

    /// The CA's certificate.
    pub(crate) fn ca(&self) -> PathBuf {
        self.layout.ca()
    }

    /// A FlareDB node's log.
    pub(crate) fn log_file(&self, node: usize) -> PathBuf {
        self.processes.get(node).map(|(planned, _)| planned.log.clone()).unwrap_or_default()
    }

    /// All running processes.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().filter_map(|(_, running)| running.as_ref())
    }

    /// The PIDs of the running FlareDB nodes.
    pub(crate) fn database_pids(&self) -> Vec<u32> {
        let databases = self.processes.iter().take(self.layout.databases.len());
        databases.filter_map(|(_, running)| running.as_ref()).map(Process::pid).collect()
    }
}

/// Assigns free ports to the requested processes.
fn plan(dir: &Path, spec: Layout) -> Result<layout::Layout> {
    let has_databases = spec.force_flaredb || spec.backend == Backend::Flaredb;
    let nodes = if has_databases { spec.nodes } else { 0 };
    let others = spec.objects + spec.balancers + spec.nets + spec.hosts;
    let mut ports = ports::free(2 * nodes + 3 + 3 * others)?.into_iter();
    let mut port = || ports.next().context("too few ports were found");
    let mut databases = Vec::new();
    for id in (1..).take(nodes) {
        databases.push(layout::Database { id, port: port()?, admin_port: port()? });
    }
    let dns =
        layout::Dns { port: port()?, admin_port: port()?, dns_port: port()?, workers: spec.dns_workers };
    let mut storage = Vec::new();
    for id in (1..).take(spec.objects) {
        storage.push(layout::Storage { id, port: port()?, admin_port: port()?, s3_port: port()? });
    }
    let mut balancers = Vec::new();
    for id in (1..).take(spec.balancers) {
        let workers = spec.balancer_workers;
        let api_port = port()?;
        let admin_port = port()?;
        let octavia_port = port()?;
        balancers.push(layout::Balancer { id, port: api_port, admin_port, octavia_port, workers });
    }
    let mut nets = Vec::new();
    for id in (1..).take(spec.nets) {
        let api_port = port()?;
        let admin_port = port()?;
        let neutron_port = port()?;
        let has_machine = spec.has_node_agents;
        nets.push(layout::Net { id, port: api_port, admin_port, neutron_port, has_machine });
    }
    let mut hosts = Vec::new();
    for id in (1..).take(spec.hosts) {
        let api_port = port()?;
        let admin_port = port()?;
        let ec2_port = port()?;
        let has_machine = spec.has_node_agents;
        // The port is unique on this host, so the UID range derived from it is too.
        let first_user = layout::FIRST_USER + layout::USERS * u32::from(api_port - ports::PORT_RANGE.start);
        hosts.push(layout::Host { id, port: api_port, admin_port, ec2_port, has_machine, first_user });
    }
    Ok(layout::Layout {
        databases,
        key_ports: if spec.backend == Backend::Chainfire {
            spec.chainfire_ports.to_vec()
        } else {
            Vec::new()
        },
        dns: spec.dns.then_some(dns),
        storage,
        balancers,
        nets,
        hosts,
        services: spec.services.iter().map(|&service| service.to_owned()).collect(),
        ..layout::Layout::empty(dir)
    })
}

/// Returns the path of a workspace binary, which is built into the same directory as this one.
pub(crate) fn binary(name: &str) -> Result<PathBuf> {
    let path = std::env::current_exe()?.with_file_name(name);
    ensure!(path.exists(), "{} is not built; cargo xtask e2e and cargo xtask bench build it", path.display());
    Ok(path)
}

fn contexts(layout: &layout::Layout) -> PathBuf {
    layout.folder.join("contexts.toml")
}

fn photon<A: AsRef<std::ffi::OsStr>>(layout: &layout::Layout, arguments: &[A]) -> Result<String> {
    let output = Command::new(binary("photon")?)
        .args(arguments)
        .env("PHOTON_CONFIG", contexts(layout))
        .output()
        .context("cannot run photon")?;
    let args = arguments.iter().map(|arg| arg.as_ref().to_string_lossy()).collect::<Vec<_>>().join(" ");
    if !output.status.success() {
        bail!("photon {args} ended with {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?)
}

async fn wait_until_ready(process: &mut Process, admin_port: u16) -> Result<()> {
    let timeout = Timeout::new("the process to be ready", READY_TIMEOUT);
    while let Err(reason) = readiness(admin_port).await {
        if let Some(status) = process.ended()? {
            bail!("the process exited with {status}");
        }
        timeout.tick().await.with_context(|| format!("readiness probe: {reason:#}"))?;
    }
    Ok(())
}

/// Whether `/readyz` returns 200.
pub(crate) async fn is_ready(port: u16) -> bool {
    readiness(port).await.is_ok()
}

/// Probes `/readyz`. If the process is not ready, the error contains the response body.
async fn readiness(port: u16) -> Result<()> {
    let response = timeout(PROBE_TIMEOUT, probe(port, "/readyz")).await.context("timed out")??;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    ensure!(head.starts_with("HTTP/1.1 200"), "{}", body.trim());
    Ok(())
}

async fn probe(port: u16, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
