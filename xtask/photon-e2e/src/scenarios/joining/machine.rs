//! Machines on which an operator types `photon`.

use std::{
    collections::BTreeSet,
    fs,
    ops::{Deref, DerefMut},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use chainfire_proto::etcdserverpb::{
    WatchCreateRequest, WatchRequest, WatchResponse, watch_client::WatchClient, watch_request::RequestUnion,
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use photon_runtime::{ClientTls, client::CredentialFiles};
use serde_json::Value;
use tokio_stream::StreamExt as _;
use tonic::{Streaming, transport::Channel};

use crate::{
    cloud::binary,
    faults::network::{End, Network, address},
    namespace::Namespace,
    process::{Process, output},
    scenarios::{networks::testbed::keep_namespaces, say},
    wait::{Timeout, wait_for},
};

const UP_AT_MOST: Duration = Duration::from_secs(90);
const ENDED_AT_MOST: Duration = Duration::from_secs(40);
pub(super) const READY_AT_MOST: Duration = Duration::from_secs(60);
/// What `photon up` prints once everything is ready.
const UP: &str = "PhotonCloud is up after ";
/// Starts a program where the kernel keeps its programs apart from those of other machines.
const MOUNTS: &str = "mount -t bpf bpf /sys/fs/bpf && exec \"$0\" \"$@\"";
/// What all records that are made here say.
const HOST: &str = "192.0.2.1";
pub(super) const ZONE: &str = "example.org";

/// What a join token allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Voter,
    Worker,
}

/// Machines in one network, `m1` first.
pub(super) struct Machines {
    all: Vec<Machine>,
    _network: Network,
}

impl Deref for Machines {
    type Target = [Machine];

    fn deref(&self) -> &[Machine] {
        &self.all
    }
}

impl DerefMut for Machines {
    fn deref_mut(&mut self) -> &mut [Machine] {
        &mut self.all
    }
}

impl Machines {
    /// So many, on which nothing runs yet. Their certificates will count for `lifetime`, or as long as usual.
    pub(super) fn new(folder: &Path, count: usize, lifetime: Option<Duration>) -> Result<Self> {
        keep_namespaces()?;
        let network = Network::new(count)?;
        let all = (0..count).map(|slot| Machine::new(folder, &network, slot, lifetime));
        Ok(Self { all: all.collect::<Result<_>>()?, _network: network })
    }

    /// Begins the cloud on the first one.
    pub(super) async fn begin(&mut self) -> Result<()> {
        let address = self[0].address.clone();
        self[0].up(&["--address", &address, "--name", "m1"]).await
    }

    /// Has one join, by a token that is made at `operator`.
    pub(super) async fn join(&mut self, slot: usize, part: Part, operator: usize) -> Result<()> {
        let (token, name) = (self[operator].token(part)?, self[slot].name.clone());
        self[slot].up(&["--join", &token, "--name", &name]).await
    }

    /// Makes a record at `operator`, and waits until every machine that runs answers with it.
    pub(super) async fn publish(&self, name: &str, operator: usize) -> Result<()> {
        self[operator].photon(&["dns", "record", "create", ZONE, name, "A", HOST])?;
        self.until_resolved(name).await
    }

    /// Waits until every machine that runs answers for a name.
    pub(super) async fn until_resolved(&self, name: &str) -> Result<()> {
        for machine in self.iter().filter(|machine| machine.up.is_some()) {
            let what = format!("{} to resolve {name}", machine.name);
            wait_for(&what, READY_AT_MOST, async || machine.resolves(name).then_some(())).await?;
        }
        Ok(())
    }

    /// Ends all as by Ctrl-C, the first one last.
    pub(super) async fn end(&mut self) -> Result<()> {
        for machine in self.iter_mut().rev() {
            machine.end().await?;
        }
        Ok(())
    }
}

/// A machine.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) namespace: Namespace,
    pub(super) folder: PathBuf,
    /// The words that start a command there, up to the program.
    wrapper: Vec<String>,
    lifetime: Option<Duration>,
    /// `photon up`, while it runs.
    up: Option<Process>,
    /// How much of its log is of earlier starts.
    logged_bytes: usize,
}

