//! Somebody in a network: a network namespace that has a port, and whatever is done there.

use std::{
    io,
    net::{self, IpAddr, SocketAddr},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};
use nix::sys::socket::{setsockopt, sockopt::RcvBufForce};
use tokio::{
    net::{TcpSocket, TcpStream, UdpSocket},
    time::timeout,
};

use super::{Station, Wire};
use crate::{budget, cloud::Cloud, faults::network::Network, namespace::Namespace, process::output};

/// Datagrams that nobody has read yet: enough for seconds in which the tests' machine is busy.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// What is refused gets no answer. Who is let in has one long before the first packet would be sent again, after a second.
const LET_IN_AT_MOST: Duration = Duration::from_millis(700);

/// A network namespace with a port.
#[derive(Debug)]
pub(in crate::scenarios) struct Guest {
    /// What `ip netns` calls it.
    place: String,
    pub(in crate::scenarios) station: Station,
    namespace: Namespace,
}

impl Guest {
    /// Makes a guest, and has a machine plug it into the [`Station`]'s network. `more` is typed behind the creation of its port.
    ///
    /// # Errors
    /// When `photon` refuses, or says that the port does not work everywhere.
    pub(in crate::scenarios) fn plug_in(
        cloud: &Cloud,
        network: &mut Network,
        (project, machine): (&str, usize),
        station: Station,
        more: &str,
    ) -> Result<Self> {
        let (place, port) = (network.add()?, station.port());
        let photon = |words: &str| cloud.photon(&words.split_whitespace().collect::<Vec<_>>());
        let create = format!("net port create net-{} --project {project} --no-wait", station.network);
        photon(&format!("{create} --name {port} {} {more}", station.words()))?;
        let plug = format!("net plug {port} --project {project} --namespace {place}");
        photon(&format!("{plug} --machine node-{}", machine + 1))?;
        Self::open(&place, station)
    }

    /// One that has its port already.
    ///
    /// # Errors
    /// When there is no such namespace.
    pub(in crate::scenarios) fn open(place: &str, station: Station) -> Result<Self> {
        Ok(Self { place: place.to_owned(), station, namespace: Namespace::named(place)? })
    }

    /// One of its addresses, and a port there.
    pub(in crate::scenarios) fn at(&self, is_ipv6: bool, port: u16) -> SocketAddr {
        let address: IpAddr = if is_ipv6 { self.station.ipv6().into() } else { self.station.ipv4().into() };
        SocketAddr::new(address, port)
    }

    /// What a command says there.
    ///
    /// # Errors
    /// When it fails.
    pub(in crate::scenarios) fn run(&self, words: &str) -> Result<String> {
        output(&mut self.command(words))
    }

    /// The same of a command that may fail.
    ///
    /// # Errors
    /// When it cannot be run.
    pub(in crate::scenarios) fn attempt(&self, words: &str) -> Result<String> {
        let ran = self.command(words).output().with_context(|| format!("{words} cannot be run"))?;
        Ok(String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned())
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(self.enter()).args(words.split_whitespace());
        command
    }

    /// What `nsenter` is told to get there.
    pub(in crate::scenarios) fn enter(&self) -> String {
        format!("--net=/run/netns/{}", self.place)
    }

    /// Listens at its interface.
    ///
    /// # Errors
    /// When it has none.
    pub(in crate::scenarios) fn wire(&self) -> Result<Wire> {
        self.namespace.visit(Wire::open)
    }

    /// A socket for connections, from or to one of its addresses.
    ///
    /// # Errors
    /// When the address is in use, or not the guest's.
    pub(in crate::scenarios) fn socket(&self, at: SocketAddr) -> Result<TcpSocket> {
        self.namespace.visit(|| {
            let socket = if at.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(at)?;
            Ok(socket)
        })
    }

    /// A socket for datagrams.
    ///
    /// # Errors
    /// When the address is in use, or not the guest's.
    pub(in crate::scenarios) fn datagrams(&self, at: SocketAddr) -> Result<UdpSocket> {
        let socket = self.namespace.visit(|| {
            let socket = net::UdpSocket::bind(at)?;
            socket.set_nonblocking(true)?;
            setsockopt(&socket, RcvBufForce, &WAITING_BYTES_MAX)?;
            Ok(socket)
        })?;
        Ok(UdpSocket::from_std(socket)?)
    }

    /// A connection from any of its ports.
    ///
    /// # Errors
    /// When there is no answer; in the perf tier, when the first packet gets none.
    pub(in crate::scenarios) async fn connect(&self, to: SocketAddr) -> Result<TcpStream> {
        self.connect_within(to, budget::deadline(LET_IN_AT_MOST)).await
    }

    /// Whether a connection succeeds. One that is expected to is awaited patiently.
    pub(in crate::scenarios) async fn reaches(&self, to: SocketAddr, is_expected: bool) -> bool {
        if is_expected { self.connect(to).await } else { self.connect_within(to, LET_IN_AT_MOST).await }
            .is_ok()
    }

    async fn connect_within(&self, to: SocketAddr, limit: Duration) -> Result<TcpStream> {
        let socket = self.socket(self.at(to.is_ipv6(), 0))?;
        let connected = timeout(limit, socket.connect(to)).await;
        let stream = connected.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut));
        let stream =
            stream.flatten().with_context(|| format!("{} does not reach {to}", self.station.port()))?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}
