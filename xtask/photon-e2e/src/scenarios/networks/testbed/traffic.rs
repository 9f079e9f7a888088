//! Background traffic between two guests that no fault may disturb: a thousand datagrams per second without
//! loss, and TCP connections with requests and replies.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    task::JoinSet,
    time::{interval, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Echo, Guest, TrafficTag};
use crate::wait::wait_for;

const CONNECTIONS: usize = 20;
const DATAGRAMS_PORT: u16 = 7_001;
const DATAGRAM_INTERVAL: Duration = Duration::from_millis(1);
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// The time after which a datagram counts as lost.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Long enough for a busy test host.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often each datagram has arrived, by sequence number.
type ArrivalCounts = Arc<Mutex<Vec<u8>>>;

/// The running traffic, which stops on drop.
#[derive(Debug)]
pub(in crate::scenarios) struct Traffic {
    stop: CancellationToken,
    sent: Arc<AtomicUsize>,
    arrivals: ArrivalCounts,
    /// Each task returns its number of replies.
    connections: JoinSet<Result<usize>>,
    sender: JoinSet<io::Result<()>>,
    _receiver: JoinSet<()>,
    _echoes: Vec<Echo>,
}

impl Traffic {
    /// The port of the receiving guest's echo server, which other guests may also use.
    pub(in crate::scenarios) const PORT: u16 = 7_000;

    /// Starts sending traffic from one guest to another.
    pub(in crate::scenarios) async fn start(from: &Guest, to: &Guest) -> Result<Self> {
        let echo = |is_ipv6| Echo::start(to, to.socket_addr(is_ipv6, Self::PORT), TrafficTag::default());
        let echoes = [echo(false)?, echo(true)?].into();
        let stop = CancellationToken::new();
        let mut connections = JoinSet::new();
        for number in 0..CONNECTIONS {
            let stream = from.connect(to.socket_addr(number % 2 == 1, Self::PORT)).await?;
            connections.spawn(request_loop(stream, stop.clone()));
        }
        let destination = to.socket_addr(false, DATAGRAMS_PORT);
        let receiver = to.bind_udp(destination)?;
        let socket = from.bind_udp(from.socket_addr(false, 0))?;
        socket.connect(destination).await?;
        let sent = Arc::default();
        let arrivals = ArrivalCounts::default();
        let mut sender = JoinSet::new();
        let mut receivers = JoinSet::new();
        receivers.spawn(count_arrivals(receiver, Arc::clone(&arrivals)));
        sender.spawn(send(socket, Arc::clone(&sent), stop.clone()));
        Ok(Self { stop, sent, arrivals, connections, sender, _receiver: receivers, _echoes: echoes })
    }

    /// Checks that nothing has been lost so far.
    pub(in crate::scenarios) async fn ensure_no_loss(&mut self) -> Result<()> {
        if let Some(result) = self.connections.try_join_next() {
            bail!("a connection was closed: {:?}", result?);
        }
        if let Some(result) = self.sender.try_join_next() {
            bail!("the datagram sender has stopped: {:?}", result?);
        }
        self.wait_for_datagrams().await
    }

    async fn wait_for_datagrams(&self) -> Result<()> {
        let sent = self.sent.load(Relaxed);
        let have_arrived = async || self.lost(sent).is_none().then_some(());
        if wait_for("the datagrams", ARRIVAL_TIMEOUT, have_arrived).await.is_ok() {
            return Ok(());
        }
        let (lost, first) = self.lost(sent).unwrap_or_default();
        bail!("of {sent} datagrams, {lost} did not arrive exactly once, starting at number {first}")
    }

    /// Counts the missing or duplicated datagrams among the first `sent`. Returns the count and the lowest
    /// such sequence number.
    fn lost(&self, sent: usize) -> Option<(usize, usize)> {
        let arrivals = self.arrivals.lock();
        let is_lost = |number: &usize| arrivals.get(*number) != Some(&1);
        let first = (0..sent).find(is_lost)?;
        Some(((first..sent).filter(is_lost).count(), first))
    }

    /// Stops the traffic, checks that nothing was lost, and returns a summary.
    pub(in crate::scenarios) async fn finish(mut self) -> Result<String> {
        self.ensure_no_loss().await?;
        self.stop.cancel();
        let mut replies = 0;
        while let Some(result) = self.connections.join_next().await {
            replies += result??;
        }
        while let Some(result) = self.sender.join_next().await {
            result??;
        }
        self.wait_for_datagrams().await?;
        let sent = self.sent.load(Relaxed);
        Ok(format!(
            "{sent} datagrams and {replies} replies on {CONNECTIONS} connections arrived, none was lost"
        ))
    }
}

async fn send(socket: UdpSocket, sent: Arc<AtomicUsize>, stop: CancellationToken) -> io::Result<()> {
    let mut ticker = interval(DATAGRAM_INTERVAL);
    while stop.run_until_cancelled(ticker.tick()).await.is_some() {
        socket.send(&sent.load(Relaxed).to_be_bytes()).await?;
        sent.fetch_add(1, Relaxed);
    }
    Ok(())
}

async fn count_arrivals(socket: UdpSocket, arrivals: ArrivalCounts) {
    let mut number = 0_usize.to_be_bytes();
    loop {
        if socket.recv(&mut number).await.is_ok() {
            let number = usize::from_be_bytes(number);
            let mut arrivals = arrivals.lock();
            let length = arrivals.len().max(number + 1);
            arrivals.resize(length, 0);
            arrivals[number] = arrivals[number].saturating_add(1);
        }
    }
}

/// Sends requests and checks their echoes until stopped. Returns the number of replies.
async fn request_loop(mut stream: TcpStream, stop: CancellationToken) -> Result<usize> {
    let mut ticker = interval(REQUEST_INTERVAL);
    let mut replies = 0_usize;
    while stop.run_until_cancelled(ticker.tick()).await.is_some() {
        let request = replies.to_be_bytes();
        let mut reply = 0_usize.to_be_bytes();
        stream.write_all(&request).await.context("a connection failed")?;
        let result = timeout(RESPONSE_TIMEOUT, stream.read_exact(&mut reply)).await;
        result.context("a connection timed out")?.context("a connection failed")?;
        ensure!(reply == request, "a connection echoed different data");
        replies += 1;
    }
    Ok(replies)
}