impl Machine {
    fn new(folder: &Path, network: &Network, slot: usize, lifetime: Option<Duration>) -> Result<Self> {
        let name = format!("m{}", slot + 1);
        let folder = folder.join(&name);
        fs::create_dir(&folder)?;
        let address = address(End::Node(slot)).to_string();
        let namespace = Namespace::named(network.namespace(slot)?)?;
        let home = format!("HOME={}", folder.display());
        let environment = ["env", "--ignore-environment", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", &home];
        let wrapper = [&network.wrapper(slot)?[..], &environment.map(str::to_owned)].concat();
        Ok(Self { name, address, namespace, folder, wrapper, lifetime, up: None, logged_bytes: 0 })
    }

    /// The words of a command line of `photon` on this machine.
    fn words(&self, variable: Option<String>, words: &[&str]) -> Result<Vec<String>> {
        let photon = binary("photon")?.display().to_string();
        let apart = ["unshare", "--mount", "sh", "-c", MOUNTS, &photon];
        let rest = apart.iter().chain(words).map(|&word| word.to_owned());
        Ok(self.wrapper.iter().cloned().chain(variable).chain(rest).collect())
    }

    /// One that fails when it waits for too long.
    pub(super) fn command(&self, words: &[&str]) -> Result<Command> {
        let mut command = Command::new("timeout");
        command.arg(UP_AT_MOST.as_secs().to_string()).args(self.words(None, words)?);
        Ok(command)
    }

    pub(super) fn photon(&self, words: &[&str]) -> Result<String> {
        output(&mut self.command(words)?)
    }

    fn json(&self, words: &[&str]) -> Result<Value> {
        Ok(serde_json::from_str(&self.photon(&[&["--output", "json"], words].concat())?)?)
    }

    fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// A file of its credentials.
    pub(super) fn pki(&self, name: &str) -> PathBuf {
        self.data().join("pki").join(name)
    }

    /// The token by which one more machine joins.
    pub(super) fn token(&self, part: Part) -> Result<String> {
        let voter: &[_] = if part == Part::Voter { &["--voter"] } else { &[] };
        let created = self.json(&[&["token", "create", "--join"], voter].concat())?;
        Ok(created["token"].as_str().context("no token was printed")?.to_owned())
    }

    /// Starts its part of the cloud, and waits until it says that it is there.
    pub(super) async fn up(&mut self, words: &[&str]) -> Result<()> {
        self.start(words)?;
        self.until_up().await
    }

    /// The same without waiting.
    pub(super) fn start(&mut self, words: &[&str]) -> Result<()> {
        let (log, data) = (self.folder.join("up.log"), self.data().display().to_string());
        let lifetime =
            self.lifetime.map(|it| format!("PHOTON_JOIN__JOIN__CERTIFICATE_LIFETIME_S={}", it.as_secs()));
        let words = self.words(lifetime, &[&["up", "--data", &data][..], words].concat())?;
        self.logged_bytes = fs::read(&log).map_or(0, |logged| logged.len());
        self.up = Some(Process::start(&words[0], &words[1..], &log)?);
        Ok(())
    }

    pub(super) async fn until_up(&mut self) -> Result<()> {
        let up = self.up.as_mut().context("it was not started")?;
        let patience = Timeout::new("a machine to be up", UP_AT_MOST);
        loop {
            let said = fs::read_to_string(self.folder.join("up.log"))?.split_off(self.logged_bytes);
            if let Some((_, rest)) = said.split_once(UP) {
                say(&format!("{} was up after {}", self.name, rest.lines().next().unwrap_or_default()));
                return Ok(());
            }
            ensure!(up.ended()?.is_none(), "{} has ended: {}", self.name, up.last_words());
            patience.look_again().await.with_context(|| format!("{}: {said}", self.name))?;
        }
    }

    /// Ctrl-C, if it runs.
    pub(super) async fn end(&mut self) -> Result<()> {
        let Some(mut up) = self.up.take() else { return Ok(()) };
        up.ask_to_end()?;
        let ended = wait_for("a machine to end", ENDED_AT_MOST, async || up.ended().ok().flatten()).await?;
        ensure!(ended.success(), "{} ended with {ended}: {}", self.name, up.last_words());
        Ok(())
    }

    /// `kill -9` of everything that runs there.
    pub(super) async fn kill(&mut self) -> Result<()> {
        self.up.take().context("it does not run")?.kill_9()?;
        let none_is_left = async || {
            let left = self.namespace.processes().ok()?;
            for pid in &left {
                // It may have ended by itself, with `photon up`.
                kill(Pid::from_raw(i32::try_from(*pid).ok()?), Signal::SIGKILL).ok();
            }
            left.is_empty().then_some(())
        };
        wait_for("a machine to die", ENDED_AT_MOST, none_is_left).await
    }

    /// Waits until `photon status` shows so many machines here, so many with ready nodes of FlareDB and of ChainFire, and nothing that is not ready.
    pub(super) async fn until_ready(&self, machines: usize, voters: usize) -> Result<()> {
        let patience = Timeout::new("all machines to be ready", READY_AT_MOST);
        loop {
            let status = self.json(&["status"]);
            if status.as_ref().is_ok_and(|status| shown(status) == Some((machines, voters, voters))) {
                return Ok(());
            }
            patience.look_again().await.with_context(|| format!("{status:?}"))?;
        }
    }

    /// The names of those that hold the data, as `photon node list` has them.
    pub(super) fn voters(&self) -> Result<Vec<String>> {
        let nodes = self.json(&["node", "list"])?;
        let voters = nodes.as_array().into_iter().flatten().filter(|node| node["voter"] == true);
        Ok(voters.filter_map(|node| Some(node["name"].as_str()?.to_owned())).collect())
    }

    pub(super) fn resolves(&self, name: &str) -> bool {
        let (server, name) = (format!("@{}", self.address), format!("{name}.{ZONE}"));
        let asked =
            output(Command::new("dig").args([&server, "-p", "5300", "+short", "+tries=1", "+time=1", &name]));
        asked.is_ok_and(|answer| answer.trim() == HOST)
    }

    /// A connection to the ChainFire of a voter, by the certificate that FlashDNS has here now.
    pub(super) async fn call(&self, voter: &Machine) -> Result<Channel> {
        let identity = Some((self.pki("flashdns-1.crt"), self.pki("flashdns-1.key")));
        let credentials =
            ClientTls::read(&CredentialFiles { ca: Some(self.pki("ca.crt")), identity, token: None })?;
        Ok(credentials.endpoint(&format!("https://{}:2379", voter.address))?.connect().await?)
    }

    /// Joining fails with one line that says this, and leaves nothing behind.
    pub(super) fn is_refused(&self, join: &[&str], why: &str) -> Result<()> {
        let data = self.data().display().to_string();
        self.refuses(&[&["up", "--data", &data, "--join"][..], join].concat(), why)?;
        let left =
            ["pki", "machine.json"].map(|name| self.data().join(name)).into_iter().find(|file| file.exists());
        ensure!(left.is_none(), "{left:?} is left behind");
        Ok(())
    }

    /// A command fails, and says this.
    pub(super) fn refuses(&self, words: &[&str], why: &str) -> Result<()> {
        let ended = self.command(words)?.output()?;
        let said = String::from_utf8_lossy(&ended.stderr).into_owned();
        ensure!(!ended.status.success() && said.contains(why), "it has said {said:?}, and not {why:?}");
        Ok(())
    }
}

/// A watch of one key that ends with its connection: nothing takes it up again.
pub(super) async fn watch(channel: Channel, key: &str) -> Result<Streaming<WatchResponse>> {
    let create = WatchCreateRequest { key: key.to_owned().into(), ..WatchCreateRequest::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let mut answers = WatchClient::new(channel).watch(requests).await?.into_inner();
    ensure!(answers.message().await?.is_some_and(|answer| answer.created), "the watch was not made");
    Ok(answers)
}

/// How many machines, nodes of FlareDB and nodes of ChainFire a status shows, if everything is ready.
fn shown(status: &Value) -> Option<(usize, usize, usize)> {
    let rows = status.as_array().filter(|rows| rows.iter().all(|row| row["health"] == "ready"))?;
    let hosts: BTreeSet<_> =
        rows.iter().filter_map(|row| Some(row["endpoint"].as_str()?.rsplit_once(':')?.0)).collect();
    let nodes = |service| {
        let is_one = |name: &str| name.starts_with(service) && !name.starts_with("chainfire-agent");
        rows.iter().filter(|row| row["process"].as_str().is_some_and(is_one)).count()
    };
    Some((hosts.len(), nodes("flaredb"), nodes("chainfire")))
}
