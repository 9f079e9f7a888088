//! Machines that have an address together, and a router that spreads clients over them while they die, are replaced and end.
//!
//! The router is BIRD in this process's namespace. The machines are at one side of it, as in `addresses`, and the clients at the other. Each
//! machine has a server of its own on loopback, so that an answer tells who has balanced.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::{Run, say};
use crate::{
    budget,
    cloud::{Cloud, Layout, binary},
    faults::network::{End, Network, address},
    isolated::Isolated,
    process::{Process, output},
    wait::wait_for,
};

/// The servers, by their machines.
const NAMES: [&str; 2] = ["one", "two"];
/// Where the clients are.
const CLIENTS: usize = NAMES.len();
const MEMBER: &str = "127.0.0.1:8080";
/// For each kind: a name, what the pool has, and the address that the first load balancer gets.
const POOLS: [(&str, &str, &str); 2] =
    [("public", "192.0.2.0/28", "192.0.2.0"), ("public6", "2001:db8::/124", "[2001:db8::]")];
const PASSWORD: &str = "hunter2";

const STARTED_AT_MOST: Duration = Duration::from_secs(20);
/// From the death of a process on.
const SERVED_AT_MOST: Duration = Duration::from_secs(1);
/// How long clients ask after a death.
const WATCHED: Duration = Duration::from_secs(2);
/// New clients at a time, of whom each machine gets some: there is one exception in 30,000.
const NEW_CLIENTS: usize = 16;
/// What a new process says when the old one has left it everything.
const TAKEN_OVER: &str = "this process has taken over";

/// The machines without a database, and the router between them and their clients.
struct Site {
    members: Vec<Process>,
    _router: Process,
    cloud: Cloud,
    network: Network,
    folder: PathBuf,
}

pub(in crate::scenarios) async fn routers_spread_clients_over_machines(run: Run) -> Result<()> {
    Isolated::start(move || spread(run.folder)).outcome().await
}

async fn spread(folder: PathBuf) -> Result<()> {
    let site = Site::new(folder).await?;
    let mut machines = (0..NAMES.len()).map(|slot| site.start(slot)).collect::<Result<Vec<_>>>()?;
    site.until_answered_by(&NAMES).await.with_context(|| machines[0].last_words())?;

    machines[0].kill_9()?;
    let (died, mut failed) = (Instant::now(), Duration::ZERO);
    while died.elapsed() < WATCHED {
        if POOLS.iter().any(|&(_, _, address)| site.ask(address).is_err()) {
            failed = died.elapsed();
        }
    }
    budget::time("withdrawing the route", failed, SERVED_AT_MOST)?;
    site.until_answered_by(&NAMES[1..]).await?;
    machines[0] = site.start(0)?;
    site.until_answered_by(&NAMES).await.context("a machine has returned")?;

    site.replace(&mut machines[0])?;
    site.until_answered_by(&NAMES).await.context("a program was replaced")?;

    machines[0].ask_to_end()?;
    let mut lost = 0;
    while machines[0].ended()?.is_none() {
        lost += usize::from(site.ask(POOLS[0].2).is_err());
    }
    ensure!(lost <= 1, "{lost} clients were lost at the end of a machine, and one at most was under way");
    site.until_answered_by(&NAMES[1..]).await?;
    let left = site.on(0, &["ip", "-o", "address", "show", "dev", "lo"])?;
    ensure!(!left.contains("192.0.2."), "an address stays where no process is: {left}");
    let status = machines[1].terminate()?;
    ensure!(status.success(), "a machine ended with {status}: {}", machines[1].last_words());
    say(&format!("clients were sent elsewhere {} ms after a process was killed", failed.as_millis()));
    Ok(())
}

fn ip(words: &[&str]) -> Result<()> {
    output(Command::new("ip").args(words)).map(drop)
}

impl Site {
    /// The machines get their plan while they are all in one place, and go on without a database.
    async fn new(folder: PathBuf) -> Result<Self> {
        let network = Network::new(NAMES.len() + 1)?;
        let layout = Layout { dns: false, balancers: NAMES.len(), ..Layout::default() };
        let mut cloud = Cloud::start(&folder, layout).await?;
        for (name, range, _) in POOLS {
            cloud.photon(&["lb", "address-pool", "create", name, "--range", range, "--announce", "bgp"])?;
            let to = ["--listen", "80", "--member", MEMBER, "--check", "none"];
            cloud.photon(&[&["lb", "create", name, "--address-pool", name][..], &to].concat())?;
        }
        // The first process is the database.
        (1..=NAMES.len()).try_for_each(|number| cloud.stop_node(number))?;
        let mut site = Self { members: Vec::new(), _router: route(&folder)?, cloud, network, folder };
        site.connect()?;
        for (slot, name) in NAMES.iter().enumerate() {
            site.configure(slot)?;
            let own = std::env::current_exe()?.display().to_string();
            let member = site.run(slot, &[&own, "http-member", MEMBER, name], name)?;
            site.members.push(member);
        }
        Ok(site)
    }

