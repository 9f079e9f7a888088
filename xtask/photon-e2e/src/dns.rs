//! Asking DNS servers: by `dig`, as a person would, and by plain datagrams where there are many questions.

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

use crate::{budget, process::where_it_is_from};

/// A question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Query {
    /// The name, with its final dot.
    pub(crate) name: String,
    /// The type's number.
    pub(crate) rtype: u16,
}

impl Query {
    /// A question for records of the class IN.
    pub(crate) fn new(name: &str, rtype: u16) -> Self {
        Self { name: name.to_owned(), rtype }
    }

    /// The packet that asks it, without EDNS.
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

/// A socket that asks one server.
#[derive(Debug)]
pub(crate) struct DnsClient {
    socket: UdpSocket,
    id: u16,
}

impl DnsClient {
    /// Asks the server on this loopback port and waits at most `timeout` for each answer.
    ///
    /// # Errors
    /// When no socket can be had.
    pub(crate) fn new(port: u16, timeout: Duration) -> Result<Self> {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.set_read_timeout(Some(timeout))?;
        socket.connect(("127.0.0.1", port))?;
        Ok(Self { socket, id: 0 })
    }

    /// The answer to one question.
    ///
    /// # Errors
    /// When none came in time, or one to another question.
    pub(crate) fn ask(&mut self, query: &Query) -> Result<Vec<u8>> {
        self.id = self.id.wrapping_add(1);
        self.socket.send(&query.packet(self.id))?;
        let mut answer = vec![0; 4096];
        let bytes = self.socket.recv(&mut answer).with_context(|| format!("no answer to {query:?}"))?;
        answer.truncate(bytes);
        ensure!(answer.get(..2) == Some(&self.id.to_be_bytes()), "the answer to {query:?} has another id");
        Ok(answer)
    }
}

/// Asks one question all the time.
#[derive(Debug)]
pub(crate) struct Asking {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Result<u64>>,
}

impl Asking {
    /// Asks the server on this loopback port from now on; each answer must be `right`.
    pub(crate) fn start(port: u16, question: Query, right: fn(&[u8]) -> bool) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&stop);
        let task = tokio::task::spawn_blocking(move || {
            let mut asker = DnsClient::new(port, budget::deadline(Duration::from_secs(1)))?;
            let mut answers = 0;
            while !seen.load(Ordering::Relaxed) {
                let answer = asker.ask(&question)?;
                ensure!(right(&answer), "DNS answered something else: {answer:x?}");
                answers += 1;
                // A question each millisecond is plenty, and leaves the cores to the databases.
                std::thread::sleep(Duration::from_millis(1));
            }
            Ok(answers)
        });
        Self { stop, task }
    }

    /// How many answers there were.
    ///
    /// # Errors
    /// When a question had no answer, or a wrong one.
    pub(crate) async fn stop(mut self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        (&mut self.task).await?
    }
}

/// Whoever does not wait for the answers does not want any more.
impl Drop for Asking {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Looks up the IPv4 addresses of `name` on a loopback port, without an external program.
pub(crate) fn lookup(port: u16, name: &str) -> Result<Vec<String>> {
    let mut client = DnsClient::new(port, budget::deadline(Duration::from_secs(1)))?;
    addresses(&client.ask(&Query::new(name, Rtype::A.to_int()))?)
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

/// What `dig +short` prints, sorted.
///
/// # Errors
/// When dig is not installed or got no answer within a second.
pub(crate) fn dig(port: u16, name: &str, rtype: &str) -> Result<Vec<String>> {
    let ran = Command::new("dig")
        .args(["@127.0.0.1", "-p", &port.to_string(), "+short", "+norecurse", "+tries=1", "+time=1"])
        .args([name, rtype])
        .output()
        .with_context(|| format!("dig cannot be run{}", where_it_is_from("dig")))?;
    let text = String::from_utf8_lossy(&ran.stdout);
    ensure!(ran.status.success(), "dig got no answer to {name} {rtype}: {text}");
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    lines.sort();
    Ok(lines)
}
