//! A cloud of real processes in a folder of its own, on free loopback ports, with mTLS as `photon up` sets it up.
//!
//! The binaries are those that lie beside this one. Whatever was started ends with the value.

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
    process::Process,
    wait::{Timeout, wait_for},
};

/// How long a process may take from its start until it is ready.
const READY_AT_MOST: Duration = Duration::from_secs(30);
/// How long an election may take, with the starts of all nodes before it.
const LEADER_AT_MOST: Duration = Duration::from_secs(20);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Name of the cloud in the context file that it has to itself.
const CONTEXT: &str = "e2e";

/// Where FlashDNS keeps its zones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Backend {
    /// In FlareDB.
    Flaredb,
    /// In its own process.
    Embedded,
    /// In ChainFire, or etcd.
    Chainfire,
}

/// What a cloud consists of.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    /// With any but [`Backend::Flaredb`], there are no FlareDB nodes at all, unless they are wanted all the same.
    pub(crate) backend: Backend,
    /// FlareDB nodes are there with any backend.
    pub(crate) databases: bool,
    /// FlareDB nodes.
    pub(crate) nodes: usize,
    /// With [`Backend::Chainfire`], the client ports of the cluster that is started elsewhere.
    pub(crate) key_ports: [u16; 3],
    /// Whether FlashDNS runs.
    pub(crate) dns: bool,
    /// UDP threads of FlashDNS; 0: one for each core.
    pub(crate) dns_workers: usize,
    /// Processes of LightningSTOR.
    pub(crate) objects: usize,
    /// More of their configuration, as TOML.
    pub(crate) objects_config: &'static str,
    /// Processes of FiberLB.
    pub(crate) balancers: usize,
    /// Threads that pass requests in each of them; 0: one for each core.
    pub(crate) balancer_workers: usize,
    /// Processes of PrismNET.
    pub(crate) nets: usize,
    /// Whether ports are plugged in there, and instances run. That changes interfaces, so such processes belong into network namespaces.
    pub(crate) net_machines: bool,
    /// Processes of PlasmaVMC.
    pub(crate) hosts: usize,
    /// More of their section `[node]`, as TOML.
    pub(crate) host_node: &'static str,
    /// Services that get a certificate besides FlareDB and FlashDNS.
    pub(crate) services: &'static [&'static str],
    /// More of the FlareDB nodes' configuration, as TOML.
    pub(crate) storage: &'static str,
    /// A command that every process is started by, e.g. `taskset -c 0`.
    pub(crate) wrapper: &'static [&'static str],
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            backend: Backend::Flaredb,
            databases: false,
            nodes: 1,
            key_ports: [0; 3],
            dns: true,
            dns_workers: 0,
            objects: 0,
            objects_config: "",
            balancers: 0,
            balancer_workers: 0,
            nets: 0,
            net_machines: false,
            hosts: 0,
            host_node: "",
            services: &[],
            storage: "",
            wrapper: &[],
        }
    }
}

/// A running cloud; its processes are killed when it goes away.
#[derive(Debug)]
pub(crate) struct Cloud {
    layout: layout::Layout,
    wrapper: &'static [&'static str],
    host_node: &'static str,
    /// Each process of the layout, in its order: first FlareDB's nodes.
    processes: Vec<(layout::Process, Option<Process>)>,
}

impl Cloud {
    /// Makes credentials and configuration below `folder`, starts everything and waits until it is ready.
    ///
    /// # Errors
    /// When a binary is not built, or a process does not become ready; with its last words.
    pub(crate) async fn start(folder: &Path, wanted: Layout) -> Result<Self> {
        let mut cloud = Self::prepare(folder, wanted)?;
        let first = cloud.processes.len() - cloud.layout.hosts.len();
        for number in 0..first {
            cloud.start_node(number)?;
        }
        cloud.ready().await?;
        cloud.prepare_hosts()?;
        for number in first..cloud.processes.len() {
            cloud.start_node(number)?;
        }
        cloud.ready().await?;
        Ok(cloud)
    }

