//! DNS clients for tests: `dig`, as a user would run it, and raw UDP for large numbers of queries.

use std::{
    net::UdpSocket,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use domain::{
    base::{
        Message,
        iana::{Rcode, Rtype},
    },
    rdata::A,
};
use tokio::task::JoinHandle;

use crate::{budget, process::install_hint};

/// A DNS query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Query {
    /// The name, with its final dot.
    pub(crate) name: String,
    /// The numeric record type.
    pub(crate) rtype: u16,
}

impl Query {
    /// Creates a query of class IN.
    pub(crate) fn new(name: &str, rtype: u16) -> Self {
        Self { name: name.to_owned(), rtype }
    }

    /// Encodes the query without EDNS.
    pub(crate) fn packet(&self, id: u16) -> Vec<u8> {
        let mut packet = id.to_be_bytes().to_vec();
        packet.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
        for label in self.name.split('.').filter(|label| !label.is_empty()) {
            // Names in tests are made of labels far below the limit of 63 bytes.
            packet.push(u8::try_from(label.len()).unwrap_or(63));
            packet.extend_from_slice(label.as_bytes());
        }
        packet.push(0);
        packet.extend_from_slice(&self.rtype.to_be_bytes());
        packet.extend_from_slice(&[0, 1]);
        packet
    }
}

/// A UDP client for one DNS server.
#[derive(Debug)]
pub(crate) struct DnsClient {
    socket: UdpSocket,
    id: u16,
}

impl DnsClient {
    /// Creates a client for a loopback port. `timeout` applies to each response.
    pub(crate) fn new(port: u16, timeout: Duration) -> Result<Self> {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.set_read_timeout(Some(timeout))?;
        socket.connect(("127.0.0.1", port))?;
        Ok(Self { socket, id: 0 })
    }

    /// Sends a query and returns the response. Fails on a timeout or a mismatched ID.
    pub(crate) fn query(&mut self, query: &Query) -> Result<Vec<u8>> {
        self.id = self.id.wrapping_add(1);
        self.socket.send(&query.packet(self.id))?;
        let mut response = vec![0; 4096];
        let bytes = self.socket.recv(&mut response).with_context(|| format!("no answer to {query:?}"))?;
        response.truncate(bytes);
        ensure!(response.get(..2) == Some(&self.id.to_be_bytes()), "the answer to {query:?} has another id");
        Ok(response)
    }
}

/// Repeats one query in the background.
#[derive(Debug)]
pub(crate) struct QueryLoop {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Result<u64>>,
}

impl QueryLoop {
    /// Starts querying a loopback port. Every response must satisfy `is_expected`.
    pub(crate) fn start(port: u16, query: Query, is_expected: fn(&[u8]) -> bool) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&stop);
        let task = tokio::task::spawn_blocking(move || {
            let mut client = DnsClient::new(port, budget::deadline(Duration::from_secs(1)))?;
            let mut response_count = 0;
            while !stop_flag.load(Ordering::Relaxed) {
                let response = client.query(&query)?;
                ensure!(is_expected(&response), "unexpected DNS response: {response:x?}");
                response_count += 1;
                // One query per millisecond is enough, and leaves CPU for the databases.
                std::thread::sleep(Duration::from_millis(1));
            }
            Ok(response_count)
        });
        Self { stop, task }
    }

    /// Stops the loop and returns the number of responses. Fails if any response was missing or wrong.
    pub(crate) async fn stop(mut self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        (&mut self.task).await?
    }
}

/// Stops the background task if [`QueryLoop::stop`] was not called.
impl Drop for QueryLoop {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Looks up the IPv4 addresses of `name` on a loopback port, without an external program.
pub(crate) fn lookup(port: u16, name: &str) -> Result<Vec<String>> {
    let mut client = DnsClient::new(port, budget::deadline(Duration::from_secs(1)))?;
    addresses(&client.query(&Query::new(name, Rtype::A.to_int()))?)
}

/// The sorted IPv4 addresses in a response, which must be NOERROR or NXDOMAIN.
pub(crate) fn addresses(response: &[u8]) -> Result<Vec<String>> {
    let message = Message::from_octets(response)?;
    let rcode = message.header().rcode();
    ensure!(rcode == Rcode::NOERROR || rcode == Rcode::NXDOMAIN, "the response is {rcode}");
    let mut addresses = Vec::new();
    for record in message.answer()?.limit_to::<A>() {
        addresses.push(record?.data().addr().to_string());
    }
    addresses.sort();
    Ok(addresses)
}

/// Returns the sorted output of `dig +short`, with a timeout of one second.
pub(crate) fn dig(port: u16, name: &str, rtype: &str) -> Result<Vec<String>> {
    let output = Command::new("dig")
        .args(["@127.0.0.1", "-p", &port.to_string(), "+short", "+norecurse", "+tries=1", "+time=1"])
        .args([name, rtype])
        .output()
        .with_context(|| format!("cannot run dig{}", install_hint("dig")))?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "dig got no answer to {name} {rtype}: {text}");
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    lines.sort();
    Ok(lines)
}
