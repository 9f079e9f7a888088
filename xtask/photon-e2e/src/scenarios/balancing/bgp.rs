//! Nodes announce the same address over BGP, and a router spreads clients across them with ECMP while they
//! crash, upgrade and shut down.
//!
//! The router is BIRD in this process's namespace, with the nodes on one side, as in `addresses`, and the
//! clients on the other. Each node has its own backend on loopback, so a response identifies the node.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::{Run, print_note};
use crate::{
    budget,
    cloud::{Cloud, Layout, binary},
    faults::network::{End, Network, address},
    isolated::Isolated,
    process::{Process, output},
    wait::wait_for,
};

/// The name of each node's backend.
const NAMES: [&str; 2] = ["one", "two"];
const CLIENT_SLOT: usize = NAMES.len();
const MEMBER: &str = "127.0.0.1:8080";
/// For IPv4 and IPv6: the pool's name, its range, and the first address that it assigns.
const POOLS: [(&str, &str, &str); 2] =
    [("public", "192.0.2.0/28", "192.0.2.0"), ("public6", "2001:db8::/124", "[2001:db8::]")];
const PASSWORD: &str = "hunter2";

const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Measured from the process's death.
const FAILOVER_BUDGET: Duration = Duration::from_secs(1);
/// How long clients keep sending requests after a kill.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(2);
/// Connections per sample. The chance that all go to the same node is about 1 in 30,000.
const NEW_CLIENTS: usize = 16;
/// The message that a new process logs when its takeover is complete.
const TAKEN_OVER: &str = "this process has taken over";

/// The nodes, the clients and the router between them.
struct Topology {
    members: Vec<Process>,
    _router: Process,
    cloud: Cloud,
    network: Network,
    dir: PathBuf,
}

pub(in crate::scenarios) async fn bgp_router_spreads_clients_over_nodes(run: Run) -> Result<()> {
    Isolated::start(move || run_scenario(run.dir)).outcome().await
}

async fn run_scenario(dir: PathBuf) -> Result<()> {
    let topology = Topology::new(dir).await?;
    let mut nodes = (0..NAMES.len()).map(|slot| topology.start(slot)).collect::<Result<Vec<_>>>()?;
    topology.wait_for_responses_from(&NAMES).await.with_context(|| nodes[0].log_tail())?;

    nodes[0].kill_9()?;
    let died_at = Instant::now();
    let mut last_failure = Duration::ZERO;
    while died_at.elapsed() < OBSERVATION_PERIOD {
        if POOLS.iter().any(|&(_, _, address)| topology.request(address).is_err()) {
            last_failure = died_at.elapsed();
        }
    }
    budget::time("withdrawing the route", last_failure, FAILOVER_BUDGET)?;
    topology.wait_for_responses_from(&NAMES[1..]).await?;
    nodes[0] = topology.start(0)?;
    topology.wait_for_responses_from(&NAMES).await.context("after a node restarted")?;

    topology.replace(&mut nodes[0])?;
    topology.wait_for_responses_from(&NAMES).await.context("after a takeover")?;

    nodes[0].send_sigterm()?;
    let mut lost = 0;
    while nodes[0].ended()?.is_none() {
        lost += usize::from(topology.request(POOLS[0].2).is_err());
    }
    ensure!(lost <= 1, "{lost} requests failed during a node's shutdown, but at most one was in flight");
    topology.wait_for_responses_from(&NAMES[1..]).await?;
    let addresses = topology.output_in(0, &["ip", "-o", "address", "show", "dev", "lo"])?;
    ensure!(!addresses.contains("192.0.2."), "a stopped node still has the address: {addresses}");
    let status = nodes[1].terminate()?;
    ensure!(status.success(), "a node exited with {status}: {}", nodes[1].log_tail());
    print_note(&format!(
        "clients were sent elsewhere {} ms after a process was killed",
        last_failure.as_millis()
    ));
    Ok(())
}

fn ip(args: &[&str]) -> Result<()> {
    output(Command::new("ip").args(args)).map(drop)
}

