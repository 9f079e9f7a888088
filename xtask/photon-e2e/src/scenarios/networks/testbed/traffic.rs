//! What must go on between two guests whatever happens: a thousand datagrams a second, none of which may be missing, and connections on which both
//! sides talk.

use std::{
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    task::JoinSet,
    time::{interval, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{Echo, Guest, Voice};
use crate::wait::wait_for;

const CONNECTIONS: usize = 20;
const DATAGRAMS_PORT: u16 = 7_001;
/// From one datagram to the next.
const BETWEEN_DATAGRAMS: Duration = Duration::from_millis(1);
const BETWEEN_TALKS: Duration = Duration::from_millis(50);
/// Later, a datagram counts as lost.
const ARRIVED_WITHIN: Duration = Duration::from_secs(3);
/// However busy the tests' machine is.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10);

/// How often each datagram has arrived, by their numbers.
type Arrived = Arc<Mutex<Vec<u8>>>;

/// It goes on for as long as this is there.
#[derive(Debug)]
pub(in crate::scenarios) struct Traffic {
    stop: CancellationToken,
    sent: Arc<AtomicUsize>,
    arrived: Arrived,
    /// Each counts what was answered.
    connections: JoinSet<Result<usize>>,
    sender: JoinSet<io::Result<()>>,
    _receiver: JoinSet<()>,
    _echoes: Vec<Echo>,
}

impl Traffic {
    /// Where the other guest answers, also others.
    pub(in crate::scenarios) const PORT: u16 = 7_000;

    /// Starts it from one guest to another one.
    ///
    /// # Errors
    /// When the other one is not reached.
    pub(in crate::scenarios) async fn start(from: &Guest, to: &Guest) -> Result<Self> {
        let echo = |is_ipv6| Echo::start(to, to.at(is_ipv6, Self::PORT), Voice::default());
        let echoes = [echo(false)?, echo(true)?].into();
        let (stop, mut connections) = (CancellationToken::new(), JoinSet::new());
        for number in 0..CONNECTIONS {
            let stream = from.connect(to.at(number % 2 == 1, Self::PORT)).await?;
            connections.spawn(talk(stream, stop.clone()));
        }
        let place = to.at(false, DATAGRAMS_PORT);
        let (receiver, socket) = (to.datagrams(place)?, from.datagrams(from.at(false, 0))?);
        socket.connect(place).await?;
        let (sent, arrived) = (Arc::default(), Arrived::default());
        let (mut sender, mut receivers) = (JoinSet::new(), JoinSet::new());
        receivers.spawn(count(receiver, Arc::clone(&arrived)));
        sender.spawn(send(socket, Arc::clone(&sent), stop.clone()));
        Ok(Self { stop, sent, arrived, connections, sender, _receiver: receivers, _echoes: echoes })
    }

    /// Makes sure that nothing was lost so far.
    ///
    /// # Errors
    /// When something was.
    pub(in crate::scenarios) async fn goes_on(&mut self) -> Result<()> {
        if let Some(ended) = self.connections.try_join_next() {
            bail!("a connection has ended: {:?}", ended?);
        }
        if let Some(ended) = self.sender.try_join_next() {
            bail!("no datagrams are sent any more: {:?}", ended?);
        }
        self.all_arrive().await
    }

    async fn all_arrive(&self) -> Result<()> {
        let sent = self.sent.load(Relaxed);
        let have_arrived = async || self.lost(sent).is_none().then_some(());
        if wait_for("the datagrams", ARRIVED_WITHIN, have_arrived).await.is_ok() {
            return Ok(());
        }
        let (lost, first) = self.lost(sent).unwrap_or_default();
        bail!("of {sent} datagrams, {lost} did not arrive once, the first of them number {first}")
    }

    /// How many of the first datagrams have not arrived, or more than once, and the first of these.
    fn lost(&self, sent: usize) -> Option<(usize, usize)> {
        let arrived = self.arrived.lock().unwrap_or_else(PoisonError::into_inner);
        let is_lost = |number: &usize| arrived.get(*number) != Some(&1);
        let first = (0..sent).find(is_lost)?;
        Some(((first..sent).filter(is_lost).count(), first))
    }

    /// Ends it; returns what has passed, in words.
    ///
    /// # Errors
    /// When something was lost.
    pub(in crate::scenarios) async fn end(mut self) -> Result<String> {
        self.goes_on().await?;
        self.stop.cancel();
        let mut answers = 0;
        while let Some(ended) = self.connections.join_next().await {
            answers += ended??;
        }
        while let Some(ended) = self.sender.join_next().await {
            ended??;
        }
        self.all_arrive().await?;
        let sent = self.sent.load(Relaxed);
        Ok(format!(
            "{sent} datagrams and {answers} answers on {CONNECTIONS} connections arrived, none was lost"
        ))
    }
}

async fn send(socket: UdpSocket, sent: Arc<AtomicUsize>, stop: CancellationToken) -> io::Result<()> {
    let mut pace = interval(BETWEEN_DATAGRAMS);
    while stop.run_until_cancelled(pace.tick()).await.is_some() {
        socket.send(&sent.load(Relaxed).to_be_bytes()).await?;
        sent.fetch_add(1, Relaxed);
    }
    Ok(())
}

async fn count(socket: UdpSocket, arrived: Arrived) {
    let mut number = 0_usize.to_be_bytes();
    loop {
        if socket.recv(&mut number).await.is_ok() {
            let number = usize::from_be_bytes(number);
            let mut arrived = arrived.lock().unwrap_or_else(PoisonError::into_inner);
            let length = arrived.len().max(number + 1);
            arrived.resize(length, 0);
            arrived[number] = arrived[number].saturating_add(1);
        }
    }
}

/// Says something, and waits for the answer, again and again.
async fn talk(mut stream: TcpStream, stop: CancellationToken) -> Result<usize> {
    let (mut pace, mut answers) = (interval(BETWEEN_TALKS), 0_usize);
    while stop.run_until_cancelled(pace.tick()).await.is_some() {
        let (said, mut heard) = (answers.to_be_bytes(), 0_usize.to_be_bytes());
        stream.write_all(&said).await.context("a connection was broken off")?;
        let answered = timeout(ANSWERED_WITHIN, stream.read_exact(&mut heard)).await;
        answered.context("a connection is silent")?.context("a connection was broken off")?;
        ensure!(heard == said, "a connection says what it was not told");
        answers += 1;
    }
    Ok(answers)
}
