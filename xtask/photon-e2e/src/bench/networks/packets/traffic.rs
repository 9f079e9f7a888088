//! Sends as much traffic as one core can, and measures its CPU cost.
//!
//! The kernel delivers a packet to the receiver's socket before the send call returns. The sender's CPU time
//! therefore covers the whole path through both nodes, regardless of other load.

use std::{
    fs, io,
    net::{Ipv4Addr, TcpListener, UdpSocket},
    os::fd::{AsRawFd as _, OwnedFd},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use hdrhistogram::Histogram;
use nix::{
    libc::linger,
    sched::{CpuSet, sched_setaffinity},
    sys::{
        resource::{UsageWho, getrusage},
        socket::{
            AddressFamily, SockFlag, SockProtocol, SockType, SockaddrIn, connect, setsockopt, socket,
            sockopt::{Linger, SendTimeout},
        },
        time::{TimeVal, TimeValLike as _},
    },
    unistd::Pid,
};
use tokio::net::TcpSocket;

use super::GuestPath;
use crate::{bench::Measurement, namespace::Namespace};

const DATA: [u8; 64] = [0; 64];
const SENDERS_CORE: usize = 1;
const RECEIVERS_CORE: usize = 0;
/// Datagrams sent between clock reads.
const BATCH: u32 = 100;
/// Enough datagrams to overflow the receive buffer of a socket that is never read.
const BUFFER_FILL_COUNT: u32 = 10_000;
/// Connections opened before measurement starts.
const WARM_UP: u32 = 1_000;
const LISTEN_BACKLOG: u32 = 4_096;
const TIMEOUT_S: u32 = 5;
const LATENCY_NS_MAX: u64 = 10_000_000_000;

/// Measures the CPU time per datagram. Fails if more than 0.1% are lost.
pub(super) fn measure_datagrams(path: &GuestPath, seconds: u64) -> Result<Measurement> {
    let receiver = path.receiver.run_inside(|| UdpSocket::bind(path.destination))?;
    let sender = path.sender.run_inside(|| {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect(path.destination)?;
        Ok(socket)
    })?;
    prime_path(&sender, &receiver).context("the guests do not reach each other")?;
    let send = |count: u32| (0..count).try_for_each(|_| sender.send(&DATA).map(drop));
    // Fill the receive buffer, so that every later datagram is dropped and counted at the socket.
    send(BUFFER_FILL_COUNT)?;
    let before = receive_buffer_drops(&path.receiver)?;
    let (batches, batch_us) = path.sender.run_inside(|| repeat(seconds, || send(BATCH)))?;
    let sent = u64::from(batches) * u64::from(BATCH);
    let arrived = receive_buffer_drops(&path.receiver)? - before;
    ensure!(arrived >= sent - sent / 1_000, "of {sent} datagrams, only {arrived} arrived");
    Ok(sample_from_cost(batch_us / f64::from(BATCH)))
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

/// Measures the connect latency and the CPU time to open and close a connection.
pub(super) fn measure_connections(path: &GuestPath, seconds: u64) -> Result<Measurement> {
    let socket = path.receiver.run_inside(|| {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(path.destination.into())?;
        Ok(socket)
    })?;
    let listener = socket.listen(LISTEN_BACKLOG)?.into_std()?;
    let should_stop = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| accept(&listener, &should_stop));
        let sample = connect_repeatedly(path, seconds);
        should_stop.store(true, Relaxed);
        sample
    })
}

/// Accepts connections by busy polling, so that the sender never pays for a wakeup.
fn accept(listener: &TcpListener, should_stop: &AtomicBool) {
    pin_to_core(RECEIVERS_CORE).ok();
    while !should_stop.load(Relaxed) {
        match listener.accept() {
            Ok(connection) => drop(connection),
            Err(_would_block) => thread::yield_now(),
        }
    }
}

fn connect_repeatedly(path: &GuestPath, seconds: u64) -> Result<Measurement> {
    let destination = SockaddrIn::from(path.destination);
    let mut latencies = Histogram::<u64>::new_with_bounds(1, LATENCY_NS_MAX, 3)?;
    let (_, cpu_us) = path.sender.run_inside(|| {
        (0..WARM_UP).try_for_each(|_| open_connection(&destination).map(drop))?;
        repeat(seconds, || {
            let started = Instant::now();
            let connection = open_connection(&destination)?;
            let nanos = u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
            latencies.saturating_record(nanos);
            drop(connection);
            Ok(())
        })
    })?;
    let micros = |quantile| Duration::from_nanos(latencies.value_at_quantile(quantile)).as_secs_f64() * 1e6;
    Ok(Measurement { p50_us: micros(0.5), p99_us: micros(0.99), ..sample_from_cost(cpu_us) })
}

/// Opens a connection that is reset on drop, which frees its source port immediately.
fn open_connection(destination: &SockaddrIn) -> io::Result<OwnedFd> {
    let socket = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, SockProtocol::Tcp)?;
    setsockopt(&socket, SendTimeout, &TimeVal::seconds(TIMEOUT_S.into()))?;
    setsockopt(&socket, Linger, &linger { l_onoff: 1, l_linger: 0 })?;
    connect(socket.as_raw_fd(), destination)?;
    Ok(socket)
}

fn sample_from_cost(cpu_us: f64) -> Measurement {
    Measurement { rate: 1e6 / cpu_us, p50_us: cpu_us, p99_us: cpu_us, cpu_us, ..Measurement::default() }
}

/// Repeats `work` on the sender's core. Returns the iteration count and the thread's CPU microseconds per
/// iteration.
fn repeat(seconds: u64, mut work: impl FnMut() -> io::Result<()>) -> io::Result<(u32, f64)> {
    pin_to_core(SENDERS_CORE)?;
    let before = cpu_us()?;
    let started = Instant::now();
    let mut iterations = 0_u32;
    while started.elapsed().as_secs() < seconds {
        work()?;
        iterations += 1;
    }
    let cpu_us = u32::try_from(cpu_us()? - before).map_err(io::Error::other)?;
    Ok((iterations, f64::from(cpu_us) / f64::from(iterations)))
}

fn pin_to_core(core: usize) -> io::Result<()> {
    let mut cores = CpuSet::new();
    cores.set(core)?;
    Ok(sched_setaffinity(Pid::from_raw(0), &cores)?)
}

/// CPU time of this thread so far.
fn cpu_us() -> io::Result<i64> {
    let usage = getrusage(UsageWho::RUSAGE_THREAD)?;
    Ok(usage.user_time().num_microseconds() + usage.system_time().num_microseconds())
}
