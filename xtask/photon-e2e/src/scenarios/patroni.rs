//! Unmodified Patroni manages PostgreSQL failover on ChainFire. It uses etcd's JSON API, including watches
//! and leases.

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
    Run, print_note,
    suites::{cached_dir, run_in_dir},
};
use crate::{
    etcd::{Etcd, free_ports},
    ports,
    process::{Process, kill_and_wait, output},
    wait::Timeout,
};

const NAME: &str = "patroni-4.1.5";
/// Pinned to the tested versions.
const PACKAGES: [&str; 2] = ["patroni[etcd3]==4.1.5", "psycopg[binary]==3.3.10"];
/// Debian installs each PostgreSQL version in a subdirectory of this.
const POSTGRESQL: &str = "/usr/lib/postgresql";
/// The TTL of the leader key. This is the minimum that Patroni accepts.
const TTL_S: u64 = 20;
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// With a primary and a replica, writes continue after ChainFire's leader is killed, and after the primary
/// is.
pub(super) async fn patroni_fails_over_on_chainfire(run: Run) -> Result<()> {
    let dir = cached_dir(NAME, |dir| {
        run_in_dir(dir, Command::new("python3").args(["-m", "venv", "venv"]))?;
        run_in_dir(dir, Command::new(dir.join("venv/bin/pip")).arg("install").args(PACKAGES)).map(drop)
    })?;
    let mut cluster = Etcd::start_chainfire(&run.dir, &free_ports(3)?).await?;
    let mut members = Vec::new();
    for name in ["a", "b"] {
        members.push(Member::start(name, &dir, &run.dir, &cluster.urls())?);
    }
    let first = wait_for_primary(&members, 2).await.context("the first election")?;
    members[first].query("CREATE TABLE kept (n int); INSERT INTO kept VALUES (1)")?;
    let (node, _status) = cluster.kill_leader().await?;
    cluster.start_node(node)?;
    cluster.leader().await?;
    ensure!(
        wait_for_primary(&members, 2).await? == first,
        "ChainFire's failover caused a PostgreSQL failover"
    );
    members[first].query("INSERT INTO kept VALUES (2)")?;
    members.remove(first).kill_9().await?;
    let start = std::time::Instant::now();
    wait_for_primary(&members, 1).await.context("the election after the primary was killed")?;
    print_note(&format!(
        "a new primary after {:.1} s, including the leader key's TTL of {TTL_S} s",
        start.elapsed().as_secs_f64()
    ));
    let rows = members[0].query("INSERT INTO kept VALUES (3); SELECT count(*) FROM kept")?;
    ensure!(rows.trim() == "3", "the new primary has {rows:?} rows, not 3");
    Ok(())
}

/// A PostgreSQL server and its Patroni, which both stop on drop.
#[derive(Debug)]
struct Member {
    name: &'static str,
    patroni: Process,
    data: PathBuf,
    api: u16,
    port: u16,
}

impl Member {
    fn start(name: &'static str, patroni: &Path, dir: &Path, hosts: &[String]) -> Result<Self> {
        let ports = ports::free(2)?;
        let api = ports[0];
        let port = ports[1];
        let data = dir.join(name);
        let file = dir.join(format!("{name}.json"));
        fs::write(&file, config(name, dir, hosts, api, port)?.to_string())?;
        let program = patroni.join("venv/bin/patroni").display().to_string();
        let args = [program, file.display().to_string()];
        let log = dir.join(format!("patroni-{name}.log"));
        let patroni = match geteuid().is_root() {
            false => Process::start(&args[0], &args[1..], &log)?,
            // PostgreSQL refuses to run as root, and its user needs `CAP_DAC_OVERRIDE` to access our
            // directories.
            true => {
                let user = ["--reuid=postgres", "--regid=postgres", "--clear-groups"];
                let capabilities = ["--inh-caps=+dac_override", "--ambient-caps=+dac_override"];
                let args = user.into_iter().chain(capabilities).map(str::to_owned).chain(args);
                Process::start("setpriv", &args.collect::<Vec<_>>(), &log)?
            }
        };
        Ok(Self { name, patroni, data, api, port })
    }