impl Topology {
    /// Lets the nodes load their configuration in a shared namespace, so that they can later run without the
    /// database.
    async fn new(dir: PathBuf) -> Result<Self> {
        let network = Network::new(NAMES.len() + 1)?;
        let layout = Layout { dns: false, balancers: NAMES.len(), ..Layout::default() };
        let mut cloud = Cloud::start(&dir, layout).await?;
        for (name, range, _) in POOLS {
            cloud.photon(&["lb", "address-pool", "create", name, "--range", range, "--announce", "bgp"])?;
            let flags = ["--listen", "80", "--member", MEMBER, "--check", "none"];
            cloud.photon(&[&["lb", "create", name, "--address-pool", name][..], &flags].concat())?;
        }
        // The first process is the database.
        (1..=NAMES.len()).try_for_each(|number| cloud.stop_node(number))?;
        let mut topology = Self { members: Vec::new(), _router: start_router(&dir)?, cloud, network, dir };
        topology.connect()?;
        for (slot, name) in NAMES.iter().enumerate() {
            topology.configure(slot)?;
            let current_exe = std::env::current_exe()?.display().to_string();
            let member = topology.run(slot, &[&current_exe, "http-member", MEMBER, name], name)?;
            topology.members.push(member);
        }
        Ok(topology)
    }

    /// Routes all traffic between the nodes and the clients through the router.
    fn connect(&self) -> Result<()> {
        for file in [
            "ipv4/ip_forward",
            "ipv6/conf/all/forwarding",
            "ipv4/fib_multipath_hash_policy",
            "ipv6/fib_multipath_hash_policy",
        ] {
            fs::write(Path::new("/proc/sys/net").join(file), "1")
                .with_context(|| format!("{file} cannot be set"))?;
        }
        ip(&["-6", "address", "add", "fd00:213::fe/64", "dev", "br0", "nodad"])?;
        for slot in 0..NAMES.len() {
            let node_address = format!("fd00:213::{}/64", slot + 1);
            self.output_in(slot, &["ip", "-6", "address", "add", &node_address, "dev", "eth0", "nodad"])?;
            self.output_in(slot, &["ip", "route", "add", "10.214.0.0/24", "via", "10.213.0.254"])?;
            self.output_in(slot, &["ip", "-6", "route", "add", "fd00:214::/64", "via", "fd00:213::fe"])?;
        }
        let [_, namespace] = self.network.wrapper(CLIENT_SLOT)?;
        let namespace = namespace.rsplit('/').next().unwrap_or_default();
        ip(&["link", "add", "clients", "type", "veth", "peer", "name", "eth1", "netns", namespace])?;
        ip(&["address", "add", "10.214.0.1/24", "dev", "clients"])?;
        ip(&["-6", "address", "add", "fd00:214::1/64", "dev", "clients", "nodad"])?;
        ip(&["link", "set", "clients", "up"])?;
        for args in [
            "link set eth0 down",
            "address add 10.214.0.2/24 dev eth1",
            "-6 address add fd00:214::2/64 dev eth1 nodad",
            "link set eth1 up",
            "route add 192.0.2.0/24 via 10.214.0.1",
            "-6 route add 2001:db8::/64 via fd00:214::1",
        ] {
            let args: Vec<&str> = ["ip"].into_iter().chain(args.split(' ')).collect();
            self.output_in(CLIENT_SLOT, &args)?;
        }
        Ok(())
    }

    /// Adds the router as a BGP neighbor in a node's configuration.
    fn configure(&self, slot: usize) -> Result<()> {
        let password = self.dir.join("password");
        fs::write(&password, PASSWORD)?;
        let mut config = File::options().append(true).open(self.cloud.balancer_config(slot))?;
        let router = address(End::Clients);
        let password = password.display();
        write!(
            config,
            "\n[bgp]\nas = 64512\n\n\
             [[bgp.neighbors]]\naddress = \"{router}\"\nas = 64513\npassword_file = \"{password}\"\n"
        )?;
        Ok(())
    }

    /// Starts a program in a node's namespace.
    fn run(&self, slot: usize, args: &[&str], log: &str) -> Result<Process> {
        let [nsenter, namespace] = self.network.wrapper(slot)?;
        let args = [&[namespace.as_str()][..], args].concat();
        Process::start(&nsenter, &args, &self.dir.join(format!("{log}.log")))
    }

