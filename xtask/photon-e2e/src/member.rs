//! A load balancer backend that responds to every request with its name, over keep-alive connections. A
//! request for `/pause/20` delays all later responses by 20 ms.
//!
//! It parses only enough HTTP/1.1 for requests without a body.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::Args;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::sleep,
};

/// Arguments of the backend.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Address and port to listen on.
    address: SocketAddr,
    /// The response body.
    name: String,
}

struct Server {
    name: String,
    pause_ms: AtomicU64,
}

impl Server {
    async fn pause(&self) {
        let pause_ms = self.pause_ms.load(Ordering::Relaxed);
        // Even the shortest sleep takes a millisecond.
        if pause_ms > 0 {
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }
}

/// Serves requests until the process is killed.
pub(crate) async fn serve(Options { address, name }: Options) -> Result<()> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.with_context(|| format!("cannot listen on {address}"))?;
    let server = Arc::new(Server { name, pause_ms: AtomicU64::new(0) });
    let mut clients = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(clients.spawn(serve_connection(client, Arc::clone(&server)))),
            // A health check aborts its connection immediately.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => return Err(error.into()),
        }
        while clients.try_join_next().is_some() {}
    }
}

async fn serve_connection(client: TcpStream, server: Arc<Server>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut client = BufReader::new(client);
    loop {
        let mut head = String::new();
        let mut line_bytes = usize::MAX;
        // The empty line at the end of the head has two bytes.
        while line_bytes > 2 {
            line_bytes = client.read_line(&mut head).await?;
        }
        if line_bytes == 0 {
            return Ok(());
        }
        let header_value = |header: &str| {
            let line = head.lines().find(|line| line.to_ascii_lowercase().starts_with(header));
            line.map(|line| line[header.len()..].trim()).unwrap_or_default()
        };
        let path = head.split(' ').nth(1).unwrap_or_default();
        let pause_ms = path.strip_prefix("/pause/").and_then(|pause_ms| pause_ms.parse().ok());
        match pause_ms {
            Some(pause_ms) => server.pause_ms.store(pause_ms, Ordering::Relaxed),
            None => server.pause().await,
        }
        let name = &server.name;
        let response = format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nX-Client: {}\r\n\r\n{name}",
            name.len(),
            header_value("x-forwarded-for:")
        );
        client.write_all(response.as_bytes()).await?;
    }
}