    fn query(&self, statements: &str) -> Result<String> {
        let port = self.port.to_string();
        let connection = ["-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-qAt"];
        output(Command::new("psql").args(connection).args(["-v", "ON_ERROR_STOP=1", "-c", statements]))
    }

    /// Patroni reports a replica as the leader before its promotion has finished.
    fn accepts_writes(&self) -> bool {
        self.query("SELECT pg_is_in_recovery()").is_ok_and(|output| output.trim() == "f")
    }

    /// Fetches this member's view of the cluster.
    fn cluster(&self) -> Option<Value> {
        let url = format!("http://127.0.0.1:{}/cluster", self.api);
        let status = output(Command::new("curl").args(["-sS", "-m", "2", &url])).ok()?;
        serde_json::from_str(&status).ok()
    }

    /// Sends SIGKILL to Patroni and PostgreSQL.
    async fn kill_9(mut self) -> Result<()> {
        self.patroni.kill_9()?;
        let postgres = self.postgres_pid().context("PostgreSQL is not running")?;
        kill_and_wait(&[postgres.try_into()?]).await
    }

    /// PostgreSQL is not a child of Patroni, so its pid comes from `postmaster.pid`.
    fn postgres_pid(&self) -> Option<i32> {
        let pid = fs::read_to_string(self.data.join("postmaster.pid")).ok()?;
        pid.lines().next()?.trim().parse().ok()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // On SIGTERM, Patroni stops PostgreSQL first.
        if self.patroni.terminate().is_err()
            && let Some(postgres) = self.postgres_pid()
        {
            kill(Pid::from_raw(postgres), Signal::SIGKILL).ok();
        }
    }
}

/// Waits until a primary accepts writes and the other `count - 1` members stream from it. Returns its index.
async fn wait_for_primary(members: &[Member], count: usize) -> Result<usize> {
    let timeout = Timeout::new("a primary with streaming replicas", ELECTION_TIMEOUT);
    loop {
        let status = members.first().and_then(Member::cluster).unwrap_or_default();
        let reported_members = status["members"].as_array().cloned().unwrap_or_default();
        let is_in =
            |member: &Value, role: &str, state: &str| member["role"] == role && member["state"] == state;
        let leader = reported_members.iter().find(|member| is_in(member, "leader", "running"));
        let replicas = reported_members.iter().filter(|member| is_in(member, "replica", "streaming")).count();
        let index = leader.and_then(|leader| members.iter().position(|member| leader["name"] == member.name));
        if let Some(index) = index.filter(|index| replicas + 1 >= count && members[*index].accepts_writes()) {
            return Ok(index);
        }
        timeout.tick().await.with_context(|| {
            let logs = members.iter().map(|member| member.patroni.log_tail());
            format!("Patroni reports {status}; end of its logs:\n{}", logs.collect::<Vec<_>>().join("\n"))
        })?;
    }
}

fn config(name: &str, dir: &Path, hosts: &[String], api: u16, port: u16) -> Result<Value> {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let hosts: Vec<_> = hosts.iter().map(|url| url.trim_start_matches("http://")).collect();
    let hba_rules = ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"];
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
            "data_dir": dir.join(name),
            "bin_dir": postgres_bin_dir()?,
            "pgpass": dir.join(format!("{name}.pgpass")),
            "authentication": {
                "superuser": { "username": "postgres", "password": "p" },
                "replication": { "username": "copy", "password": "c" },
            },
            "pg_hba": hba_rules,
            "parameters": { "unix_socket_directories": "", "fsync": "off" },
        },
    }))
}

/// Returns the `bin` directory of the newest PostgreSQL.
fn postgres_bin_dir() -> Result<PathBuf> {
    let versions =
        fs::read_dir(POSTGRESQL).context("PostgreSQL is missing: cargo xtask setup installs it")?;
    let dirs = versions.filter_map(|version| Some(version.ok()?.path().join("bin")));
    dirs.filter(|dir| dir.join("postgres").exists()).max().context("PostgreSQL has no programs")
}
