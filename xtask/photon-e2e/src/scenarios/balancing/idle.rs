//! Memory use of idle keep-alive connections.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::{Run, create, print_note, start_members};
use crate::{
    cloud::{Backend, Cloud, Layout},
    process::{raise_open_files_limit, resident_bytes},
};

const CONNECTIONS: u64 = 15_000;
/// The load balancer reserves a fifth of its file limit for uses other than client connections.
const FILES: u64 = 19_000;
const CONCURRENCY: usize = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections made before measuring, to exclude one-time allocations.
const WARM_UP_CONNECTIONS: u64 = 1_000;
const MEMBER: &str = "one";

/// The HTTP/2 connection preface with an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// `GET http://a/` in HPACK encoding.
const GET: &[u8] = b"\x82\x86\x84\x41\x01a";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HttpVersion {
    Http1,
    Http2,
}

struct Client {
    stream: TcpStream,
    version: HttpVersion,
    request_count: u32,
}

impl HttpVersion {
    fn idle_bytes_max(self) -> u64 {
        match self {
            Self::Http1 => 16 << 10,
            // The HTTP/2 library's buffers take 17 KiB per connection.
            Self::Http2 => 24 << 10,
        }
    }
}

/// Builds an HTTP/2 frame with END_STREAM set.
fn last_frame(kind: u8, stream: u32, data: &[u8]) -> Vec<u8> {
    let length = u8::try_from(data.len()).unwrap_or(u8::MAX);
    let flags = if kind == 1 { 5 } else { 1 };
    [&[0, 0, length, kind, flags][..], &stream.to_be_bytes(), data].concat()
}

impl Client {
    async fn connect(port: u16, version: HttpVersion) -> Result<Self> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        if version == HttpVersion::Http2 {
            stream.write_all(PREFACE).await?;
        }
        Ok(Self { stream, version, request_count: 0 })
    }

    /// Returns the next request and the expected end of its response.
    fn next_request(&mut self) -> (Vec<u8>, Vec<u8>) {
        let stream_id = self.request_count * 2 + 1;
        self.request_count += 1;
        match self.version {
            HttpVersion::Http1 => {
                let request = b"GET / HTTP/1.1\r\nHost: web.example\r\n\r\n".to_vec();
                (request, format!("\r\n\r\n{MEMBER}").into_bytes())
            }
            HttpVersion::Http2 => {
                (last_frame(1, stream_id, GET), last_frame(0, stream_id, MEMBER.as_bytes()))
            }
        }
    }

    /// Sends a request and reads the complete response.
    async fn request(mut self) -> Result<Self> {
        let (request, end) = self.next_request();
        self.stream.write_all(&request).await?;
        let mut response = Vec::new();
        while !response.ends_with(&end) {
            let read = timeout(REQUEST_TIMEOUT, self.stream.read_buf(&mut response)).await;
            let read = read.context("no answer")??;
            ensure!(read > 0, "a connection was closed: {}", String::from_utf8_lossy(&response));
        }
        Ok(self)
    }
}

async fn connect(port: u16, version: HttpVersion, connections: u64) -> Result<Vec<Client>> {
    let connecting = stream::iter(0..connections)
        .map(|_| async move { Client::connect(port, version).await?.request().await });
    connecting.buffer_unordered(CONCURRENCY).try_collect().await
}

/// Each connection makes one request before it idles and one afterwards.
pub(in crate::scenarios) async fn idle_connections_take_16_kib_each(run: Run) -> Result<()> {
    measure_idle_memory(run, HttpVersion::Http1).await
}

/// The HTTP/2 variant of the idle memory test.
pub(in crate::scenarios) async fn idle_http2_connections_take_24_kib_each(run: Run) -> Result<()> {
    measure_idle_memory(run, HttpVersion::Http2).await
}

async fn measure_idle_memory(run: Run, version: HttpVersion) -> Result<()> {
    raise_open_files_limit(FILES)?;
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let members = start_members(&run.dir, &[MEMBER]).await?;
    let port = create(&cloud, &members)?;
    let balancer = cloud.processes().last().context("no process is running")?.pid();
    drop(connect(port, version, WARM_UP_CONNECTIONS).await?);

    let before = resident_bytes(balancer)?;
    let idle = connect(port, version, CONNECTIONS).await?;
    let bytes_per_connection = resident_bytes(balancer)?.saturating_sub(before) / CONNECTIONS;
    let requests = stream::iter(idle).map(Client::request).buffer_unordered(CONCURRENCY);
    let idle: Vec<_> = requests.try_collect().await.context("a client that was idle gets no answer")?;
    print_note(&format!(
        "{} idle connections of {version:?} take {bytes_per_connection} bytes each",
        idle.len()
    ));
    ensure!(
        bytes_per_connection <= version.idle_bytes_max(),
        "an idle connection takes {bytes_per_connection} bytes"
    );
    Ok(())
}
