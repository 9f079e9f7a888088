//! Long-lived, continuously active connections through a load balancer: WebSockets and a slow download.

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
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// At the throttled rate, the download takes more than three minutes.
const DOWNLOAD_BYTES: usize = 64 << 20;
const CHUNK_BYTES: usize = 16 << 10;
const CHUNK_INTERVAL: Duration = Duration::from_millis(50);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The clients and their backend. The load balancer must route `/lasting/` to that backend.
pub(super) struct LongLivedClients {
    /// The backend's address.
    pub(super) member: String,
    _server: JoinSet<Result<()>>,
    clients: JoinSet<Result<()>>,
    should_finish: watch::Sender<bool>,
}

impl LongLivedClients {
    /// Starts the backend.
    pub(super) async fn new() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let member = listener.local_addr()?.to_string();
        let (should_finish, finish_signal) = watch::channel(false);
        let mut server = JoinSet::new();
        server.spawn(serve(listener, finish_signal));
        Ok(Self { member, _server: server, clients: JoinSet::new(), should_finish })
    }

    /// Opens all connections to the load balancer's `port`.
    pub(super) async fn connect(&mut self, port: u16) -> Result<()> {
        for _ in 0..SOCKETS {
            let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
            let socket = open_request(port, "/lasting/socket", upgrade, "HTTP/1.1 101 ").await?;
            self.clients.spawn(ping_loop(socket, self.should_finish.subscribe()));
        }
        let download = open_request(port, "/lasting/download", "", "HTTP/1.1 200 ").await?;
        self.clients.spawn(receive(download));
        Ok(())
    }

    /// Lets all connections finish. Fails if any of them broke.
    pub(super) async fn finish(mut self) -> Result<()> {
        self.should_finish.send_replace(true);
        while let Some(result) = self.clients.join_next().await {
            result??;
        }
        Ok(())
    }
}

/// Sends a request on a new connection and checks the response's status line.
async fn open_request(port: u16, path: &str, headers: &str, expected: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: a\r\n{headers}\r\n").as_bytes()).await?;
    let head = timeout(READ_TIMEOUT, read_head(&mut stream)).await.context("no answer in time")??;
    ensure!(head.starts_with(expected), "{path} is answered with {head}");
    Ok(stream)
}

/// Reads a message head without consuming anything after it.
async fn read_head(stream: &mut TcpStream) -> Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    Ok(String::from_utf8(head)?)
}

/// Sends pings and checks their echoes.
async fn ping_loop(mut socket: TcpStream, should_finish: watch::Receiver<bool>) -> Result<()> {
    while !*should_finish.borrow() {
        let mut reply = [0; 4];
        socket.write_all(b"ping").await?;
        timeout(READ_TIMEOUT, socket.read_exact(&mut reply)).await.context("a socket is silent")??;
        ensure!(&reply == b"ping", "a socket answers {reply:?}");
        sleep(PING_INTERVAL).await;
    }
    Ok(())
}

/// Reads the download to its end.
async fn receive(mut stream: TcpStream) -> Result<()> {
    let mut buffer = vec![0_u8; CHUNK_BYTES];
    let mut received = 0;
    while received < DOWNLOAD_BYTES {
        let read = timeout(READ_TIMEOUT, stream.read(&mut buffer)).await;
        let read = read.context("the download has stopped")??;
        ensure!(read > 0, "the download broke off after {received} bytes");
        received += read;
    }
    Ok(())
}

/// Runs the backend.
async fn serve(listener: TcpListener, should_finish: watch::Receiver<bool>) -> Result<()> {
    let mut clients = JoinSet::new();
    loop {
        let (stream, _address) = listener.accept().await?;
        clients.spawn(serve_connection(stream, should_finish.clone()));
    }
}

/// Serves the download, throttled until `should_finish` is set. Any other request is upgraded and echoed.
async fn serve_connection(mut stream: TcpStream, should_finish: watch::Receiver<bool>) -> Result<()> {
    if read_head(&mut stream).await?.starts_with("GET /lasting/download ") {
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {DOWNLOAD_BYTES}\r\n\r\n");
        let chunk = vec![0_u8; CHUNK_BYTES];
        stream.write_all(head.as_bytes()).await?;
        for _ in 0..DOWNLOAD_BYTES / CHUNK_BYTES {
            stream.write_all(&chunk).await?;
            if !*should_finish.borrow() {
                sleep(CHUNK_INTERVAL).await;
            }
        }
        return Ok(());
    }
    let switch = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    stream.write_all(switch.as_bytes()).await?;
    let (mut reader, mut writer) = stream.split();
    copy(&mut reader, &mut writer).await?;
    Ok(())
}
