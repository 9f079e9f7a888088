//! The DNS benchmark's load generator, which saturates a server from one core.

use std::{
    fs,
    io::{IoSlice, IoSliceMut},
    net::{SocketAddrV4, UdpSocket},
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use hdrhistogram::Histogram;
use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::socket::{ControlMessage, MsgFlags, MultiHeaders, recvmmsg, sendmmsg, setsockopt, sockopt},
};
use serde::{Deserialize, Serialize};

use crate::dns_echo::{BATCH, DATAGRAM_BYTES, RECEIVE_BUFFER_BYTES};

const SOCKETS: usize = 8;
/// Queries in flight on each socket.
const WINDOW: usize = 64;
/// If no response arrives for this long, all in-flight queries count as lost.
const LOSS_TIMEOUT: Duration = Duration::from_millis(200);
/// Latency is recorded for one query in this many, so that clock reads do not slow the generator.
const LATENCY_SAMPLE: u16 = 16;

/// Arguments of the load generator.
#[derive(Debug, Args)]
pub(crate) struct BlastArgs {
    /// The server's address.
    server: SocketAddrV4,
    /// A file with one `name TYPE` query per line.
    queries: PathBuf,
    /// Duration of the run.
    seconds: u64,
}

/// The results of one generator run.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct BlastReport {
    /// Responses per second.
    pub(crate) rate: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    /// Total responses.
    pub(crate) answers: u64,
    /// Responses with NOERROR.
    pub(crate) noerror: u64,
    /// Responses with NXDOMAIN.
    pub(crate) nxdomain: u64,
    /// Queries without an answer.
    pub(crate) lost: u64,
}

/// Runs the generator and prints its report as JSON.
#[expect(clippy::print_stdout, reason = "the figures are this command's result")]
pub(crate) fn blast(options: &BlastArgs) -> Result<()> {
    let mut generator = Generator::new(options)?;
    let report = generator.run(Duration::from_secs(options.seconds))?;
    println!("{}", serde_json::to_string(&report)?);
    Ok(())
}

struct Flow {
    socket: UdpSocket,
    in_flight: usize,
}

struct Generator {
    queries: Vec<Vec<u8>>,
    next: usize,
    id: u16,
    flows: Vec<Flow>,
    /// Each direction needs its own headers, because sending leaves stale address pointers in them.
    receive_headers: MultiHeaders<()>,
    send_headers: MultiHeaders<()>,
    buffers: Vec<[u8; DATAGRAM_BYTES]>,
    sent_at: Vec<Option<Instant>>,
    latencies: Histogram<u64>,
    report: BlastReport,
}

