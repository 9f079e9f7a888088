//! Clients of HTTP/2 that send far more than they would ever need, while others just want an answer.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::super::{Clients, say};
use crate::{
    budget,
    cloud::Cloud,
    process::{cpu_s, forget_resident_bytes_max, resident_bytes_max},
};

/// Connections of each kind at the same time.
const CONNECTIONS: usize = 32;
/// Frames that each sends. It is cut off before the last one.
const FRAMES: u32 = 20_000;
const ENDED_AT_MOST: Duration = Duration::from_secs(20);
/// What the balancer may take more for it. Each connection may fill its windows, which nobody does here.
const GROWTH_BYTES_MAX: u64 = 64 << 20;
/// CPU time that one connection may cost before it is cut off, also in a build for debugging.
const CPU_S_MAX: f64 = 0.05;

/// `GET http://a/`, as HPACK has it.
const GET: &[u8] = b"\x82\x86\x84\x41\x01a";

fn frame(kind: u8, flags: u8, stream: u32, data: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(data.len()).unwrap_or(u16::MAX).to_be_bytes();
    let mut frame = vec![0, high, low, kind, flags];
    frame.extend_from_slice(&stream.to_be_bytes());
    frame.extend_from_slice(data);
    frame
}

/// Sends frames until the other side ends the connection.
async fn flood(port: u16, frames: &[u8]) -> Result<()> {
    let mut client = TcpStream::connect(("127.0.0.1", port)).await?;
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
    client.write_all(&frame(4, 0, 0, b"")).await?;
    let (mut answers, mut requests) = client.split();
    let (mut ignored, sent) = (Vec::new(), requests.write_all(frames));
    // Whoever is cut off may see that as an error.
    let ended = async { drop(tokio::join!(sent, answers.read_to_end(&mut ignored))) };
    timeout(ENDED_AT_MOST, ended).await.context("a client that floods is not cut off")
}

/// Floods a port of the only process of a cloud, whose member has this name.
pub(super) async fn harm_nobody(cloud: &Cloud, port: u16, member: &str) -> Result<()> {
    let balancer = cloud.processes().last().context("nothing runs")?;
    let mut clients = Clients::start(port);
    clients.until_answered_by(&[member]).await?;
    forget_resident_bytes_max(balancer)?;
    let before = resident_bytes_max(balancer)?;
    let resets = (0..FRAMES / 2).map(|number| number * 2 + 1);
    let resets =
        resets.flat_map(|stream| [frame(1, 5, stream, GET), frame(3, 0, stream, &[0, 0, 0, 8])].concat());
    let floods = [
        resets.collect(),
        frame(6, 0, 0, b"12345678").repeat(FRAMES as usize),
        frame(4, 0, 0, b"").repeat(FRAMES as usize),
        [frame(1, 0, 1, GET), frame(9, 0, 1, b"").repeat(FRAMES as usize)].concat(),
        // A header of 4,000 bytes that HPACK's table keeps, and then 12,000 times its index.
        frame(1, 5, 1, &[GET, b"\x40\x01a\x7f\xa1\x1e", &[b'a'; 4_000], &[0xbe; 12_000]].concat()),
    ];
    // Honest clients take CPU time as well, so they are counted with the floods.
    let (connections, cpu_before) = (CONNECTIONS * floods.len(), cpu_s([balancer.pid()])?);
    try_join_all(floods.iter().cycle().take(connections).map(|frames| flood(port, frames))).await?;
    let each_s = (cpu_s([balancer.pid()])? - cpu_before) / f64::from(u32::try_from(connections)?);
    budget::check(each_s <= CPU_S_MAX, &format!("a connection that floods costs {each_s:.3} s of CPU time"))?;
    clients.until_answered_by(&[member]).await?;
    let (answers, growth) = (clients.end().await?, resident_bytes_max(balancer)?.saturating_sub(before));
    ensure!(growth < GROWTH_BYTES_MAX, "the load balancer has taken {} MiB more", growth >> 20);
    say(&format!(
        "{answers} requests were answered during floods, for which {} MiB were taken, and {:.1} ms of CPU time for each connection",
        growth >> 20,
        each_s * 1e3
    ));
    Ok(())
}