    /// Makes credentials and configuration below `folder`, and starts nothing. PlasmaVMC's configuration comes later
    /// ([`Cloud::prepare_hosts`]).
    ///
    /// # Errors
    /// When a binary is not built, or refuses to make them.
    pub(crate) fn prepare(folder: &Path, wanted: Layout) -> Result<Self> {
        let layout = plan(folder, wanted)?;
        for arguments in layout.credential_commands() {
            photon(&layout, &arguments)?;
        }
        photon(&layout, &layout.context_command(CONTEXT))?;
        layout.write_configs()?;
        for node in &layout.databases {
            let mut config =
                File::options().append(true).open(layout.config(&format!("flaredb-{}", node.id)))?;
            config.write_all(wanted.storage.as_bytes())?;
        }
        for storage in &layout.storage {
            let mut config = File::options().append(true).open(layout.config(&storage.name()))?;
            config.write_all(wanted.objects_config.as_bytes())?;
        }
        let processes = layout.processes().into_iter().map(|process| (process, None)).collect();
        Ok(Self { layout, wrapper: wanted.wrapper, host_node: wanted.host_node, processes })
    }

    /// Starts a process that does not run; the FlareDB nodes come first.
    ///
    /// # Errors
    /// When its binary cannot be run.
    pub(crate) fn start_node(&mut self, number: usize) -> Result<()> {
        let started = self.start_another(number)?;
        self.processes[number].1 = Some(started);
        Ok(())
    }

    /// Starts a process beside the one that runs with the same configuration.
    ///
    /// # Errors
    /// When its binary cannot be run.
    pub(crate) fn start_another(&self, number: usize) -> Result<Process> {
        let (planned, _running) = self.processes.get(number).context("there is no such process")?;
        let binary = binary(planned.binary)?.display().to_string();
        let mut words: Vec<&str> = self.wrapper.to_vec();
        words.push(&binary);
        words.extend(planned.arguments.iter().map(String::as_str));
        let (program, arguments) = words.split_first().context("there is nothing to start")?;
        Process::start(program, arguments, &planned.log)
    }

    /// Has another process in the place of one that runs; returns that one.
    ///
    /// # Errors
    /// When it does not run.
    pub(crate) fn replace_node(&mut self, number: usize, process: Process) -> Result<Process> {
        let replaced = self.take(number)?;
        self.processes[number].1 = Some(process);
        Ok(replaced)
    }

    /// Starts a FlareDB node again and waits until it is ready.
    ///
    /// # Errors
    /// When it does not become ready; with its last words.
    pub(crate) async fn restart(&mut self, node: usize) -> Result<()> {
        self.start_node(node)?;
        self.ready().await
    }

    /// Waits until every process that was started is ready.
    ///
    /// # Errors
    /// When one has ended or is not ready in time; with its last words.
    pub(crate) async fn ready(&mut self) -> Result<()> {
        for (planned, running) in &mut self.processes {
            let Some(process) = running else { continue };
            let outcome = until_ready(process, planned.admin_port).await;
            outcome.with_context(|| {
                format!("{}, whose last words are:\n{}", planned.name, process.last_words())
            })?;
        }
        Ok(())
    }

    /// SIGKILL for a FlareDB node.
    ///
    /// # Errors
    /// When it does not run.
    pub(crate) fn kill_9(&mut self, node: usize) -> Result<()> {
        self.take(node)?.kill_9()
    }

    /// SIGTERM for a FlareDB node, and waits for its end.
    ///
    /// # Errors
    /// When it does not run, does not end in time, or does not end well.
    pub(crate) fn stop_node(&mut self, node: usize) -> Result<()> {
        let mut process = self.take(node)?;
        let status = process.terminate()?;
        ensure!(status.success(), "after SIGTERM it ended with {status}: {}", process.last_words());
        Ok(())
    }

