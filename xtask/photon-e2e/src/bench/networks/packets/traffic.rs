//! Sends as much traffic as one core can, and measures its CPU cost.
//!
//! The kernel delivers a packet to the receiver's socket before the send call returns. The sender's CPU time
//! therefore covers the whole path through both nodes, regardless of other load.

use std::{
    fs, io,
    net::{Ipv4Addr, TcpListener, UdpSocket},
    os::fd::{AsRawFd as _, OwnedFd},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use hdrhistogram::Histogram;
use nix::{
    libc::linger,
    sched::{CpuSet, sched_getaffinity, sched_setaffinity},
    sys::{
        socket::{
            AddressFamily, SockFlag, SockProtocol, SockType, SockaddrIn, bind, connect, setsockopt, socket,
            sockopt::{Linger, ReceiveTimeout, SendTimeout},
        },
        time::{TimeVal, TimeValLike as _},
    },
    time::{ClockId, clock_gettime},
    unistd::Pid,
};

use super::GuestPath;
use crate::{bench::Measurement, namespace::Namespace};

const DATA: [u8; 64] = [0; 64];
const DATAGRAMS_PER_SLICE: u32 = 10_000;
pub(super) const CONNECTIONS_PER_SLICE: u16 = 1_000;
/// Unused source ports start here, and stay below those that the kernel chooses.
const FIRST_UNUSED_PORT: u16 = 2_000;
pub(super) const UNUSED_PORT_SLICES: u64 = 30;
/// Enough datagrams to overflow the receive buffer of a socket that is never read.
const BUFFER_FILL_COUNT: u32 = 10_000;
/// Connections opened before the measurement of a slice starts.
const WARM_UP: u32 = 20;
const TIMEOUT_S: u32 = 5;
const LATENCY_NS_MAX: u64 = 10_000_000_000;

/// Measures the CPU time per datagram. Fails if more than 0.1% are lost.
pub(super) fn measure_datagrams(path: &GuestPath) -> Result<Measurement> {
    let receiver = path.receiver.run_inside(|| UdpSocket::bind(path.destination))?;
    let sender = path.sender.run_inside(|| {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect(path.destination)?;
        Ok(socket)
    })?;
    prime_path(&sender, &receiver).context("the guests do not reach each other")?;
    let send = || sender.send(&DATA).map(drop);
    // Fill the receive buffer, so that every later datagram is dropped and counted at the socket.
    (0..BUFFER_FILL_COUNT).try_for_each(|_| send())?;
    let before = receive_buffer_drops(&path.receiver)?;
    let cpu_us = path.sender.run_inside(|| {
        pin_to_last_core()?;
        repeat(DATAGRAMS_PER_SLICE, send)
    })?;
    let sent = u64::from(DATAGRAMS_PER_SLICE);
    let arrived = receive_buffer_drops(&path.receiver)? - before;
    ensure!(arrived >= sent - sent / 1_000, "of {sent} datagrams, only {arrived} arrived");
    Ok(sample_from_cost(cpu_us))
}

/// Exchanges one datagram in each direction to set up neighbor and connection tracking entries.
fn prime_path(sender: &UdpSocket, receiver: &UdpSocket) -> io::Result<()> {
    let timeout = Some(Duration::from_secs(TIMEOUT_S.into()));
    sender.set_read_timeout(timeout)?;
    receiver.set_read_timeout(timeout)?;
    let mut buffer = DATA;
    sender.send(&DATA)?;
    let (_, from) = receiver.recv_from(&mut buffer)?;
    receiver.send_to(&DATA, from)?;
    sender.recv(&mut buffer).map(drop)
}

/// Returns the number of datagrams that a guest dropped because a receive buffer was full.
fn receive_buffer_drops(guest: &Namespace) -> Result<u64> {
    let snmp = guest.run_inside(|| fs::read_to_string("/proc/thread-self/net/snmp"))?;
    // The first `Udp:` line is the header: InDatagrams, NoPorts, InErrors, OutDatagrams, RcvbufErrors.
    let numbers = snmp.lines().filter_map(|line| line.strip_prefix("Udp: ")).nth(1);
    let dropped = numbers.and_then(|numbers| numbers.split(' ').nth(4)?.parse().ok());
    dropped.context("the kernel does not count datagrams")
}

/// Measures connections from source ports that the kernel chooses.
pub(super) fn measure_connections(path: &GuestPath) -> Result<Measurement> {
    measure_connections_from(path, || None)
}

/// Measures connections from source ports that no slice with a lower number has used.
pub(super) fn measure_unused_ports(path: &GuestPath, slice: u64) -> Result<Measurement> {
    let mut ports = FIRST_UNUSED_PORT + u16::try_from(slice)? * CONNECTIONS_PER_SLICE..;
    measure_connections_from(path, || ports.next())
}

/// Measures the connect latency, and the CPU time to open, accept and close a connection.
///
/// One thread plays both guests. With two, the work would shift between them depending on which closes first.
fn measure_connections_from(
    path: &GuestPath,
    mut source_port: impl FnMut() -> Option<u16> + Send,
) -> Result<Measurement> {
    let listener = path.receiver.run_inside(|| TcpListener::bind(path.destination))?;
    setsockopt(&listener, ReceiveTimeout, &TimeVal::seconds(TIMEOUT_S.into()))?;
    let destination = SockaddrIn::from(path.destination);
    let open_and_close = |source_port| {
        let started = Instant::now();
        let client = open_connection(source_port, &destination)?;
        let latency = started.elapsed();
        let server = listener.accept()?;
        drop(client);
        drop(server);
        io::Result::Ok(latency)
    };
    let mut latencies = Histogram::<u64>::new_with_bounds(1, LATENCY_NS_MAX, 3)?;
    let cpu_us = path.sender.run_inside(|| {
        pin_to_last_core()?;
        (0..WARM_UP).try_for_each(|_| open_and_close(None).map(drop))?;
        repeat(CONNECTIONS_PER_SLICE.into(), || {
            let latency = open_and_close(source_port())?;
            latencies.saturating_record(u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX));
            Ok(())
        })
    })?;
    let micros = |quantile| Duration::from_nanos(latencies.value_at_quantile(quantile)).as_secs_f64() * 1e6;
    Ok(Measurement { p50_us: micros(0.5), p99_us: micros(0.99), ..sample_from_cost(cpu_us) })
}

