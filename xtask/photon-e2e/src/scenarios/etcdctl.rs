//! Exercises a cluster with all the commands of an unmodified `etcdctl`.

mod access;
mod concurrency;
mod keys;
mod maintenance;
mod mirror;
mod snapshots;

use std::{
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};

use super::Run;
use crate::{
    etcd::{Etcd, free_ports},
    process::{Process, install_hint},
};

/// Runs the checks against three etcd nodes, to confirm that they describe etcd's behaviour.
pub(super) async fn etcdctl_drives_etcd(run: Run) -> Result<()> {
    run_checks(&run.dir, &Etcd::start(&run.dir, 3, None).await?).await
}

/// Runs the checks against ChainFire, followed by a snapshot round trip through etcd.
pub(super) async fn etcdctl_drives_chainfire(run: Run) -> Result<()> {
    let cluster = Etcd::start_chainfire(&run.dir, &free_ports(3)?).await?;
    run_checks(&run.dir, &cluster).await?;
    snapshots::check_snapshot_round_trip(&run.dir, &Etcdctl::new(&run.dir, &cluster))
        .await
        .context("snapshots")
}

/// Runs all checks. The cluster must be empty, and is left with some test users.
async fn run_checks(dir: &Path, cluster: &Etcd) -> Result<()> {
    let ctl = Etcdctl::new(dir, cluster);
    keys::check_put_get_delete(&ctl).context("put, get, del")?;
    keys::check_transactions(&ctl).context("txn")?;
    keys::check_compaction(&ctl).context("compaction")?;
    keys::check_watches(&ctl).await.context("watch")?;
    concurrency::check_leases(&ctl).context("lease")?;
    concurrency::check_locks(&ctl).await.context("lock")?;
    concurrency::check_elections(&ctl).await.context("elect")?;
    maintenance::check_members_and_endpoints(&ctl, cluster.urls().len()).context("member, endpoint")?;
    maintenance::check_snapshot_save(&ctl).context("snapshot")?;
    maintenance::check_alarms_defrag_and_move_leader(&ctl).context("alarm, defrag, move-leader")?;
    access::check_authorization(&ctl).context("auth")?;
    let other = dir.join("other");
    std::fs::create_dir(&other)?;
    let other = Etcd::start(&other, 1, None).await?;
    mirror::check_mirror_both_ways(&ctl, &Etcdctl::new(dir, &other)).await.context("make-mirror")
}

/// `etcdctl` for one cluster.
#[derive(Clone, Debug)]
pub(super) struct Etcdctl {
    endpoints: String,
    dir: PathBuf,
}

impl Etcdctl {
    pub(super) fn new(dir: &Path, cluster: &Etcd) -> Self {
        Self { endpoints: cluster.urls().join(","), dir: dir.to_owned() }
    }

    /// The cluster's URLs.
    fn endpoints(&self) -> &str {
        &self.endpoints
    }

    /// Returns the path of a file in the scenario's directory.
    fn file(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn full_args(&self, args: &[&str]) -> Vec<String> {
        let global = ["--endpoints", &self.endpoints];
        global.iter().chain(args).map(|&arg| arg.to_owned()).collect()
    }

    /// Runs a command and returns its stdout.
    pub(super) fn run(&self, args: &[&str]) -> Result<String> {
        self.run_with_input(args, "")
    }

    /// Runs a command with `input` on stdin and returns its stdout.
    fn run_with_input(&self, args: &[&str], input: &str) -> Result<String> {
        let mut child = Command::new("etcdctl")
            .args(self.full_args(args))
            .env("ETCDCTL_API", "3")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("etcdctl cannot be run{}", install_hint("etcdctl")))?;
        // Dropping the handle closes the child's stdin.
        child.stdin.take().context("stdin is not piped")?.write_all(input.as_bytes())?;
        let output = child.wait_with_output()?;
        if !output.status.success() {
            bail!("etcdctl {} failed: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a command and parses its JSON output.
    pub(super) fn json(&self, args: &[&str]) -> Result<serde_json::Value> {
        let args: Vec<_> = args.iter().copied().chain(["-w", "json"]).collect();
        Ok(serde_json::from_str(&self.run(&args)?)?)
    }

    /// Starts a command in the background, with its output in the file `name`.
    fn start(&self, name: &str, args: &[&str]) -> Result<BackgroundCommand> {
        let log = self.file(name);
        let process = Process::start("etcdctl", &self.full_args(args), &log)?;
        Ok(BackgroundCommand { process, log })
    }
}

/// A background command, which is killed on drop.
#[derive(Debug)]
struct BackgroundCommand {
    process: Process,
    log: PathBuf,
}

impl BackgroundCommand {
    /// Waits until the output satisfies `predicate`, and returns it.
    async fn wait_for_output(&self, description: &str, predicate: impl Fn(&str) -> bool) -> Result<String> {
        let timeout = crate::wait::Timeout::new(description, std::time::Duration::from_secs(20));
        loop {
            let output = std::fs::read_to_string(&self.log).unwrap_or_default();
            if predicate(&output) {
                return Ok(output);
            }
            timeout.tick().await.with_context(|| format!("etcdctl printed {output:?}"))?;
        }
    }

    /// Sends SIGTERM and waits for the command to exit.
    fn terminate(mut self) -> Result<()> {
        self.process.terminate().map(drop)
    }
}

fn expect_output(actual: &str, expected: &str) -> Result<()> {
    ensure!(actual == expected, "printed {actual:?}, expected {expected:?}");
    Ok(())
}

/// Checks that a command failed with an error that contains `message`.
fn expect_error(result: Result<String>, message: &str) -> Result<()> {
    match result {
        Ok(output) => bail!("expected the error {message:?}, but got {output:?}"),
        Err(error) => {
            ensure!(error.to_string().contains(message), "expected the error {message:?}, but got: {error}")
        }
    }
    Ok(())
}