    /// How a process ended, if it has.
    ///
    /// # Errors
    /// When it was never started, or the kernel does not say.
    pub(crate) fn node_ended(&mut self, node: usize) -> Result<Option<ExitStatus>> {
        let (_, running) = self.processes.get_mut(node).context("there is no such process")?;
        running.as_mut().context("it was never started")?.ended()
    }

    fn take(&mut self, node: usize) -> Result<Process> {
        let (planned, running) = self.processes.get_mut(node).context("there is no such process")?;
        running.take().with_context(|| format!("{} does not run", planned.name))
    }

    /// The node that leads, by its own word.
    ///
    /// # Errors
    /// When there is none in time.
    pub(crate) async fn leader(&self) -> Result<usize> {
        wait_for("a leader", LEADER_AT_MOST, async || self.leader_now().await).await
    }

    /// Runs `photon` as the operator; returns what it printed.
    ///
    /// # Errors
    /// When it ends with another code than 0; with what it said.
    pub(crate) fn photon(&self, arguments: &[&str]) -> Result<String> {
        photon(&self.layout, arguments)
    }

    /// The port that answers DNS.
    pub(crate) fn dns_port(&self) -> u16 {
        self.layout.dns.map_or(0, |dns| dns.dns_port)
    }

    /// Where S3 is spoken.
    pub(crate) fn s3_endpoint(&self) -> String {
        self.s3_endpoint_of(0)
    }

    /// Where one of LightningSTOR's processes speaks S3.
    pub(crate) fn s3_endpoint_of(&self, process: usize) -> String {
        format!("http://127.0.0.1:{}", self.layout.storage.get(process).map_or(0, |storage| storage.s3_port))
    }

    /// A FlareDB node's gRPC port.
    pub(crate) fn database_port(&self, node: usize) -> u16 {
        self.layout.databases.get(node).map_or(0, |node| node.port)
    }

    /// The port where a FlareDB node says whether it is ready.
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

    /// What so many other servers can identify themselves with, which clients of this cloud believe.
    pub(crate) fn certificates(&self, nodes: usize) -> Certificates {
        Certificates { ca: self.ca(), nodes: (0..nodes).map(|node| self.certificate(node)).collect() }
    }

    /// The certificate and key of one of the layout's other services, for as many servers as like.
    pub(crate) fn certificates_of(&self, service: &str) -> Certificates {
        Certificates { ca: self.ca(), nodes: vec![self.layout.certificate(service, "1")] }
    }

    /// A process that does what `photon` with these arguments does, as the operator.
    ///
    /// # Errors
    /// When it cannot be started.
    pub(crate) fn start_photon(&self, arguments: &[&str], log: &Path) -> Result<Process> {
        let contexts = format!("PHOTON_CONFIG={}", self.contexts().display());
        let photon = binary("photon")?.display().to_string();
        let words = [&[contexts.as_str(), photon.as_str()], arguments].concat();
        Process::start("/usr/bin/env", &words, log)
    }

    /// The context file of `photon` that the cloud has to itself.
    pub(crate) fn contexts(&self) -> PathBuf {
        contexts(&self.layout)
    }

    /// The operator's token, in a file.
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

    /// Every process that runs.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().filter_map(|(_, running)| running.as_ref())
    }

    /// The ids of the FlareDB nodes that run.
    pub(crate) fn database_pids(&self) -> Vec<u32> {
        self.processes().take(self.layout.databases.len()).map(Process::pid).collect()
    }
}

