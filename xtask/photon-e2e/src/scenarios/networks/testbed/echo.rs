//! Servers of guests, which say back whatever they are told.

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
const WAITING_MAX: u32 = 1_024;

/// How somebody is known by what they send.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::scenarios) struct Voice {
    /// It comes before each datagram, and first of all on each connection.
    pub(in crate::scenarios) name: &'static str,
    /// Which is on every packet, also on those without content. Not the last two bits, which others may change.
    pub(in crate::scenarios) service_type: u32,
}

impl Voice {
    /// Has all packets of a socket be known.
    pub(in crate::scenarios) fn give(self, socket: &TcpSocket, is_ipv6: bool) -> io::Result<()> {
        if is_ipv6 { socket.set_tclass_v6(self.service_type) } else { socket.set_tos_v4(self.service_type) }
    }

    /// The same for datagrams.
    pub(in crate::scenarios) fn give_datagrams(self, socket: &UdpSocket, is_ipv6: bool) -> io::Result<()> {
        if is_ipv6 { socket.set_tclass_v6(self.service_type) } else { socket.set_tos_v4(self.service_type) }
    }
}

/// A server for UDP and TCP. It ends with this value.
#[derive(Debug)]
pub(in crate::scenarios) struct Echo {
    heard_bytes: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl Echo {
    /// Starts at a port of one of the guest's addresses.
    ///
    /// # Errors
    /// When somebody listens there already.
    pub(in crate::scenarios) fn start(guest: &Guest, at: SocketAddr, voice: Voice) -> Result<Self> {
        let (heard_bytes, mut tasks) = (Arc::default(), JoinSet::new());
        let (socket, datagrams) = (guest.socket(at)?, guest.datagrams(at)?);
        voice.give(&socket, at.is_ipv6())?;
        voice.give_datagrams(&datagrams, at.is_ipv6())?;
        tasks.spawn(serve(socket.listen(WAITING_MAX)?, voice, Arc::clone(&heard_bytes)));
        tasks.spawn(answer(datagrams, voice, Arc::clone(&heard_bytes)));
        Ok(Self { heard_bytes, _tasks: tasks })
    }

    /// How much it was told so far.
    pub(in crate::scenarios) fn heard_bytes(&self) -> usize {
        self.heard_bytes.load(Relaxed)
    }
}

async fn serve(listener: TcpListener, voice: Voice, heard_bytes: Arc<AtomicUsize>) {
    let mut connections = JoinSet::new();
    loop {
        if let Ok((stream, _)) = listener.accept().await {
            connections.spawn(converse(stream, voice, Arc::clone(&heard_bytes)));
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn converse(mut stream: TcpStream, voice: Voice, heard_bytes: Arc<AtomicUsize>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.write_all(voice.name.as_bytes()).await?;
    let mut message = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let bytes = stream.read(&mut message).await?;
        if bytes == 0 {
            return Ok(());
        }
        heard_bytes.fetch_add(bytes, Relaxed);
        stream.write_all(&message[..bytes]).await?;
    }
}

async fn answer(socket: UdpSocket, voice: Voice, heard_bytes: Arc<AtomicUsize>) {
    let mut message = vec![0; MESSAGE_BYTES_MAX];
    loop {
        // Errors are about earlier answers, whose askers are gone.
        if let Ok((bytes, from)) = socket.recv_from(&mut message).await {
            heard_bytes.fetch_add(bytes, Relaxed);
            socket.send_to(&[voice.name.as_bytes(), &message[..bytes]].concat(), from).await.ok();
        }
    }
}
