//! Compares in-kernel UDP load balancing with nftables. Each datagram is rewritten, sent back over the same
//! link and dropped.
//!
//! All processing happens on one core in the sending thread, so that thread's CPU time covers the whole path.
//! The baseline, which is subtracted, is the cost of a datagram dropped at the balancing hook. XDP does the
//! dropping when the XDP mode is measured, and nftables does otherwise.
//!
//! The link carries nothing else. With XDP, a veth's queue is served by the core that started serving it. An ARP
//! or IPv6 packet from a timer on the other core would move the work there, out of the measured thread, and the
//! queue would overflow whenever that core is busy.

mod sink;

use std::{
    fs::File,
    net::{Ipv4Addr, SocketAddrV4, UdpSocket},
    path::Path,
    process::Command,
    sync::Arc,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use fiberlb_xdp::{AttachMode, Hop, Interface, Kernel, Service, ServiceMember, Transport, interfaces};
use nix::{
    sched::{CloneFlags, CpuSet, sched_setaffinity, setns},
    sys::{
        resource::{UsageWho, getrusage},
        socket::{setsockopt, sockopt::UdpGsoSegment},
        time::TimeValLike as _,
    },
    unistd::Pid,
};

use self::sink::{End, Sink};
use crate::{
    bench::{Measurement, Options, Row},
    isolated::Isolated,
    process::output,
    wait::wait_for,
};

const FORMS: [(&str, AttachMode); 2] =
    [("udp in the kernel, xdp", AttachMode::Xdp), ("udp in the kernel, tc", AttachMode::Tc)];
/// Datagrams per batch. Batching imitates a busy NIC.
const BURST: u32 = 64;
const BURSTS: u32 = 10_000;
const DATAGRAMS: u32 = BURSTS * BURST;
const FLOWS: u16 = 16;
const DATA: [u8; 22] = [0; 22];
const CPU: usize = 1;
const SERVICE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 214, 0, 1), 7_777);
const MEMBER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 214, 0, 2), 9);
const NEIGHBOR_TIMEOUT: Duration = Duration::from_secs(5);

/// An nftables ruleset that drops incoming UDP on an interface.
const DROP: &str = "table netdev drops { chain in { type filter hook ingress device DEVICE priority 0; ip protocol udp drop; }; }";
const NAT: &str = "table ip lb {
    chain pre { type nat hook prerouting priority -100; udp dport 7777 dnat to 10.214.0.2:9; }
    chain post { type nat hook postrouting priority 100; udp dport 9 masquerade; }
}";

/// A veth pair: `lb0` locally, and `eth0` in the namespace that sends and receives the datagrams.
struct Network {
    namespace: String,
}

/// Measures the selected attach modes.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let rounds = options.rounds;
    for (name, mode) in FORMS.into_iter().filter(|(name, _)| name.contains(&options.filter)) {
        let (our_samples, peer_samples) = Isolated::start(move || compare(mode, rounds)).outcome().await?;
        rows.push(Row::from_rounds(name, "nft", FLOWS.into(), &our_samples, &peer_samples));
    }
    Ok(rows)
}

fn run(program: &str, args: &[&str]) -> Result<()> {
    output(Command::new(program).args(args)).map(drop)
}

async fn compare(mode: AttachMode, rounds: u32) -> Result<(Vec<Measurement>, Vec<Measurement>)> {
    let network = Network { namespace: format!("photon-bench-{}", std::process::id()) };
    run("ip", &["netns", "add", &network.namespace])?;
    let result = run_rounds(&network, mode, rounds).await;
    run("ip", &["netns", "delete", &network.namespace])?;
    result
}

async fn run_rounds(
    network: &Network,
    mode: AttachMode,
    rounds: u32,
) -> Result<(Vec<Measurement>, Vec<Measurement>)> {
    network.connect()?;
    let find_hop = async || Hop::find((*MEMBER.ip()).into(), &interfaces().ok()?).ok().flatten();
    let hop = wait_for("the veth peer to be resolved", NEIGHBOR_TIMEOUT, find_hop).await?;
    network.pin_neighbors(hop)?;
    let sockets = network.sockets()?;
    let sink = Sink::compile()?;
    let send_us = || network.at_far_end(|| cost_us(&sockets));
    let mut our_samples = Vec::new();
    let mut peer_samples = Vec::new();
    for _ in 0..rounds {
        run("nft", &[&DROP.replace("DEVICE", "lb0")])?;
        let baseline_us = send_us()?;
        run("nft", &["delete", "table", "netdev", "drops"])?;
        let measure_balanced = || balanced_us(mode, hop, send_us);
        our_samples.push(sample_from_cost(match mode {
            AttachMode::Xdp => {
                // The baseline comes first, because the balancer is detached asynchronously.
                let baseline_us = sink.with_attached(network, End::Near, send_us)?;
                sink.with_attached(network, End::Far, measure_balanced)? - baseline_us
            }
            AttachMode::Tc => measure_balanced()? - baseline_us,
        }));
        run("nft", &[NAT])?;
        peer_samples.push(sample_from_cost(send_us()? - baseline_us));
        run("nft", &["delete", "table", "ip", "lb"])?;
    }
    Ok((our_samples, peer_samples))
}

