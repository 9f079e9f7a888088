//! Echo servers that run in guests.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use anyhow::Result;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream, UdpSocket},
    task::JoinSet,
};

use super::Guest;

const MESSAGE_BYTES_MAX: usize = 64 << 10;
const BACKLOG: u32 = 1_024;

/// Marks traffic so that its sender can be identified.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::scenarios) struct TrafficTag {
    /// Sent at the start of each datagram and each connection.
    pub(in crate::scenarios) name: &'static str,
    /// The IP type of service, which also marks packets without a payload. The two ECN bits must be zero,
    /// because they can change in transit.
    pub(in crate::scenarios) service_type: u32,
}

impl TrafficTag {
    /// Sets the type of service on a TCP socket.
    pub(in crate::scenarios) fn apply_to_tcp(self, socket: &TcpSocket, is_ipv6: bool) -> io::Result<()> {
        if is_ipv6 { socket.set_tclass_v6(self.service_type) } else { socket.set_tos_v4(self.service_type) }
    }

    /// Sets the type of service on a UDP socket.
    pub(in crate::scenarios) fn apply_to_udp(self, socket: &UdpSocket, is_ipv6: bool) -> io::Result<()> {
        if is_ipv6 { socket.set_tclass_v6(self.service_type) } else { socket.set_tos_v4(self.service_type) }
    }
}

/// A UDP and TCP echo server, which stops on drop.
#[derive(Debug)]
pub(in crate::scenarios) struct Echo {
    received_bytes: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl Echo {
    /// Starts a server in `guest` that listens on `address`.
    pub(in crate::scenarios) fn start(guest: &Guest, address: SocketAddr, tag: TrafficTag) -> Result<Self> {
        let received_bytes = Arc::default();
        let mut tasks = JoinSet::new();
        let socket = guest.bind_tcp(address)?;
        let udp_socket = guest.bind_udp(address)?;
        tag.apply_to_tcp(&socket, address.is_ipv6())?;
        tag.apply_to_udp(&udp_socket, address.is_ipv6())?;
        tasks.spawn(serve_tcp(socket.listen(BACKLOG)?, tag, Arc::clone(&received_bytes)));
        tasks.spawn(serve_udp(udp_socket, tag, Arc::clone(&received_bytes)));
        Ok(Self { received_bytes, _tasks: tasks })
    }

    pub(in crate::scenarios) fn received_bytes(&self) -> usize {
        self.received_bytes.load(Relaxed)
    }
}

async fn serve_tcp(listener: TcpListener, tag: TrafficTag, received_bytes: Arc<AtomicUsize>) {
    let mut connections = JoinSet::new();
    loop {
        if let Ok((stream, _)) = listener.accept().await {
            connections.spawn(echo_stream(stream, tag, Arc::clone(&received_bytes)));
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn echo_stream(
    mut stream: TcpStream,
    tag: TrafficTag,
    received_bytes: Arc<AtomicUsize>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.write_all(tag.name.as_bytes()).await?;
    let mut message = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let bytes = stream.read(&mut message).await?;
        if bytes == 0 {
            return Ok(());
        }
        received_bytes.fetch_add(bytes, Relaxed);
        stream.write_all(&message[..bytes]).await?;
    }
}

async fn serve_udp(socket: UdpSocket, tag: TrafficTag, received_bytes: Arc<AtomicUsize>) {
    let mut message = vec![0; MESSAGE_BYTES_MAX];
    loop {
        // Ignore errors, which refer to earlier replies to clients that have gone.
        if let Ok((bytes, from)) = socket.recv_from(&mut message).await {
            received_bytes.fetch_add(bytes, Relaxed);
            socket.send_to(&[tag.name.as_bytes(), &message[..bytes]].concat(), from).await.ok();
        }
    }
}