/// Opens a connection that is reset on drop, which frees its source port immediately.
fn open_connection(source_port: Option<u16>, destination: &SockaddrIn) -> io::Result<OwnedFd> {
    let socket = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, SockProtocol::Tcp)?;
    setsockopt(&socket, SendTimeout, &TimeVal::seconds(TIMEOUT_S.into()))?;
    setsockopt(&socket, Linger, &linger { l_onoff: 1, l_linger: 0 })?;
    if let Some(port) = source_port {
        bind(socket.as_raw_fd(), &SockaddrIn::new(0, 0, 0, 0, port))?;
    }
    connect(socket.as_raw_fd(), destination)?;
    Ok(socket)
}

fn sample_from_cost(cpu_us: f64) -> Measurement {
    Measurement { rate: 1e6 / cpu_us, p50_us: f64::NAN, p99_us: f64::NAN, cpu_us, ..Measurement::default() }
}

/// Repeats `work`, and returns the thread's CPU microseconds per iteration.
fn repeat(count: u32, mut work: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    let cpu_time = || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from);
    let before = cpu_time()?;
    (0..count).try_for_each(|_| work())?;
    Ok(cpu_time()?.saturating_sub(before).as_secs_f64() * 1e6 / f64::from(count))
}

fn pin_to_last_core() -> io::Result<()> {
    let this_thread = Pid::from_raw(0);
    let allowed = sched_getaffinity(this_thread)?;
    let last = (0..CpuSet::count()).rfind(|core| allowed.is_set(*core) == Ok(true));
    let mut cores = CpuSet::new();
    cores.set(last.unwrap_or_default())?;
    Ok(sched_setaffinity(this_thread, &cores)?)
}