fn sample_from_cost(us: f64) -> Measurement {
    Measurement { rate: 1e6 / us, p50_us: f64::NAN, p99_us: f64::NAN, cpu_us: us, ..Measurement::default() }
}

impl Network {
    fn connect(&self) -> Result<()> {
        let far = self.namespace.as_str();
        run("mount", &["-t", "bpf", "bpf", "/sys/fs/bpf"])?;
        run("ip", &["link", "add", "lb0", "type", "veth", "peer", "name", "eth0", "netns", far])?;
        run("ip", &["address", "add", "10.214.0.1/24", "dev", "lb0"])?;
        run("ip", &["-n", far, "address", "add", "10.214.0.2/24", "dev", "eth0"])?;
        // Without an IPv6 address, neither end solicits routers or reports its groups. The kernel may lack IPv6.
        run("sysctl", &["-qew", "net.ipv6.conf.lb0.disable_ipv6=1"])?;
        run("ip", &["netns", "exec", far, "sysctl", "-qew", "net.ipv6.conf.eth0.disable_ipv6=1"])?;
        run("ip", &["link", "set", "lb0", "up"])?;
        // Otherwise a burst would cross as one large packet.
        run("ip", &["-n", far, "link", "set", "eth0", "gso_max_segs", "1", "up"])?;
        run("sysctl", &["-qw", "net.ipv4.ip_forward=1"])
    }

    /// Makes both ends' neighbor entries permanent, so that no ARP probes are sent.
    fn pin_neighbors(&self, hop: Hop) -> Result<()> {
        let pin = |options: &[&str], address: &Ipv4Addr, mac: [u8; 6], device: &str| {
            let address = address.to_string();
            let mac = mac.map(|byte| format!("{byte:02x}")).join(":");
            let args = ["neighbor", "replace", &address, "lladdr", &mac, "dev", device, "nud", "permanent"];
            run("ip", &[options, &args].concat())
        };
        pin(&[], MEMBER.ip(), hop.to, "lb0")?;
        pin(&["-n", &self.namespace], SERVICE.ip(), hop.from, "eth0")
    }

    /// Runs `work` on a new thread in the far end's namespace.
    fn at_far_end<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let namespace = File::open(Path::new("/run/netns").join(&self.namespace))?;
        let run_in_namespace = || {
            setns(namespace, CloneFlags::CLONE_NEWNET)?;
            work()
        };
        thread::scope(|scope| scope.spawn(run_in_namespace).join()).ok().context("a thread has panicked")?
    }

    /// Opens the sending sockets at the far end and drops all UDP that returns there.
    fn sockets(&self) -> Result<Vec<UdpSocket>> {
        run("ip", &["netns", "exec", &self.namespace, "nft", &DROP.replace("DEVICE", "eth0")])?;
        let socket = |_number| {
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            socket.connect(SERVICE)?;
            setsockopt(&socket, UdpGsoSegment, &i32::try_from(DATA.len())?)?;
            Ok(socket)
        };
        self.at_far_end(|| (0..FLOWS).map(socket).collect())
    }
}

/// Returns the CPU time per datagram with the eBPF balancer attached.
fn balanced_us(mode: AttachMode, hop: Hop, send_us: impl FnOnce() -> Result<f64>) -> Result<f64> {
    let service = Service {
        at: SERVICE.into(),
        transport: Transport::Udp,
        is_by_address: false,
        is_direct: false,
        adopts: false,
        silence: Duration::from_secs(50),
    };
    let mut kernel = Kernel::open(Path::new("/sys/fs/bpf/bench"))?;
    let member = ServiceMember { at: MEMBER.into(), hop: Some(hop), takes: true, is_down: false };
    // The only member fills every slot of the lookup table.
    kernel.put(&service, &[member], &Arc::from(vec![0; 65_537]))?;
    let end = interfaces()?.into_iter().find(|interface| interface.name == "lb0").context("lb0 is gone")?;
    // A veth can stand in for a physical NIC if its peer also runs an XDP program.
    let attached = kernel.attach(&[Interface { is_card: mode == AttachMode::Xdp, ..end }])?;
    ensure!(attached == mode, "the program runs as {attached:?} instead of {mode:?}");
    let before = kernel.counted(&service)?;
    let us = send_us()?;
    let bytes = kernel.counted(&service)?.received_bytes - before.received_bytes;
    kernel.attach(&[])?;
    ensure!(bytes == u64::from(DATAGRAMS) * DATA.len() as u64, "datagrams were lost: {bytes} bytes arrived");
    Ok(us)
}

/// Sends the datagrams and returns the CPU time per datagram. Must run on a fresh thread, because it reads
/// the thread's total CPU time.
fn cost_us(sockets: &[UdpSocket]) -> Result<f64> {
    let mut cpu = CpuSet::new();
    cpu.set(CPU)?;
    sched_setaffinity(Pid::from_raw(0), &cpu)?;
    let burst = DATA.repeat(BURST as usize);
    for (socket, _) in sockets.iter().cycle().zip(0..BURSTS) {
        socket.send(&burst)?;
    }
    let usage = getrusage(UsageWho::RUSAGE_THREAD)?;
    let us = usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    Ok(f64::from(u32::try_from(us)?) / f64::from(DATAGRAMS))
}
