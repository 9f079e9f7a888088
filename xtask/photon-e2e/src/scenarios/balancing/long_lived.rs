//! WebSockets and a download through a load balancer, on which something is always under way.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

const SOCKETS: usize = 100;
/// Between two words on a socket.
const BETWEEN_WORDS: Duration = Duration::from_millis(500);
/// By itself, the download takes more than three minutes.
const DOWNLOAD_BYTES: usize = 64 << 20;
const PIECE_BYTES: usize = 16 << 10;
const BETWEEN_PIECES: Duration = Duration::from_millis(50);
const ANSWERED_AT_MOST: Duration = Duration::from_secs(10);

/// The connections, and the server behind the load balancer. That one has to get what is asked for below `/lasting/`.
pub(super) struct LongLivedClients {
    /// Where the server is.
    pub(super) member: String,
    _server: JoinSet<Result<()>>,
    clients: JoinSet<Result<()>>,
    is_over: watch::Sender<bool>,
}

impl LongLivedClients {
    /// Starts the server.
    pub(super) async fn new() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let member = listener.local_addr()?.to_string();
        let (is_over, told) = watch::channel(false);
        let mut server = JoinSet::new();
        server.spawn(serve(listener, told));
        Ok(Self { member, _server: server, clients: JoinSet::new(), is_over })
    }

    /// Has all clients connect at a port of the load balancer.
    pub(super) async fn begin(&mut self, port: u16) -> Result<()> {
        for _ in 0..SOCKETS {
            let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
            let socket = ask(port, "/lasting/socket", upgrade, "HTTP/1.1 101 ").await?;
            self.clients.spawn(talk(socket, self.is_over.subscribe()));
        }
        let download = ask(port, "/lasting/download", "", "HTTP/1.1 200 ").await?;
        self.clients.spawn(receive(download));
        Ok(())
    }

    /// Has all come to its end.
    ///
    /// # Errors
    /// When something has broken off.
    pub(super) async fn end(mut self) -> Result<()> {
        self.is_over.send_replace(true);
        while let Some(ended) = self.clients.join_next().await {
            ended??;
        }
        Ok(())
    }
}

/// Sends a request, and reads the head of its answer.
async fn ask(port: u16, path: &str, headers: &str, expected: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n{headers}\r\n").as_bytes()).await?;
    let head = timeout(ANSWERED_AT_MOST, head(&mut stream)).await.context("no answer in time")??;
    ensure!(head.starts_with(expected), "{path} is answered with {head}");
    Ok(stream)
}

/// Reads up to the end of a head, and nothing behind it.
async fn head(stream: &mut TcpStream) -> Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    Ok(String::from_utf8(head)?)
}

/// Says words, and hears each of them again.
async fn talk(mut socket: TcpStream, is_over: watch::Receiver<bool>) -> Result<()> {
    while !*is_over.borrow() {
        let mut word = [0; 4];
        socket.write_all(b"ping").await?;
        timeout(ANSWERED_AT_MOST, socket.read_exact(&mut word)).await.context("a socket is silent")??;
        ensure!(&word == b"ping", "a socket answers {word:?}");
        sleep(BETWEEN_WORDS).await;
    }
    Ok(())
}

/// Reads the download to its end.
async fn receive(mut stream: TcpStream) -> Result<()> {
    let (mut room, mut arrived) = (vec![0_u8; PIECE_BYTES], 0);
    while arrived < DOWNLOAD_BYTES {
        let read = timeout(ANSWERED_AT_MOST, stream.read(&mut room)).await;
        let read = read.context("the download has stopped")??;
        ensure!(read > 0, "the download broke off after {arrived} bytes");
        arrived += read;
    }
    Ok(())
}

/// A server whose answers last.
async fn serve(listener: TcpListener, is_over: watch::Receiver<bool>) -> Result<()> {
    let mut clients = JoinSet::new();
    loop {
        let (stream, _address) = listener.accept().await?;
        clients.spawn(answer(stream, is_over.clone()));
    }
}

/// A download, slowly until it is to end, or all that comes, as another protocol.
async fn answer(mut stream: TcpStream, is_over: watch::Receiver<bool>) -> Result<()> {
    if head(&mut stream).await?.starts_with("GET /lasting/download ") {
        let (head, piece) =
            (format!("HTTP/1.1 200 OK\r\nContent-Length: {DOWNLOAD_BYTES}\r\n\r\n"), vec![0_u8; PIECE_BYTES]);
        stream.write_all(head.as_bytes()).await?;
        for _ in 0..DOWNLOAD_BYTES / PIECE_BYTES {
            stream.write_all(&piece).await?;
            if !*is_over.borrow() {
                sleep(BETWEEN_PIECES).await;
            }
        }
        return Ok(());
    }
    let switch = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    stream.write_all(switch.as_bytes()).await?;
    let (mut from, mut to) = stream.split();
    copy(&mut from, &mut to).await?;
    Ok(())
}
