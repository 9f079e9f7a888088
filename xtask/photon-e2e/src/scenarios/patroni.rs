//! Patroni, unchanged, keeps a PostgreSQL alive over ChainFire: it speaks etcd's API in JSON, with watches and leases.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, geteuid},
};
use serde_json::{Value, json};

use super::{
    Run, say,
    suites::{done, kept},
};
use crate::{
    etcd::{Etcd, free_ports},
    ports,
    process::{Process, output},
    wait::Timeout,
};

const NAME: &str = "patroni-4.1.5";
/// What it needs beside itself, as tested.
const PACKAGES: [&str; 2] = ["patroni[etcd3]==4.1.5", "psycopg[binary]==3.3.10"];
/// Where Debian has each version of PostgreSQL.
const POSTGRESQL: &str = "/usr/lib/postgresql";
/// How long a lost leader keeps its key, at least (Patroni's own bound).
const TTL_S: u64 = 20;
const ELECTED_AT_MOST: Duration = Duration::from_secs(60);

/// Patroni makes a primary and a copy; their writes go on after the primary was killed, and after ChainFire's leader was.
pub(super) async fn patroni_fails_over_on_chainfire(run: Run) -> Result<()> {
    let folder = kept(NAME, |folder| {
        done(folder, Command::new("python3").args(["-m", "venv", "venv"]))?;
        done(folder, Command::new(folder.join("venv/bin/pip")).arg("install").args(PACKAGES)).map(drop)
    })?;
    let mut cluster = Etcd::start_chainfire(&run.folder, &free_ports(3)?).await?;
    let mut members = Vec::new();
    for name in ["a", "b"] {
        members.push(Member::start(name, &folder, &run.folder, &cluster.urls())?);
    }
    let first = leader(&members, 2).await.context("the first election")?;
    members[first].query("CREATE TABLE kept (n int); INSERT INTO kept VALUES (1)")?;
    let (node, _ended) = cluster.kill_leader().await?;
    cluster.start_node(node)?;
    cluster.leader().await?;
    ensure!(
        leader(&members, 2).await? == first,
        "another one was elected because ChainFire's leader was lost"
    );
    members[first].query("INSERT INTO kept VALUES (2)")?;
    members.remove(first).kill_9()?;
    let began = std::time::Instant::now();
    leader(&members, 1).await.context("the election after the primary was killed")?;
    say(&format!(
        "a new primary after {:.1} s, {TTL_S} of which the old one's key lives",
        began.elapsed().as_secs_f64()
    ));
    let found = members[0].query("INSERT INTO kept VALUES (3); SELECT count(*) FROM kept")?;
    ensure!(found.trim() == "3", "the new primary has {found:?} rows, not 3");
    Ok(())
}

/// One PostgreSQL and its Patroni; both end with this value.
#[derive(Debug)]
struct Member {
    name: &'static str,
    patroni: Process,
    data: PathBuf,
    api: u16,
    port: u16,
}

impl Member {
    fn start(name: &'static str, patroni: &Path, folder: &Path, hosts: &[String]) -> Result<Self> {
        let ports = ports::free(2)?;
        let (api, port, data) = (ports[0], ports[1], folder.join(name));
        let file = folder.join(format!("{name}.json"));
        fs::write(&file, config(name, folder, hosts, api, port)?.to_string())?;
        let program = patroni.join("venv/bin/patroni").display().to_string();
        let words = [program, file.display().to_string()];
        let log = folder.join(format!("patroni-{name}.log"));
        let patroni = match geteuid().is_root() {
            false => Process::start(&words[0], &words[1..], &log)?,
            // PostgreSQL refuses to run as root. Its user may not read our folders, but for this.
            true => {
                let user = ["--reuid=postgres", "--regid=postgres", "--clear-groups"];
                let reads = ["--inh-caps=+dac_override", "--ambient-caps=+dac_override"];
                let words = user.into_iter().chain(reads).map(str::to_owned).chain(words);
                Process::start("setpriv", &words.collect::<Vec<_>>(), &log)?
            }
        };
        Ok(Self { name, patroni, data, api, port })
    }