    /// Has the machines and the clients reach each other through the router alone.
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
            let own = format!("fd00:213::{}/64", slot + 1);
            self.on(slot, &["ip", "-6", "address", "add", &own, "dev", "eth0", "nodad"])?;
            self.on(slot, &["ip", "route", "add", "10.214.0.0/24", "via", "10.213.0.254"])?;
            self.on(slot, &["ip", "-6", "route", "add", "fd00:214::/64", "via", "fd00:213::fe"])?;
        }
        let [_, place] = self.network.wrapper(CLIENTS)?;
        let place = place.rsplit('/').next().unwrap_or_default();
        ip(&["link", "add", "clients", "type", "veth", "peer", "name", "eth1", "netns", place])?;
        ip(&["address", "add", "10.214.0.1/24", "dev", "clients"])?;
        ip(&["-6", "address", "add", "fd00:214::1/64", "dev", "clients", "nodad"])?;
        ip(&["link", "set", "clients", "up"])?;
        for words in [
            "link set eth0 down",
            "address add 10.214.0.2/24 dev eth1",
            "-6 address add fd00:214::2/64 dev eth1 nodad",
            "link set eth1 up",
            "route add 192.0.2.0/24 via 10.214.0.1",
            "-6 route add 2001:db8::/64 via fd00:214::1",
        ] {
            let words: Vec<&str> = ["ip"].into_iter().chain(words.split(' ')).collect();
            self.on(CLIENTS, &words)?;
        }
        Ok(())
    }

    /// Tells a machine where its router is.
    fn configure(&self, slot: usize) -> Result<()> {
        let password = self.folder.join("password");
        fs::write(&password, PASSWORD)?;
        let mut config = File::options().append(true).open(self.cloud.balancer_config(slot))?;
        let (router, password) = (address(End::Clients), password.display());
        write!(
            config,
            "\n[bgp]\nas = 64512\n\n\
             [[bgp.neighbors]]\naddress = \"{router}\"\nas = 64513\npassword_file = \"{password}\"\n"
        )?;
        Ok(())
    }

    /// Starts a program on a machine.
    fn run(&self, slot: usize, words: &[&str], log: &str) -> Result<Process> {
        let [enter, namespace] = self.network.wrapper(slot)?;
        let words = [&[namespace.as_str()][..], words].concat();
        Process::start(&enter, &words, &self.folder.join(format!("{log}.log")))
    }

    /// What a command says on a machine, or where the clients are.
    fn on(&self, slot: usize, words: &[&str]) -> Result<String> {
        let [enter, namespace] = self.network.wrapper(slot)?;
        output(Command::new(enter).arg(namespace).args(words))
    }

    fn start(&self, slot: usize) -> Result<Process> {
        let fiberlb = binary("fiberlb")?.display().to_string();
        let config = self.cloud.balancer_config(slot).display().to_string();
        self.run(slot, &[&fiberlb, "serve", "--config", &config], &format!("machine-{slot}"))
    }

    /// Has another process take over from one on the first machine. Neither clients nor the router notice.
    fn replace(&self, machine: &mut Process) -> Result<()> {
        let log = self.folder.join("machine-0.log");
        let takeovers = || fs::read_to_string(&log).unwrap_or_default().matches(TAKEN_OVER).count();
        let (before, began) = (self.session()?, Instant::now());
        let mut old = std::mem::replace(machine, self.start(0)?);
        while takeovers() == 0 || old.ended()?.is_none() {
            self.ask(POOLS[0].2).context("a client was lost while the program was replaced")?;
            ensure!(began.elapsed() < STARTED_AT_MOST, "no process takes over: {}", machine.last_words());
        }
        let after = self.session()?;
        ensure!(before == after, "the router has lost its session: {before:?} became {after:?}");
        Ok(())
    }

    /// What the router says of the first machine, and since when.
    fn session(&self) -> Result<String> {
        let control = self.folder.join("bird.ctl");
        let shown =
            output(Command::new("birdc").arg("-s").arg(control).args(["show", "protocols", "machine1"]))?;
        let line = shown.lines().find(|line| line.starts_with("machine1"));
        Ok(line.context("the router does not know the first machine")?.to_owned())
    }

    /// Who has answered a new client.
    fn ask(&self, address: &str) -> Result<String> {
        let url = format!("http://{address}/");
        self.on(
            CLIENTS,
            &["curl", "--silent", "--show-error", "--fail", "--globoff", "--max-time", "1", &url],
        )
    }

    /// Waits until new clients get answers of these servers, and of no others, at both addresses.
    async fn until_answered_by(&self, names: &[&str]) -> Result<()> {
        let names: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let is_answered = |address: &str| {
            let answers = (0..NEW_CLIENTS).map(|_| self.ask(address)).collect::<Result<BTreeSet<_>>>();
            answers.is_ok_and(|answers| answers == names)
        };
        let are_answered = async || POOLS.iter().all(|&(_, _, address)| is_answered(address)).then_some(());
        wait_for(&format!("answers of {names:?}"), STARTED_AT_MOST, are_answered).await
    }
}

/// Starts the router.
fn route(folder: &Path) -> Result<Process> {
    let machines: String = (0..NAMES.len())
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
         ipv4 {{ import all; export none; }};\n  ipv6 {{ import all; export none; }};\n}}\n{machines}",
        address(End::Clients)
    );
    let (file, control) = (folder.join("bird.conf"), folder.join("bird.ctl"));
    fs::write(&file, config)?;
    let words = ["-f".as_ref(), "-c".as_ref(), file.as_os_str(), "-s".as_ref(), control.as_os_str()];
    Process::start("bird", &words, &folder.join("bird.log"))
}
