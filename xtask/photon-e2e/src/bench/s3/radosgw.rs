//! Runs the packaged radosgw with a minimal Ceph cluster: a monitor, a manager and a file-backed OSD, all in
//! one directory and on loopback.
//!
//! Four settings that affect speed differ from Ceph's defaults. Objects have one replica, as in single-node
//! LightningSTOR. Placement group autoscaling and request logging are off. Nagle's algorithm is off at the
//! gateway, because it makes every small get wait 40 ms for the client's ACK.

use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use tokio::net::TcpStream;

use crate::{
    bench::results::note_program,
    ports,
    process::{Process, output},
    s3::Key,
    wait::Timeout,
};

const PROGRAMS: [&str; 6] = ["ceph", "ceph-mgr", "ceph-mon", "ceph-osd", "radosgw", "radosgw-admin"];
const PACKAGES: &str = "ceph-common ceph-mgr ceph-mon ceph-osd radosgw";
const START_TIMEOUT: Duration = Duration::from_secs(60);
const MONITOR_TIMEOUT_S: &str = "30";
/// Fixed UUIDs are safe, because every cluster has its own directory and ports.
const CLUSTER_FSID: &str = "7d0a4c52-3f1e-4b8a-9c66-0e5b1f2a7c01";
const OSD_UUID: &str = "7d0a4c52-3f1e-4b8a-9c66-0e5b1f2a7c02";
/// The cephx key of all daemons. A fixed key performs the same as a random one.
const SECRET: &str = "AQAAAAAAAAAAABAAAQEBAQEBAQEBAQEBAQEBAQ==";
const ACCESS_KEY: &str = "bench";
const SECRET_KEY: &str = "benchmark";

/// A gateway and its Ceph cluster, which are stopped on drop.
#[derive(Debug)]
pub(super) struct Radosgw {
    dir: PathBuf,
    port: u16,
    processes: Vec<Process>,
}

impl Radosgw {
    /// Starts the cluster under `dir` and waits until the gateway listens.
    pub(super) async fn start(dir: &Path) -> Result<Self> {
        note_program("radosgw", "radosgw", "--version")?;
        let ports = ports::free(2)?;
        let monitor_port = ports[0];
        let port = ports[1];
        for daemon in ["mon", "mgr", "osd"] {
            fs::create_dir_all(dir.join(daemon))?;
        }
        fs::write(dir.join("ceph.conf"), config(dir, monitor_port, port))?;
        fs::write(dir.join("keyring"), keyring())?;
        let mut cluster = Self { dir: dir.to_owned(), port, processes: Vec::new() };
        cluster.start_storage()?;
        cluster.start_gateway().await?;
        Ok(cluster)
    }

    /// Returns credentials for the gateway, which accepts any region.
    pub(super) fn key(&self) -> Key {
        Key {
            endpoint: format!("http://127.0.0.1:{}", self.port),
            region: "us-east-1".to_owned(),
            access_key: ACCESS_KEY.to_owned(),
            secret_key: SECRET_KEY.to_owned(),
        }
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    fn start_storage(&mut self) -> Result<()> {
        let keyring = self.dir.join("keyring").display().to_string();
        self.run("ceph-mon", &["--mkfs", "-i", "a", "--keyring", &keyring])?;
        self.start_daemon("ceph-mon", &["-i", "a"])?;
        self.start_daemon("ceph-mgr", &["-i", "a"])?;
        self.run("ceph", &["--connect-timeout", MONITOR_TIMEOUT_S, "osd", "new", OSD_UUID])?;
        self.run("ceph-osd", &["--mkfs", "-i", "0", "--osd-uuid", OSD_UUID])?;
        self.start_daemon("ceph-osd", &["-i", "0"])
    }

    async fn start_gateway(&mut self) -> Result<()> {
        let user = ["user", "create", "--uid", "bench", "--display-name", "bench"];
        let key = ["--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY];
        self.run("radosgw-admin", &[&user[..], &key].concat())?;
        self.start_daemon("radosgw", &["-n", "client.admin"])?;
        let timeout = Timeout::new("radosgw to listen", START_TIMEOUT);
        while TcpStream::connect(("127.0.0.1", self.port)).await.is_err() {
            let gateway = self.processes.last_mut().context("radosgw was not started")?;
            if let Some(status) = gateway.ended()? {
                bail!("radosgw exited with {status}: {}", gateway.log_tail());
            }
            timeout.tick().await.with_context(|| gateway.log_tail())?;
        }
        Ok(())
    }

    /// Runs a Ceph program to completion.
    fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        output(Command::new(program).arg("-c").arg(self.dir.join("ceph.conf")).args(arguments)).map(drop)
    }

    /// Starts a Ceph daemon in the foreground.
    fn start_daemon(&mut self, program: &str, arguments: &[&str]) -> Result<()> {
        let config = self.dir.join("ceph.conf");
        let mut args = vec![OsStr::new("-f"), OsStr::new("-c"), config.as_os_str()];
        args.extend(arguments.iter().map(OsStr::new));
        let log = self.dir.join(format!("{program}.log"));
        self.processes.push(Process::start(program, &args, &log)?);
        Ok(())
    }
}

/// Checks that Ceph is installed. `cargo xtask setup` omits it, because it is large and only this benchmark
/// needs it.
pub(super) fn ensure_installed() -> Result<()> {
    for program in PROGRAMS {
        output(Command::new(program).arg("--version")).with_context(|| {
            format!("Ceph is missing; run: sudo apt-get install --no-install-recommends {PACKAGES}")
        })?;
    }
    Ok(())
}

fn config(dir: &Path, monitor_port: u16, port: u16) -> String {
    let dir = dir.display();
    format!(
        "[global]\nfsid = {CLUSTER_FSID}\npublic addr = 127.0.0.1\ncluster addr = 127.0.0.1\n\
         keyring = {dir}/keyring\nrun dir = {dir}\nadmin socket =\n\
         log to file = false\nmon cluster log to file = false\ndebug rgw = 0\n\
         mon data = {dir}/mon\nmgr data = {dir}/mgr\nosd data = {dir}/osd\n\
         bluestore block size = 64G\nosd crush chooseleaf type = 0\nosd pool default size = 1\n\
         mon allow pool size one = true\nosd pool default pg autoscale mode = off\n\
         rgw frontends = beast endpoint=127.0.0.1:{port} tcp_nodelay=1\n\
         [mon.a]\nmon addr = v2:127.0.0.1:{monitor_port}\n"
    )
}

fn keyring() -> String {
    let entry = |name: &str| {
        format!(
            "[{name}]\nkey = {SECRET}\ncaps mon = \"allow *\"\ncaps mgr = \"allow *\"\ncaps osd = \"allow *\"\n"
        )
    };
    ["mon.", "mgr.a", "osd.0", "client.admin"].map(entry).concat()
}