    fn query(&self, statements: &str) -> Result<String> {
        let port = self.port.to_string();
        let place = ["-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-qAt"];
        output(Command::new("psql").args(place).args(["-v", "ON_ERROR_STOP=1", "-c", statements]))
    }

    /// A copy leads in Patroni's eyes before it has become a primary.
    fn takes_writes(&self) -> bool {
        self.query("SELECT pg_is_in_recovery()").is_ok_and(|answer| answer.trim() == "f")
    }

    /// What it says of the cluster.
    fn cluster(&self) -> Option<Value> {
        let url = format!("http://127.0.0.1:{}/cluster", self.api);
        let told = output(Command::new("curl").args(["-sS", "-m", "2", &url])).ok()?;
        serde_json::from_str(&told).ok()
    }

    /// SIGKILL for both.
    fn kill_9(mut self) -> Result<()> {
        self.patroni.kill_9()?;
        self.kill_postgres().context("its PostgreSQL has no process")
    }

    /// PostgreSQL is no child of Patroni's; the first line of this file is its pid.
    fn kill_postgres(&self) -> Option<()> {
        let pid = fs::read_to_string(self.data.join("postmaster.pid")).ok()?;
        let pid = pid.lines().next()?.trim().parse().ok()?;
        kill(Pid::from_raw(pid), Signal::SIGKILL).ok()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // Asked to end, Patroni ends PostgreSQL first.
        if self.patroni.terminate().is_err() {
            self.kill_postgres();
        }
    }
}

/// Waits until one leads, takes writes, and is followed by all others; returns its place.
async fn leader(members: &[Member], count: usize) -> Result<usize> {
    let patience = Timeout::new("a primary whose copies follow it", ELECTED_AT_MOST);
    loop {
        let told = members.first().and_then(Member::cluster).unwrap_or_default();
        let known = told["members"].as_array().cloned().unwrap_or_default();
        let is = |member: &Value, role: &str, state: &str| member["role"] == role && member["state"] == state;
        let leader = known.iter().find(|member| is(member, "leader", "running"));
        let copies = known.iter().filter(|member| is(member, "replica", "streaming")).count();
        let place = leader.and_then(|leader| members.iter().position(|member| leader["name"] == member.name));
        if let Some(place) = place.filter(|place| copies + 1 >= count && members[*place].takes_writes()) {
            return Ok(place);
        }
        patience.look_again().await.with_context(|| {
            let words = members.iter().map(|member| member.patroni.last_words());
            format!("Patroni says {told}; its last words are:\n{}", words.collect::<Vec<_>>().join("\n"))
        })?;
    }
}

fn config(name: &str, folder: &Path, hosts: &[String], api: u16, port: u16) -> Result<Value> {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let hosts: Vec<_> = hosts.iter().map(|url| url.trim_start_matches("http://")).collect();
    let allowed = ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"];
    Ok(json!({
        "scope": "photon",
        "name": name,
        "restapi": { "listen": address(api), "connect_address": address(api) },
        "etcd3": { "hosts": hosts },
        "bootstrap": {
            "dcs": { "ttl": TTL_S, "loop_wait": 2, "retry_timeout": 3 },
            "initdb": [{ "encoding": "UTF8" }, { "auth": "trust" }, "no-sync"],
        },
        "postgresql": {
            "listen": address(port),
            "connect_address": address(port),
            "data_dir": folder.join(name),
            "bin_dir": programs()?,
            "pgpass": folder.join(format!("{name}.pgpass")),
            "authentication": {
                "superuser": { "username": "postgres", "password": "p" },
                "replication": { "username": "copy", "password": "c" },
            },
            "pg_hba": allowed,
            "parameters": { "unix_socket_directories": "", "fsync": "off" },
        },
    }))
}

/// The folder of the newest PostgreSQL's programs.
fn programs() -> Result<PathBuf> {
    let versions =
        fs::read_dir(POSTGRESQL).context("PostgreSQL is missing: cargo xtask setup installs it")?;
    let folders = versions.filter_map(|version| Some(version.ok()?.path().join("bin")));
    folders.filter(|folder| folder.join("postgres").exists()).max().context("PostgreSQL has no programs")
}
