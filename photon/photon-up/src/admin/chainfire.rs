//! Runs a ChainFire node for one restore.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::{Admin, START_TIMEOUT, Workspace};
use crate::{
    layout::{CLUSTER, Layout, Member},
    process::Process,
    readiness,
};

impl Workspace {
    /// Starts a ChainFire with the contents of a snapshot, on loopback and with its own CA.
    pub fn scratch_chainfire(&self, snapshot: &Path) -> Result<Admin> {
        let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        let listeners = [listen()?, listen()?, listen()?];
        let member = Member {
            id: 1,
            port: listeners[0].local_addr()?.port(),
            admin_port: listeners[1].local_addr()?.port(),
            client_port: listeners[2].local_addr()?.port(),
            gossip_port: 0,
        };
        let layout = Layout { members: vec![member], ..Layout::empty(&self.path("scratch-chainfire")) };
        for command in layout.credential_commands() {
            self.binaries.run("photon", &command)?;
        }
        layout.write_configs()?;
        let file = layout.config(&member.name());
        let mut config: toml::Table = fs::read_to_string(&file)?.parse()?;
        config.remove("gossip");
        fs::write(&file, config.to_string())?;
        let admin = self.admin_for_layout(layout, "scratch-chainfire.toml")?;
        admin.restore_chainfire(snapshot)?;
        drop(listeners);
        admin.with_chainfire()
    }
}

impl Admin {
    /// Creates the data directory of a single-node ChainFire from a snapshot.
    pub(crate) fn restore_chainfire(&self, snapshot: &Path) -> Result<()> {
        let member = self.layout.members.first().context("this node has no ChainFire")?;
        let dir = self.layout.data_dirs(&member.name()).0.display().to_string();
        let peer = format!("1=https://{}", SocketAddr::new(self.layout.address, member.port));
        let snapshot = snapshot.to_string_lossy();
        let mut arguments = vec!["snapshot", "restore", &snapshot, "--data-dir", &dir];
        arguments.extend(["--cluster", CLUSTER, "--node-id", "1", "--member", &peer]);
        self.run("chainfire", &arguments).map(drop)
    }

    /// Starts this node's ChainFire, which runs until this handle is dropped.
    pub(crate) fn with_chainfire(mut self) -> Result<Self> {
        let node = self.layout.processes().into_iter().find(|process| process.binary == "chainfire");
        let node = node.context("this node has no ChainFire")?;
        let program = self.binaries.path("chainfire");
        let mut process = Process::start(&program.to_string_lossy(), &node.arguments, &node.log)?;
        let started = Instant::now();
        while !readiness::is_ready(node.admin_port) {
            let is_starting = process.ended()?.is_none() && started.elapsed() < START_TIMEOUT;
            ensure!(is_starting, "ChainFire did not start. Last log lines:\n{}", process.log_tail());
            sleep(Duration::from_millis(100));
        }
        self.databases.push(process);
        Ok(self)
    }
}
