//! Runs Debian's OVN daemons: the central databases and northd, plus Open vSwitch and ovn-controller on each
//! node.
//!
//! The switches use the userspace datapath, because not every kernel has the module. This does not affect how
//! fast changes are applied.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::Result;

use crate::{
    process::{Process, output},
    wait::wait_for,
};

/// Names the directory of an OVN that was unpacked rather than installed.
const PREFIX_VARIABLE: &str = "PEERS_DIR";
/// Environment variables for the daemons' socket and state directories.
const DIR_VARIABLES: [&str; 4] = ["OVS_RUNDIR", "OVS_DBDIR", "OVS_SYSCONFDIR", "OVN_RUNDIR"];
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Adding many interfaces is slow.
const VSCTL_TIMEOUT_FLAG: &str = "--timeout=300";

/// The running daemons, which are stopped on drop.
#[derive(Debug)]
pub(super) struct Daemons {
    dir: PathBuf,
    processes: Vec<Process>,
}

impl Daemons {
    /// Starts the daemons under `dir`, with one node in each network namespace.
    pub(super) async fn start(dir: &Path, namespaces: &[String]) -> Result<Self> {
        let mut daemons = Self { dir: dir.to_owned(), processes: Vec::new() };
        let central_dir = dir.join("center");
        let northbound = daemons.start_database(&central_dir, "nb", "ovn/ovn-nb").await?;
        let southbound = daemons.start_database(&central_dir, "sb", "ovn/ovn-sb").await?;
        let northbound = format!("--ovnnb-db={northbound}");
        daemons.launch(&central_dir, &["ovn-northd", &northbound, &format!("--ovnsb-db={southbound}")])?;
        for (node, namespace) in namespaces.iter().enumerate() {
            daemons.start_node(node, namespace, &southbound).await?;
        }
        Ok(daemons)
    }

    /// The path of the northbound database's socket.
    pub(super) fn northbound(&self) -> PathBuf {
        self.dir.join("center/nb.sock")
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    /// Adds an interface for each port to a node's switch.
    pub(super) fn add_interfaces(&self, node: usize, ports: &[String]) -> Result<()> {
        let ids: Vec<_> = ports.iter().map(|port| format!("external-ids:iface-id={port}")).collect();
        let add =
            |(port, id)| ["--", "add-port", "br-int", port, "--", "set", "interface", port, "type=tap", id];
        let args: Vec<&str> =
            ports.iter().map(String::as_str).zip(ids.iter().map(String::as_str)).flat_map(add).collect();
        self.configure(node, &args)
    }

    async fn start_node(&mut self, node: usize, namespace: &str, southbound: &str) -> Result<()> {
        let dir = self.node_dir(node);
        let database = self.start_database(&dir, "db", "openvswitch/vswitch").await?;
        let name = format!("external-ids:system-id=machine{node}");
        let remote = format!("external-ids:ovn-remote={southbound}");
        let address = format!("external-ids:ovn-encap-ip=192.0.2.{}", node + 1);
        let tunnels = "external-ids:ovn-encap-type=geneve";
        let bridges = "external-ids:ovn-bridge-datapath-type=netdev";
        let settings = ["set", "open_vswitch", ".", &name, &remote, &address, tunnels, bridges];
        self.configure(node, &[&["--no-wait", "init", "--"], &settings[..]].concat())?;
        let netns_flag = format!("--net=/run/netns/{namespace}");
        self.launch(&dir, &["nsenter", &netns_flag, "ovs-vswitchd", &database])?;
        let bridge = ["set", "bridge", "br-int", "datapath_type=netdev", "fail-mode=secure"];
        self.configure(node, &[&["add-br", "br-int", "--"], &bridge[..]].concat())?;
        self.launch(&dir, &["nsenter", &netns_flag, "ovn-controller", &database])
    }

    fn node_dir(&self, node: usize) -> PathBuf {
        self.dir.join(format!("machine{node}"))
    }

    /// Creates and starts a database, and returns its address.
    async fn start_database(&mut self, dir: &Path, name: &str, schema: &str) -> Result<String> {
        fs::create_dir_all(dir)?;
        let path_for = |extension| dir.join(format!("{name}.{extension}"));
        let file = path_for("db").display().to_string();
        let socket = path_for("sock");
        let prefix = env::var(PREFIX_VARIABLE).unwrap_or_else(|_unset| "/usr".to_owned());
        let schema = format!("{prefix}/share/{schema}.ovsschema");
        output(Command::new("ovsdb-tool").args(["create", &file, &schema]))?;
        self.launch(dir, &["ovsdb-server", &format!("--remote=punix:{}", socket.display()), &file])?;
        wait_for("OVN's database", START_TIMEOUT, async || socket.exists().then_some(())).await?;
        Ok(format!("unix:{}", socket.display()))
    }

    fn launch(&mut self, dir: &Path, args: &[&str]) -> Result<()> {
        let variables = DIR_VARIABLES.map(|name| format!("{name}={}", dir.display()));
        let args = variables.iter().map(String::as_str).chain(args.iter().copied()).chain(["-vconsole:warn"]);
        self.processes.push(Process::start("env", &args.collect::<Vec<_>>(), &dir.join("log"))?);
        Ok(())
    }

    /// Runs `ovs-vsctl` against a node's switch. By default it waits until the change is applied.
    fn configure(&self, node: usize, args: &[&str]) -> Result<()> {
        let database = format!("--db=unix:{}", self.node_dir(node).join("db.sock").display());
        output(Command::new("ovs-vsctl").args([VSCTL_TIMEOUT_FLAG, &database]).args(args)).map(drop)
    }
}
