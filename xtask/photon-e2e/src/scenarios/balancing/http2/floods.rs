//! HTTP/2 frame floods, which must not affect well-behaved clients.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::super::{Clients, print_note};
use crate::{
    budget,
    cloud::Cloud,
    process::{cpu_s, reset_resident_bytes_max, resident_bytes_max},
};

/// Concurrent connections per kind of flood.
const CONNECTIONS: usize = 32;
/// Frames per connection. The server must disconnect before the last one.
const FRAMES: u32 = 20_000;
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The allowed memory growth. Connections could use more by filling their flow-control windows, but these
/// floods do not.
const GROWTH_BYTES_MAX: u64 = 64 << 20;
/// The CPU budget per flooding connection, even in a debug build.
const CPU_S_MAX: f64 = 0.05;

/// `GET http://a/` in HPACK encoding.
const GET: &[u8] = b"\x82\x86\x84\x41\x01a";

fn frame(kind: u8, flags: u8, stream: u32, data: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(data.len()).unwrap_or(u16::MAX).to_be_bytes();
    let mut frame = vec![0, high, low, kind, flags];
    frame.extend_from_slice(&stream.to_be_bytes());
    frame.extend_from_slice(data);
    frame
}

/// Sends `frames` and waits until the server closes the connection.
async fn flood(port: u16, frames: &[u8]) -> Result<()> {
    let mut client = TcpStream::connect(("127.0.0.1", port)).await?;
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
    client.write_all(&frame(4, 0, 0, b"")).await?;
    let (mut reader, mut writer) = client.split();
    let mut ignored = Vec::new();
    let send = writer.write_all(frames);
    // The disconnect may appear as an I/O error.
    let exchange = async { drop(tokio::join!(send, reader.read_to_end(&mut ignored))) };
    timeout(DISCONNECT_TIMEOUT, exchange).await.context("a client that floods is not cut off")
}

/// Floods `port` on a single-process cloud while normal clients get responses from `member`.
pub(super) async fn check_floods_are_contained(cloud: &Cloud, port: u16, member: &str) -> Result<()> {
    let balancer = cloud.processes().last().context("no process is running")?;
    let mut clients = Clients::start(port);
    clients.wait_for_responses_from(&[member]).await?;
    reset_resident_bytes_max(balancer)?;
    let before = resident_bytes_max(balancer)?;
    let resets = (0..FRAMES / 2).map(|number| number * 2 + 1);
    let resets =
        resets.flat_map(|stream| [frame(1, 5, stream, GET), frame(3, 0, stream, &[0, 0, 0, 8])].concat());
    let floods = [
        resets.collect(),
        frame(6, 0, 0, b"12345678").repeat(FRAMES as usize),
        frame(4, 0, 0, b"").repeat(FRAMES as usize),
        [frame(1, 0, 1, GET), frame(9, 0, 1, b"").repeat(FRAMES as usize)].concat(),
        // An HPACK bomb: a 4,000-byte header in the dynamic table, referenced 12,000 times.
        frame(1, 5, 1, &[GET, b"\x40\x01a\x7f\xa1\x1e", &[b'a'; 4_000], &[0xbe; 12_000]].concat()),
    ];
    // The measured CPU time also includes the normal clients.
    let connections = CONNECTIONS * floods.len();
    let cpu_before = cpu_s([balancer.pid()])?;
    try_join_all(floods.iter().cycle().take(connections).map(|frames| flood(port, frames))).await?;
    let cpu_per_connection_s =
        (cpu_s([balancer.pid()])? - cpu_before) / f64::from(u32::try_from(connections)?);
    budget::check(
        cpu_per_connection_s <= CPU_S_MAX,
        &format!("a connection that floods costs {cpu_per_connection_s:.3} s of CPU time"),
    )?;
    clients.wait_for_responses_from(&[member]).await?;
    let response_count = clients.stop().await?;
    let growth = resident_bytes_max(balancer)?.saturating_sub(before);
    ensure!(growth < GROWTH_BYTES_MAX, "the load balancer has taken {} MiB more", growth >> 20);
    print_note(&format!(
        "{response_count} requests were answered during floods, for which {} MiB were taken, and {:.1} ms of CPU time for each connection",
        growth >> 20,
        cpu_per_connection_s * 1e3
    ));
    Ok(())
}
