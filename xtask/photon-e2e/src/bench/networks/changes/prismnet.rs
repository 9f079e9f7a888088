//! The PrismNET setup: three nodes with one process each.
//!
//! Each measured port is attached to a network namespace. After it is reported active, it is probed from
//! another namespace.

use std::{
    io, mem,
    net::{SocketAddr, TcpStream},
    path::Path,
    time::Duration,
};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use prismnet_proto::v1::Port;

use super::{CHANGES, Change, ControlPlane, MEMBERS, NODE_COUNT, RULES};
use crate::{
    bench::networks::control::{
        Control, DEFAULT_GROUP, NETWORK, SUBNET, address, namespace_binding, tap_binding,
    },
    namespace::Namespace,
    process::Process,
    scenarios::networks::testbed::Testbed,
};

/// The number of background ports created concurrently.
const FILL_CONCURRENCY: usize = 64;
/// A security group that allows no ingress.
const ISOLATED_GROUP: &str = "outsiders";
/// The group that the measured rules are added to.
const RULES_GROUP: &str = "ruled";
/// A port with no listener, so a reachable guest refuses the connection.
const CLOSED_PORT: u16 = 9;
/// Shorter than the 1 s SYN retransmission delay, so the first packet must get through.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

#[derive(Debug)]
pub(super) struct Prismnet {
    testbed: Testbed,
    control: Control,
    /// The namespace that probes are sent from.
    prober: Namespace,
    /// The namespaces that measured ports are attached to.
    guests: Vec<String>,
    measured_ports: Vec<Port>,
    background_ports: usize,
}

impl Prismnet {
    /// Starts the nodes and creates a network with the prober's port.
    pub(super) async fn start(dir: &Path) -> Result<Self> {
        let mut testbed = Testbed::start(dir).await?;
        testbed.photon("project limit default --ports 20000 --security-group-rules 1000000")?;
        testbed.photon(&format!("net create {NETWORK} --subnet {SUBNET}"))?;
        testbed.photon(&format!("net group create {ISOLATED_GROUP}"))?;
        let control = Control::new(&testbed.cloud)?;
        let prober = testbed.network.add()?;
        let port = control.create_port(None, namespace_binding(0, &prober)).await?;
        control.wait_until_applied(port.version).await?;
        control.ensure_active(&port).await?;
        let prober = Namespace::named(&prober)?;
        let guests = (0..CHANGES).map(|_| testbed.network.add()).collect::<Result<_>>()?;
        Ok(Self { testbed, control, prober, guests, measured_ports: Vec::new(), background_ports: 0 })
    }

    /// Creates network namespaces for OVN's nodes. They live as long as `self`.
    pub(super) fn create_namespaces(&mut self, count: usize) -> Result<Vec<String>> {
        (0..count).map(|_| self.testbed.network.add()).collect()
    }

    /// Attaches a port to each of the first `count` guest namespaces.
    async fn attach_ports(&mut self, count: usize, group: &str) -> Result<()> {
        for (number, guest) in self.guests.iter().enumerate().take(count) {
            let binding = namespace_binding(number % NODE_COUNT, guest);
            self.measured_ports.push(self.control.create_port(Some(group), binding).await?);
        }
        let version = self.measured_ports.last().map_or(0, |port| port.version);
        self.control.wait_until_applied(version).await
    }

    /// Checks that a guest responds to the first packet sent to it.
    fn ensure_reachable(&self, port: &Port) -> Result<()> {
        let target = SocketAddr::from((address(port)?, CLOSED_PORT));
        let error =
            self.prober.run_inside(|| Ok(TcpStream::connect_timeout(&target, CONNECT_TIMEOUT).err()))?;
        let is_reachable = error.as_ref().map(io::Error::kind) == Some(io::ErrorKind::ConnectionRefused);
        ensure!(is_reachable, "{} is unreachable although its port is active: {error:?}", target.ip());
        Ok(())
    }
}

impl ControlPlane for Prismnet {
    async fn fill(&mut self, ports: usize) -> Result<()> {
        let mut version = 0;
        while self.background_ports < ports {
            let batch = self.background_ports..ports.min(self.background_ports + FILL_CONCURRENCY);
            self.background_ports = batch.end;
            let created =
                batch.map(|number| self.control.create_port(None, tap_binding(number % NODE_COUNT)));
            let created = try_join_all(created).await?;
            version = created.iter().map(|port| port.version).fold(version, u64::max);
        }
        self.control.wait_until_applied(version).await
    }

    async fn prepare(&mut self, change: Change) -> Result<()> {
        match change {
            Change::Port => Ok(()),
            Change::Rules => {
                self.testbed.photon(&format!("net group create {RULES_GROUP}"))?;
                self.attach_ports(NODE_COUNT, RULES_GROUP).await
            }
            Change::Member => {
                self.fill(MEMBERS).await?;
                self.attach_ports(CHANGES, ISOLATED_GROUP).await
            }
        }
    }

    async fn apply(&mut self, change: Change, number: usize) -> Result<()> {
        let version = match change {
            Change::Port => {
                let binding = namespace_binding(number % NODE_COUNT, &self.guests[number]);
                let port = self.control.create_port(None, binding).await?;
                let version = port.version;
                self.measured_ports.push(port);
                version
            }
            Change::Rules => self.control.add_rules(RULES_GROUP, 0..RULES).await?,
            Change::Member => {
                self.control.set_security_group(&self.measured_ports[number], DEFAULT_GROUP).await?
            }
        };
        self.control.wait_until_applied(version).await
    }

    async fn undo(&mut self, change: Change) -> Result<()> {
        let mut version = 0;
        for port in mem::take(&mut self.measured_ports) {
            self.control.ensure_active(&port).await?;
            if change != Change::Rules {
                self.ensure_reachable(&port)?;
            }
            version = self.control.delete_port(&port).await?;
        }
        self.control.wait_until_applied(version).await?;
        if change == Change::Rules {
            self.testbed.photon(&format!("net group delete {RULES_GROUP}"))?;
        }
        Ok(())
    }

    fn pids(&self) -> Vec<u32> {
        self.testbed.processes.iter().chain(self.testbed.cloud.processes()).map(Process::pid).collect()
    }
}
