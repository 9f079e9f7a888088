//! PrismNET's side: three machines, each with a process of its own.
//!
//! Each port that is measured comes into a network namespace, and is reached from another one as soon as it is said to work.

use std::{
    io, mem,
    net::{SocketAddr, TcpStream},
    path::Path,
    time::Duration,
};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use prismnet_proto::v1::Port;

use super::{CHANGES, Change, MACHINES, MEMBERS, Networks, RULES};
use crate::{
    bench::networks::control::{Control, DEFAULT_GROUP, NETWORK, SUBNET, address, as_tap, in_namespace},
    namespace::Namespace,
    process::Process,
    scenarios::networks::testbed::Testbed,
};

/// Ports that come at the same time when nothing is measured.
const AT_ONCE: usize = 64;
/// A group whose ports nobody reaches.
const OUTSIDERS: &str = "outsiders";
/// The group that gets rules.
const RULED: &str = "ruled";
/// Nobody listens there, which the guest says.
const CLOSED_PORT: u16 = 9;
/// The first packet has to arrive. The next one would come after a second.
const ANSWERED_AT_MOST: Duration = Duration::from_millis(700);

#[derive(Debug)]
pub(super) struct Prismnet {
    site: Testbed,
    control: Control,
    /// Who tries to reach the others.
    visitor: Namespace,
    /// Where ports are plugged in and out.
    guests: Vec<String>,
    /// What is plugged in there.
    made: Vec<Port>,
    others: usize,
}

impl Prismnet {
    /// Starts the machines, with a network in which there is one port.
    ///
    /// # Errors
    /// When one does not start.
    pub(super) async fn start(folder: &Path) -> Result<Self> {
        let mut site = Testbed::start(folder).await?;
        site.photon("project limit default --ports 20000 --security-group-rules 1000000")?;
        site.photon(&format!("net create {NETWORK} --subnet {SUBNET}"))?;
        site.photon(&format!("net group create {OUTSIDERS}"))?;
        let control = Control::new(&site.cloud)?;
        let visitor = site.network.add()?;
        let port = control.create_port(None, in_namespace(0, &visitor)).await?;
        control.until_in_force(port.version).await?;
        control.ensure_works(&port).await?;
        let visitor = Namespace::named(&visitor)?;
        let guests = (0..CHANGES).map(|_| site.network.add()).collect::<Result<_>>()?;
        Ok(Self { site, control, visitor, guests, made: Vec::new(), others: 0 })
    }

    /// Network namespaces for somebody else, which are there for as long as this is.
    ///
    /// # Errors
    /// When they cannot be made.
    pub(super) fn places(&mut self, count: usize) -> Result<Vec<String>> {
        (0..count).map(|_| self.site.network.add()).collect()
    }

    /// Plugs ports in, one in each of the first namespaces.
    async fn plug_in(&mut self, count: usize, group: &str) -> Result<()> {
        for (number, guest) in self.guests.iter().enumerate().take(count) {
            let binding = in_namespace(number % MACHINES, guest);
            self.made.push(self.control.create_port(Some(group), binding).await?);
        }
        let version = self.made.last().map_or(0, |port| port.version);
        self.control.until_in_force(version).await
    }

    /// Makes sure that a guest answers to the first packet that it gets.
    fn ensure_reached(&self, port: &Port) -> Result<()> {
        let to = SocketAddr::from((address(port)?, CLOSED_PORT));
        let refused = self.visitor.visit(|| Ok(TcpStream::connect_timeout(&to, ANSWERED_AT_MOST).err()))?;
        let has_answered = refused.as_ref().map(io::Error::kind) == Some(io::ErrorKind::ConnectionRefused);
        ensure!(has_answered, "{} is not reached, although its port is said to work: {refused:?}", to.ip());
        Ok(())
    }
}

impl Networks for Prismnet {
    async fn fill(&mut self, ports: usize) -> Result<()> {
        let mut version = 0;
        while self.others < ports {
            let batch = self.others..ports.min(self.others + AT_ONCE);
            self.others = batch.end;
            let created = batch.map(|number| self.control.create_port(None, as_tap(number % MACHINES)));
            let created = try_join_all(created).await?;
            version = created.iter().map(|port| port.version).fold(version, u64::max);
        }
        self.control.until_in_force(version).await
    }

    async fn prepare(&mut self, change: Change) -> Result<()> {
        match change {
            Change::Port => Ok(()),
            Change::Rules => {
                self.site.photon(&format!("net group create {RULED}"))?;
                self.plug_in(MACHINES, RULED).await
            }
            Change::Member => {
                self.fill(MEMBERS).await?;
                self.plug_in(CHANGES, OUTSIDERS).await
            }
        }
    }

    async fn make(&mut self, change: Change, number: usize) -> Result<()> {
        let version = match change {
            Change::Port => {
                let binding = in_namespace(number % MACHINES, &self.guests[number]);
                let port = self.control.create_port(None, binding).await?;
                let version = port.version;
                self.made.push(port);
                version
            }
            Change::Rules => self.control.add_rules(RULED, 0..RULES).await?,
            Change::Member => self.control.regroup(&self.made[number], DEFAULT_GROUP).await?,
        };
        self.control.until_in_force(version).await
    }

    async fn undo(&mut self, change: Change) -> Result<()> {
        let mut version = 0;
        for port in mem::take(&mut self.made) {
            self.control.ensure_works(&port).await?;
            if change != Change::Rules {
                self.ensure_reached(&port)?;
            }
            version = self.control.delete_port(&port).await?;
        }
        self.control.until_in_force(version).await?;
        if change == Change::Rules {
            self.site.photon(&format!("net group delete {RULED}"))?;
        }
        Ok(())
    }

    fn pids(&self) -> Vec<u32> {
        self.site.processes.iter().chain(self.site.cloud.processes()).map(Process::pid).collect()
    }
}