impl Generator {
    fn new(options: &BlastArgs) -> Result<Self> {
        let queries = read_queries(&options.queries)?;
        let mut flows = Vec::new();
        for _ in 0..SOCKETS {
            let socket = UdpSocket::bind("127.0.0.1:0")?;
            setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES)?;
            socket.connect(options.server)?;
            socket.set_nonblocking(true)?;
            flows.push(Flow { socket, in_flight: 0 });
        }
        Ok(Self {
            queries,
            next: 0,
            id: 0,
            flows,
            receive_headers: MultiHeaders::preallocate(BATCH, None),
            send_headers: MultiHeaders::preallocate(BATCH, None),
            buffers: vec![[0; DATAGRAM_BYTES]; BATCH],
            sent_at: vec![None; usize::from(u16::MAX) + 1],
            latencies: Histogram::new_with_bounds(1, 10_000_000, 3)?,
            report: BlastReport::default(),
        })
    }

    #[expect(clippy::cast_precision_loss, reason = "figures for a table")]
    fn run(&mut self, duration: Duration) -> Result<BlastReport> {
        let started = Instant::now();
        let mut last_response = started;
        while started.elapsed() < duration {
            let before = self.report.answers;
            for flow in 0..self.flows.len() {
                self.receive(flow)?;
                self.send(flow)?;
            }
            if self.report.answers != before {
                last_response = Instant::now();
            } else {
                self.wait()?;
                if last_response.elapsed() > LOSS_TIMEOUT {
                    self.mark_in_flight_lost();
                    last_response = Instant::now();
                }
            }
        }
        self.report.rate = self.report.answers as f64 / started.elapsed().as_secs_f64();
        self.report.p50_us = self.latencies.value_at_quantile(0.5) as f64;
        self.report.p99_us = self.latencies.value_at_quantile(0.99) as f64;
        Ok(self.report)
    }

    fn wait(&mut self) -> Result<()> {
        use std::os::fd::AsFd as _;
        let mut sockets: Vec<_> =
            self.flows.iter().map(|flow| PollFd::new(flow.socket.as_fd(), PollFlags::POLLIN)).collect();
        poll(&mut sockets, PollTimeout::from(1_u8))?;
        Ok(())
    }

    fn mark_in_flight_lost(&mut self) {
        for flow in &mut self.flows {
            self.report.lost += flow.in_flight as u64;
            flow.in_flight = 0;
        }
    }

    fn receive(&mut self, flow: usize) -> Result<()> {
        loop {
            let mut lengths = [0; BATCH];
            let count = {
                let mut slices: Vec<_> =
                    self.buffers.iter_mut().map(|buffer| [IoSliceMut::new(buffer)]).collect();
                let socket = self.flows[flow].socket.as_raw_fd();
                let responses = recvmmsg(
                    socket,
                    &mut self.receive_headers,
                    slices.iter_mut(),
                    MsgFlags::MSG_DONTWAIT,
                    None,
                );
                match responses {
                    Ok(responses) => {
                        responses.zip(&mut lengths).map(|(response, length)| *length = response.bytes).count()
                    }
                    Err(Errno::EAGAIN | Errno::ECONNREFUSED) => 0,
                    Err(error) => return Err(error.into()),
                }
            };
            for (buffer, length) in lengths.into_iter().enumerate().take(count) {
                self.record_response(buffer, length);
            }
            self.flows[flow].in_flight = self.flows[flow].in_flight.saturating_sub(count);
            if count < BATCH {
                return Ok(());
            }
        }
    }

    fn record_response(&mut self, buffer: usize, bytes: usize) {
        let response = &self.buffers[buffer];
        if bytes < 12 {
            return;
        }
        let id = u16::from_be_bytes([response[0], response[1]]);
        self.report.answers += 1;
        match response[3] & 15 {
            0 => self.report.noerror += 1,
            3 => self.report.nxdomain += 1,
            _ => {}
        }
        if let Some(sent) = self.sent_at[usize::from(id)].take() {
            let micros = u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.latencies.saturating_record(micros.max(1));
        }
    }

    fn send(&mut self, flow: usize) -> Result<()> {
        let batch_size = (WINDOW - self.flows[flow].in_flight.min(WINDOW)).min(BATCH);
        if batch_size < WINDOW / 4 {
            return Ok(());
        }
        let batch: Vec<usize> =
            (0..batch_size).map(|offset| (self.next + offset) % self.queries.len()).collect();
        for &query in &batch {
            self.assign_id(query);
        }
        let slices: Vec<_> = batch.iter().map(|&query| [IoSlice::new(&self.queries[query])]).collect();
        let socket = self.flows[flow].socket.as_raw_fd();
        let no_control_messages: [ControlMessage<'_>; 0] = [];
        let sent = sendmmsg(
            socket,
            &mut self.send_headers,
            &slices,
            vec![None; batch_size],
            no_control_messages,
            MsgFlags::MSG_DONTWAIT,
        );
        let sent = match sent {
            Ok(sent) => sent.count(),
            Err(Errno::EAGAIN | Errno::ECONNREFUSED | Errno::ENOBUFS) => 0,
            Err(error) => return Err(error.into()),
        };
        self.flows[flow].in_flight += sent;
        self.next = (self.next + batch_size) % self.queries.len();
        Ok(())
    }

    fn assign_id(&mut self, query: usize) {
        self.id = self.id.wrapping_add(1);
        self.queries[query][..2].copy_from_slice(&self.id.to_be_bytes());
        self.sent_at[usize::from(self.id)] = self.id.is_multiple_of(LATENCY_SAMPLE).then(Instant::now);
    }
}

fn read_queries(path: &Path) -> Result<Vec<Vec<u8>>> {
    let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let queries = text.lines().map(query).collect::<Result<Vec<_>>>()?;
    ensure!(queries.len() > BATCH, "{} holds fewer queries than one batch", path.display());
    Ok(queries)
}

/// Encodes a `name TYPE` line as a DNS query. A ` +dnssec` suffix sets the DO bit.
pub(super) fn query(line: &str) -> Result<Vec<u8>> {
    if let Some(question) = line.strip_suffix(" +dnssec") {
        const OPT_WITH_DO: [u8; 11] = [0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 0];
        let mut packet = query(question)?;
        packet[11] = 1;
        packet.extend(OPT_WITH_DO);
        return Ok(packet);
    }
    let (name, rtype) = line.split_once(' ').with_context(|| format!("invalid query {line:?}"))?;
    let rtype: u16 = match rtype.trim() {
        "A" => 1,
        "NS" => 2,
        "MX" => 15,
        "TXT" => 16,
        "AAAA" => 28,
        "SRV" => 33,
        other => anyhow::bail!("unsupported record type {other}"),
    };
    let mut packet = vec![0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.trim_end_matches('.').split('.') {
        packet.push(u8::try_from(label.len())?);
        packet.extend_from_slice(label.as_bytes());
    }
    packet.push(0);
    packet.extend_from_slice(&rtype.to_be_bytes());
    packet.extend_from_slice(&[0, 1]);
    Ok(packet)
}
