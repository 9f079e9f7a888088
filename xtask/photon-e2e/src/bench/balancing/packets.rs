//! Datagrams that the kernel balances, beside nftables: each is sent back with other addresses, and then dropped.
//!
//! Everything happens on one core, in the thread that sends, so its CPU time is that of the whole way. What a datagram costs that is dropped
//! where it would be balanced is taken off. For the program's XDP form, XDP drops them; for its TC form and for nftables, nftables does.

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
use fiberlb_xdp::{Form, Hop, Interface, Kernel, Seat, Service, Transport, interfaces};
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
    bench::{Options, Row, Side},
    isolated::Isolated,
    process::output,
    wait::wait_for,
};

const FORMS: [(&str, Form); 2] = [("udp in the kernel, xdp", Form::Xdp), ("udp in the kernel, tc", Form::Tc)];
/// Datagrams that arrive together, as a busy network card hands them over.
const BURST: u32 = 64;
const BURSTS: u32 = 10_000;
const DATAGRAMS: u32 = BURSTS * BURST;
const FLOWS: u16 = 16;
const DATA: [u8; 22] = [0; 22];
const CPU: usize = 1;
const SERVICE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 214, 0, 1), 7_777);
const MEMBER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 214, 0, 2), 9);
const KNOWN_AFTER_AT_MOST: Duration = Duration::from_secs(5);

/// Has the kernel drop what arrives at an interface.
const DROP: &str = "table netdev drops { chain in { type filter hook ingress device DEVICE priority 0; ip protocol udp drop; }; }";
const NAT: &str = "table ip lb {
    chain pre { type nat hook prerouting priority -100; udp dport 7777 dnat to 10.214.0.2:9; }
    chain post { type nat hook postrouting priority 100; udp dport 9 masquerade; }
}";

/// Two ends of a veth: `lb0` here, and `eth0` in a namespace, where datagrams come from and go to.
struct Network {
    namespace: String,
}

/// Measures the forms that are asked for.
///
/// # Errors
/// When the kernel refuses anything.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let (mut rows, rounds) = (Vec::new(), options.rounds);
    for (name, form) in FORMS.into_iter().filter(|(name, _)| name.contains(&options.filter)) {
        let (ours, theirs) = Isolated::start(move || compare(form, rounds)).outcome().await?;
        rows.push(Row::of(name, "nft", FLOWS.into(), &ours, &theirs));
    }
    Ok(rows)
}

fn run(program: &str, words: &[&str]) -> Result<()> {
    output(Command::new(program).args(words)).map(drop)
}

async fn compare(form: Form, rounds: u32) -> Result<(Vec<Side>, Vec<Side>)> {
    let network = Network { namespace: format!("photon-bench-{}", std::process::id()) };
    run("ip", &["netns", "add", &network.namespace])?;
    let compared = take_turns(&network, form, rounds).await;
    run("ip", &["netns", "delete", &network.namespace])?;
    compared
}

async fn take_turns(network: &Network, form: Form, rounds: u32) -> Result<(Vec<Side>, Vec<Side>)> {
    network.connect()?;
    let found = async || Hop::find((*MEMBER.ip()).into(), &interfaces().ok()?).ok().flatten();
    let hop = wait_for("the other end to be known", KNOWN_AFTER_AT_MOST, found).await?;
    let (sockets, sink) = (network.sockets()?, Sink::compile()?);
    let send_us = || network.at_far_end(|| cost_us(&sockets));
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        run("nft", &[&DROP.replace("DEVICE", "lb0")])?;
        let way_us = send_us()?;
        run("nft", &["delete", "table", "netdev", "drops"])?;
        let balanced = || balanced_us(form, hop, send_us);
        ours.push(side(match form {
            Form::Xdp => {
                sink.during(network, End::Far, balanced)? - sink.during(network, End::Near, send_us)?
            }
            Form::Tc => balanced()? - way_us,
        }));
        run("nft", &[NAT])?;
        theirs.push(side(send_us()? - way_us));
        run("nft", &["delete", "table", "ip", "lb"])?;
    }
    Ok((ours, theirs))
}

fn side(us: f64) -> Side {
    Side { rate: 1e6 / us, p50_us: us, p99_us: us, cpu_us: us, ..Side::default() }
}

impl Network {
    fn connect(&self) -> Result<()> {
        let far = self.namespace.as_str();
        run("mount", &["-t", "bpf", "bpf", "/sys/fs/bpf"])?;
        run("ip", &["link", "add", "lb0", "type", "veth", "peer", "name", "eth0", "netns", far])?;
        run("ip", &["address", "add", "10.214.0.1/24", "dev", "lb0"])?;
        run("ip", &["-n", far, "address", "add", "10.214.0.2/24", "dev", "eth0"])?;
        run("ip", &["link", "set", "lb0", "up"])?;
        // Otherwise a burst would cross as one large packet.
        run("ip", &["-n", far, "link", "set", "eth0", "gso_max_segs", "1", "up"])?;
        run("sysctl", &["-qw", "net.ipv4.ip_forward=1"])
    }

    /// Does something in a thread of its own, in the namespace of the far end.
    fn at_far_end<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let place = File::open(Path::new("/run/netns").join(&self.namespace))?;
        let there = || {
            setns(place, CloneFlags::CLONE_NEWNET)?;
            work()
        };
        thread::scope(|scope| scope.spawn(there).join()).ok().context("a thread has panicked")?
    }

    /// Sockets at the far end, where all is dropped that comes back.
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

/// CPU time for each datagram while the program balances them.
fn balanced_us(form: Form, hop: Hop, send_us: impl FnOnce() -> Result<f64>) -> Result<f64> {
    let service = Service {
        at: SERVICE.into(),
        transport: Transport::Udp,
        is_by_address: false,
        is_direct: false,
        adopts: false,
        silence: Duration::from_secs(50),
    };
    let mut kernel = Kernel::open(Path::new("/sys/fs/bpf/bench"))?;
    let seat = Seat { at: MEMBER.into(), hop: Some(hop), takes: true, is_down: false };
    // One member has all places.
    kernel.put(&service, &[seat], &Arc::from(vec![0; 65_537]))?;
    let end = interfaces()?.into_iter().find(|interface| interface.name == "lb0").context("lb0 is gone")?;
    // With XDP at its other end, a veth is as good as a card.
    let attached = kernel.attach(&[Interface { is_card: form == Form::Xdp, ..end }])?;
    ensure!(attached == form, "the program runs as {attached:?} instead of {form:?}");
    let before = kernel.counted(&service)?;
    let us = send_us()?;
    let bytes = kernel.counted(&service)?.received_bytes - before.received_bytes;
    kernel.attach(&[])?;
    ensure!(bytes == u64::from(DATAGRAMS) * DATA.len() as u64, "datagrams were lost: {bytes} bytes arrived");
    Ok(us)
}

/// CPU time for each datagram that this thread sends. It has done next to nothing else.
fn cost_us(sockets: &[UdpSocket]) -> Result<f64> {
    let mut cpu = CpuSet::new();
    cpu.set(CPU)?;
    sched_setaffinity(Pid::from_raw(0), &cpu)?;
    let burst = DATA.repeat(BURST as usize);
    for (socket, _) in sockets.iter().cycle().zip(0..BURSTS) {
        socket.send(&burst)?;
    }
    let used = getrusage(UsageWho::RUSAGE_THREAD)?;
    let us = used.user_time().num_microseconds() + used.system_time().num_microseconds();
    Ok(f64::from(u32::try_from(us)?) / f64::from(DATAGRAMS))
}
