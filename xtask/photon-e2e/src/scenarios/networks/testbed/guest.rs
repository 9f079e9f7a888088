//! A simulated guest, in which the scenarios run commands and open sockets.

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

use super::{NetIdentity, PacketSocket};
use crate::{budget, cloud::Cloud, faults::network::Network, namespace::Namespace, process::output};

/// Large enough to buffer several seconds of datagrams while the test host is busy.
const RECEIVE_BUFFER_BYTES: usize = 16 << 20;
/// Denied packets get no reply. An allowed connection succeeds well before the first SYN retransmission at
/// one second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// A network namespace with a port.
#[derive(Debug)]
pub(in crate::scenarios) struct Guest {
    namespace_name: String,
    pub(in crate::scenarios) identity: NetIdentity,
    namespace: Namespace,
}

impl Guest {
    /// Creates a guest and plugs it into its network on a node. `options` is appended to `net port create`.
    pub(in crate::scenarios) fn plug_in(
        cloud: &Cloud,
        network: &mut Network,
        (project, node): (&str, usize),
        identity: NetIdentity,
        options: &str,
    ) -> Result<Self> {
        let namespace_name = network.add()?;
        let port = identity.port_name();
        let photon = |args: &str| cloud.photon(&args.split_whitespace().collect::<Vec<_>>());
        let create = format!("net port create net-{} --project {project} --no-wait", identity.network);
        photon(&format!("{create} --name {port} {} {options}", identity.port_options()))?;
        let plug = format!("net plug {port} --project {project} --namespace {namespace_name}");
        photon(&format!("{plug} --machine node-{}", node + 1))?;
        Self::open(&namespace_name, identity)
    }

    /// Wraps an existing namespace that already has its interface.
    pub(in crate::scenarios) fn open(namespace_name: &str, identity: NetIdentity) -> Result<Self> {
        Ok(Self {
            namespace_name: namespace_name.to_owned(),
            identity,
            namespace: Namespace::named(namespace_name)?,
        })
    }

    /// Returns the guest's IPv4 or IPv6 address with `port`.
    pub(in crate::scenarios) fn socket_addr(&self, is_ipv6: bool, port: u16) -> SocketAddr {
        let address: IpAddr = if is_ipv6 { self.identity.ipv6().into() } else { self.identity.ipv4().into() };
        SocketAddr::new(address, port)
    }

    /// Runs a command in the guest and returns its stdout.
    pub(in crate::scenarios) fn run(&self, args: &str) -> Result<String> {
        output(&mut self.command(args))
    }

    /// Runs a command and returns its stdout and stderr, ignoring its exit status.
    pub(in crate::scenarios) fn run_unchecked(&self, args: &str) -> Result<String> {
        let result = self.command(args).output().with_context(|| format!("{args} cannot be run"))?;
        Ok(String::from_utf8_lossy(&[result.stdout, result.stderr].concat()).into_owned())
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(self.nsenter_arg()).args(args.split_whitespace());
        command
    }

    /// Returns the `nsenter` option that enters the guest's namespace.
    pub(in crate::scenarios) fn nsenter_arg(&self) -> String {
        format!("--net=/run/netns/{}", self.namespace_name)
    }

    /// Opens a packet socket on the guest's interface.
    pub(in crate::scenarios) fn packet_socket(&self) -> Result<PacketSocket> {
        self.namespace.run_inside(PacketSocket::open)
    }

    /// Binds a TCP socket in the guest.
    pub(in crate::scenarios) fn bind_tcp(&self, address: SocketAddr) -> Result<TcpSocket> {
        self.namespace.run_inside(|| {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            Ok(socket)
        })
    }

    /// Binds a UDP socket in the guest.
    pub(in crate::scenarios) fn bind_udp(&self, address: SocketAddr) -> Result<UdpSocket> {
        let socket = self.namespace.run_inside(|| {
            let socket = net::UdpSocket::bind(address)?;
            socket.set_nonblocking(true)?;
            setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER_BYTES)?;
            Ok(socket)
        })?;
        Ok(UdpSocket::from_std(socket)?)
    }

    /// Connects from an ephemeral port. In the perf tier, this fails unless the first SYN is answered.
    pub(in crate::scenarios) async fn connect(&self, to: SocketAddr) -> Result<TcpStream> {
        self.connect_within(to, budget::deadline(CONNECT_TIMEOUT)).await
    }

    /// Whether a connection succeeds. Uses a longer timeout if success is expected.
    pub(in crate::scenarios) async fn reaches(&self, to: SocketAddr, is_expected: bool) -> bool {
        if is_expected { self.connect(to).await } else { self.connect_within(to, CONNECT_TIMEOUT).await }
            .is_ok()
    }

    async fn connect_within(&self, to: SocketAddr, limit: Duration) -> Result<TcpStream> {
        let socket = self.bind_tcp(self.socket_addr(to.is_ipv6(), 0))?;
        let result = timeout(limit, socket.connect(to)).await;
        let stream = result.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut));
        let stream =
            stream.flatten().with_context(|| format!("{} does not reach {to}", self.identity.port_name()))?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}
