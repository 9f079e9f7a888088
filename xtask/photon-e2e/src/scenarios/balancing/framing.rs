//! A differential test against request smuggling. Whatever FiberLB forwards of an ambiguous request, nginx,
//! HAProxy and Envoy must all parse as the same requests.

mod peers;
mod recorder;
mod requests;

use std::{io, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use self::{peers::Peer, recorder::Recorder, requests::REQUESTS};
use super::{
    super::{Run, print_note},
    NAME,
};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
};

/// Sent after each test request. A parser that misplaces the end of the first request misreads this one.
const SENTINEL: &[u8] = b"GET /next HTTP/1.1\r\nHost: next\r\nConnection: close\r\n\r\n";
const SENTINEL_SUMMARY: &str = "GET /next for next with \"\"";
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends each test request through FiberLB, and replays the forwarded bytes to the other proxies.
pub(in crate::scenarios) async fn forwarded_requests_have_unambiguous_framing(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let member = Recorder::start().await?;
    let port = ports::free(1)?[0];
    let listen = port.to_string();
    let member_address = member.address.to_string();
    cloud.photon(&[
        "lb",
        "create",
        NAME,
        "--listen",
        &listen,
        "--member",
        &member_address,
        "--check",
        "none",
    ])?;
    let peers = Peer::start_all(&run.dir).await?;

    let address = format!("127.0.0.1:{port}");
    let mut forwarded_count = 0;
    let mut differences = Vec::new();
    for (name, request) in REQUESTS {
        let exchange = send_until_closed(&address, &[request.as_bytes(), SENTINEL].concat()).await;
        let forwarded = member.take();
        let text = String::from_utf8_lossy(&forwarded.bytes).into_owned();
        exchange.with_context(|| format!("{name}: FiberLB passed {text:?}, and then nothing happened"))?;
        if forwarded.bytes.is_empty() {
            continue;
        }
        forwarded_count += 1;
        let expected = [forwarded.requests, vec![SENTINEL_SUMMARY.to_owned()]].concat();
        for peer in &peers {
            let parsed = peer.parse(&[&forwarded.bytes[..], SENTINEL].concat()).await;
            let parsed =
                parsed.with_context(|| format!("{name}: FiberLB passed {text:?} to {}", peer.name))?;
            if parsed != expected {
                let peer = peer.name;
                differences.push(format!(
                    "{name}: FiberLB passed {text:?}, which is {expected:?} to its member, and {parsed:?} to {peer}"
                ));
            }
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    ensure!(forwarded_count > 0, "FiberLB refuses everything");
    let rejected_count = REQUESTS.len() - forwarded_count;
    print_note(&format!(
        "{rejected_count} requests were refused, and {forwarded_count} are the same to nginx, HAProxy and Envoy"
    ));
    Ok(())
}

/// Sends `bytes` and waits until the server closes the connection.
async fn send_until_closed(address: &str, bytes: &[u8]) -> Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    let exchange = async {
        stream.write_all(bytes).await?;
        stream.read_to_end(&mut Vec::new()).await
    };
    match timeout(CLOSE_TIMEOUT, exchange).await.context("the connection stays open")? {
        // A server that rejects a request may close without reading the rest.
        Err(error) if !matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe) => {
            Err(error.into())
        }
        _ => Ok(()),
    }
}