    /// Runs a command in a slot's namespace and returns its output.
    fn output_in(&self, slot: usize, args: &[&str]) -> Result<String> {
        let [nsenter, namespace] = self.network.wrapper(slot)?;
        output(Command::new(nsenter).arg(namespace).args(args))
    }

    fn start(&self, slot: usize) -> Result<Process> {
        let fiberlb = binary("fiberlb")?.display().to_string();
        let config = self.cloud.balancer_config(slot).display().to_string();
        self.run(slot, &[&fiberlb, "serve", "--config", &config], &format!("machine-{slot}"))
    }

    /// Replaces the first node's process by takeover. No request may fail, and the BGP session must stay up.
    fn replace(&self, process: &mut Process) -> Result<()> {
        let log = self.dir.join("machine-0.log");
        let takeovers = || fs::read_to_string(&log).unwrap_or_default().matches(TAKEN_OVER).count();
        let before = self.session()?;
        let started = Instant::now();
        let mut old = std::mem::replace(process, self.start(0)?);
        while takeovers() == 0 || old.ended()?.is_none() {
            self.request(POOLS[0].2).context("a client was lost while the program was replaced")?;
            ensure!(started.elapsed() < START_TIMEOUT, "no process takes over: {}", process.log_tail());
        }
        let after = self.session()?;
        ensure!(before == after, "the router has lost its session: {before:?} became {after:?}");
        Ok(())
    }

    /// The router's status line for its session with the first node, which includes the time of the last
    /// state change.
    fn session(&self) -> Result<String> {
        let control = self.dir.join("bird.ctl");
        let protocols =
            output(Command::new("birdc").arg("-s").arg(control).args(["show", "protocols", "machine1"]))?;
        let line = protocols.lines().find(|line| line.starts_with("machine1"));
        Ok(line.context("the router does not know the first node")?.to_owned())
    }

    /// Sends a request on a new connection and returns the backend's name.
    fn request(&self, address: &str) -> Result<String> {
        let url = format!("http://{address}/");
        self.output_in(
            CLIENT_SLOT,
            &["curl", "--silent", "--show-error", "--fail", "--globoff", "--max-time", "1", &url],
        )
    }

    /// Waits until exactly these backends serve new connections on both addresses.
    async fn wait_for_responses_from(&self, names: &[&str]) -> Result<()> {
        let names: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let matches_at = |address: &str| {
            let responders = (0..NEW_CLIENTS).map(|_| self.request(address)).collect::<Result<BTreeSet<_>>>();
            responders.is_ok_and(|responders| responders == names)
        };
        let all_match = async || POOLS.iter().all(|&(_, _, address)| matches_at(address)).then_some(());
        wait_for(&format!("responses from {names:?}"), START_TIMEOUT, all_match).await
    }
}

fn start_router(dir: &Path) -> Result<Process> {
    let neighbors: String = (0..NAMES.len())
        .map(|slot| {
            let neighbor = address(End::Node(slot));
            format!("protocol bgp machine{} from fiberlb {{ neighbor {neighbor} as 64512; }}\n", slot + 1)
        })
        .collect();
    let config = format!(
        "log stderr all;\nrouter id {};\nprotocol device {{ }}\n\
         protocol kernel {{ merge paths on; ipv4 {{ import none; export all; }}; }}\n\
         protocol kernel {{ merge paths on; ipv6 {{ import none; export all; }}; }}\n\
         template bgp fiberlb {{\n  local as 64513;\n  passive on;\n  ttl security on;\n  password \"{PASSWORD}\";\n  \
         ipv4 {{ import all; export none; }};\n  ipv6 {{ import all; export none; }};\n}}\n{neighbors}",
        address(End::Clients)
    );
    let file = dir.join("bird.conf");
    let control = dir.join("bird.ctl");
    fs::write(&file, config)?;
    let args = ["-f".as_ref(), "-c".as_ref(), file.as_os_str(), "-s".as_ref(), control.as_os_str()];
    Process::start("bird", &args, &dir.join("bird.log"))
}