/// Finds free ports for what is wanted.
fn plan(folder: &Path, wanted: Layout) -> Result<layout::Layout> {
    let has_databases = wanted.databases || wanted.backend == Backend::Flaredb;
    let nodes = if has_databases { wanted.nodes } else { 0 };
    let others = wanted.objects + wanted.balancers + wanted.nets + wanted.hosts;
    let mut ports = ports::free(2 * nodes + 3 + 3 * others)?.into_iter();
    let mut port = || ports.next().context("too few ports were found");
    let mut databases = Vec::new();
    for id in (1..).take(nodes) {
        databases.push(layout::Database { id, port: port()?, admin_port: port()? });
    }
    let dns =
        layout::Dns { port: port()?, admin_port: port()?, dns_port: port()?, workers: wanted.dns_workers };
    let mut storage = Vec::new();
    for id in (1..).take(wanted.objects) {
        storage.push(layout::Storage { id, port: port()?, admin_port: port()?, s3_port: port()? });
    }
    let mut balancers = Vec::new();
    for id in (1..).take(wanted.balancers) {
        let workers = wanted.balancer_workers;
        let (own, admin_port, octavia_port) = (port()?, port()?, port()?);
        balancers.push(layout::Balancer { id, port: own, admin_port, octavia_port, workers });
    }
    let mut nets = Vec::new();
    for id in (1..).take(wanted.nets) {
        let (own, admin_port, neutron_port) = (port()?, port()?, port()?);
        let has_machine = wanted.net_machines;
        nets.push(layout::Net { id, port: own, admin_port, neutron_port, has_machine });
    }
    let mut hosts = Vec::new();
    for id in (1..).take(wanted.hosts) {
        let (own, admin_port, ec2_port) = (port()?, port()?, port()?);
        let has_machine = wanted.net_machines;
        // Nobody else has the port, and so nobody has the same users.
        let first_user = layout::FIRST_USER + layout::USERS * u32::from(own - ports::DRAWN_FROM.start);
        hosts.push(layout::Host { id, port: own, admin_port, ec2_port, has_machine, first_user });
    }
    Ok(layout::Layout {
        databases,
        key_ports: if wanted.backend == Backend::Chainfire { wanted.key_ports.to_vec() } else { Vec::new() },
        dns: wanted.dns.then_some(dns),
        storage,
        balancers,
        nets,
        hosts,
        services: wanted.services.iter().map(|&service| service.to_owned()).collect(),
        ..layout::Layout::empty(folder)
    })
}

/// One of our binaries; all are built together, into one folder.
pub(crate) fn binary(name: &str) -> Result<PathBuf> {
    let path = std::env::current_exe()?.with_file_name(name);
    ensure!(path.exists(), "{} is not built; cargo xtask e2e and cargo xtask bench build it", path.display());
    Ok(path)
}

/// The context file that a cloud has to itself.
fn contexts(layout: &layout::Layout) -> PathBuf {
    layout.folder.join("contexts.toml")
}

fn photon<A: AsRef<std::ffi::OsStr>>(layout: &layout::Layout, arguments: &[A]) -> Result<String> {
    let ran = Command::new(binary("photon")?)
        .args(arguments)
        .env("PHOTON_CONFIG", contexts(layout))
        .output()
        .context("photon cannot be run")?;
    let words = arguments.iter().map(|word| word.as_ref().to_string_lossy()).collect::<Vec<_>>().join(" ");
    if !ran.status.success() {
        bail!("photon {words} ended with {}: {}", ran.status, String::from_utf8_lossy(&ran.stderr));
    }
    Ok(String::from_utf8(ran.stdout)?)
}

async fn until_ready(process: &mut Process, admin_port: u16) -> Result<()> {
    let patience = Timeout::new("it to be ready", READY_AT_MOST);
    while let Err(doubt) = readiness(admin_port).await {
        if let Some(status) = process.ended()? {
            bail!("it ended with {status}");
        }
        patience.look_again().await.with_context(|| format!("it says {doubt:#}"))?;
    }
    Ok(())
}

/// Whether `/readyz` answers 200.
pub(crate) async fn is_ready(port: u16) -> bool {
    readiness(port).await.is_ok()
}

/// Asks `/readyz`.
///
/// # Errors
/// What the process says if it is not ready, or why it says nothing.
async fn readiness(port: u16) -> Result<()> {
    let answer = timeout(PROBE_TIMEOUT, probe(port, "/readyz")).await.context("nothing in time")??;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    ensure!(head.starts_with("HTTP/1.1 200"), "{}", body.trim());
    Ok(())
}

async fn probe(port: u16, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}
