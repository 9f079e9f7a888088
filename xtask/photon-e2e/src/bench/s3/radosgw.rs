//! radosgw as Ceph's packages have it, with what it cannot do without: a monitor, a manager, and an OSD whose disk is a
//! file. Everything is in one folder and on loopback.
//!
//! Its settings are Ceph's own, but for four that bear on speed. Each object is kept once, as ours is on one machine.
//! Placement groups are not split under load, and requests are not logged. Nagle's algorithm is off at the gateway: with it,
//! every small object that is read waits 40 ms for its client's acknowledgement.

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
    ports,
    process::{Process, output},
    s3::Key,
    wait::Timeout,
};

const PROGRAMS: [&str; 6] = ["ceph", "ceph-mgr", "ceph-mon", "ceph-osd", "radosgw", "radosgw-admin"];
const PACKAGES: &str = "ceph-common ceph-mgr ceph-mon ceph-osd radosgw";
const LISTENS_AFTER_AT_MOST: Duration = Duration::from_secs(60);
/// How long the monitor may take until it answers.
const MONITOR_AFTER_AT_MOST_S: &str = "30";
/// What the cluster and its disk are called. Others are in folders and on ports of their own.
const CLUSTER: &str = "7d0a4c52-3f1e-4b8a-9c66-0e5b1f2a7c01";
const DISK: &str = "7d0a4c52-3f1e-4b8a-9c66-0e5b1f2a7c02";
/// What every part of the cluster identifies itself with. Random bytes would be better; equal ones cost as much.
const SECRET: &str = "AQAAAAAAAAAAABAAAQEBAQEBAQEBAQEBAQEBAQ==";
const ACCESS_KEY: &str = "bench";
const SECRET_KEY: &str = "benchmark";

/// A gateway and its cluster, which end with this value.
#[derive(Debug)]
pub(super) struct Radosgw {
    folder: PathBuf,
    port: u16,
    processes: Vec<Process>,
}

impl Radosgw {
    /// Starts everything below `folder`, and waits until the gateway listens.
    ///
    /// # Errors
    /// When a part of it does not start.
    pub(super) async fn start(folder: &Path) -> Result<Self> {
        let ports = ports::free(2)?;
        let (monitor_port, port) = (ports[0], ports[1]);
        for part in ["mon", "mgr", "osd"] {
            fs::create_dir_all(folder.join(part))?;
        }
        fs::write(folder.join("ceph.conf"), config(folder, monitor_port, port))?;
        fs::write(folder.join("keyring"), keyring())?;
        let mut cluster = Self { folder: folder.to_owned(), port, processes: Vec::new() };
        cluster.start_storage()?;
        cluster.start_gateway().await?;
        Ok(cluster)
    }

    /// A key for the gateway, which takes any region.
    pub(super) fn key(&self) -> Key {
        Key {
            endpoint: format!("http://127.0.0.1:{}", self.port),
            region: "us-east-1".to_owned(),
            access_key: ACCESS_KEY.to_owned(),
            secret_key: SECRET_KEY.to_owned(),
        }
    }

    /// The ids of all processes.
    pub(super) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    fn start_storage(&mut self) -> Result<()> {
        let keyring = self.folder.join("keyring").display().to_string();
        self.run("ceph-mon", &["--mkfs", "-i", "a", "--keyring", &keyring])?;
        self.serve("ceph-mon", &["-i", "a"])?;
        self.serve("ceph-mgr", &["-i", "a"])?;
        self.run("ceph", &["--connect-timeout", MONITOR_AFTER_AT_MOST_S, "osd", "new", DISK])?;
        self.run("ceph-osd", &["--mkfs", "-i", "0", "--osd-uuid", DISK])?;
        self.serve("ceph-osd", &["-i", "0"])
    }

    async fn start_gateway(&mut self) -> Result<()> {
        let user = ["user", "create", "--uid", "bench", "--display-name", "bench"];
        let key = ["--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY];
        self.run("radosgw-admin", &[&user[..], &key].concat())?;
        self.serve("radosgw", &["-n", "client.admin"])?;
        let patience = Timeout::new("radosgw to listen", LISTENS_AFTER_AT_MOST);
        while TcpStream::connect(("127.0.0.1", self.port)).await.is_err() {
            let gateway = self.processes.last_mut().context("radosgw was not started")?;
            if let Some(status) = gateway.ended()? {
                bail!("radosgw ended with {status}: {}", gateway.last_words());
            }
            patience.look_again().await.with_context(|| gateway.last_words())?;
        }
        Ok(())
    }

    /// Runs one of Ceph's programs to its end.
    fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        output(Command::new(program).arg("-c").arg(self.folder.join("ceph.conf")).args(arguments)).map(drop)
    }

    /// Starts one that stays, in the foreground.
    fn serve(&mut self, program: &str, arguments: &[&str]) -> Result<()> {
        let config = self.folder.join("ceph.conf");
        let mut words = vec![OsStr::new("-f"), OsStr::new("-c"), config.as_os_str()];
        words.extend(arguments.iter().map(OsStr::new));
        let log = self.folder.join(format!("{program}.log"));
        self.processes.push(Process::start(program, &words, &log)?);
        Ok(())
    }
}

/// Looks for Ceph before anything is started. `cargo xtask setup` leaves it out: it is large, and only this needs it.
pub(super) fn installed() -> Result<()> {
    for program in PROGRAMS {
        output(Command::new(program).arg("--version")).with_context(|| {
            format!("Ceph is missing; type: sudo apt-get install --no-install-recommends {PACKAGES}")
        })?;
    }
    Ok(())
}

fn config(folder: &Path, monitor_port: u16, port: u16) -> String {
    format!(
        "[global]\nfsid = {CLUSTER}\npublic addr = 127.0.0.1\ncluster addr = 127.0.0.1\n\
         keyring = {folder}/keyring\nrun dir = {folder}\nadmin socket =\n\
         log to file = false\nmon cluster log to file = false\ndebug rgw = 0\n\
         mon data = {folder}/mon\nmgr data = {folder}/mgr\nosd data = {folder}/osd\n\
         bluestore block size = 64G\nosd crush chooseleaf type = 0\nosd pool default size = 1\n\
         mon allow pool size one = true\nosd pool default pg autoscale mode = off\n\
         rgw frontends = beast endpoint=127.0.0.1:{port} tcp_nodelay=1\n\
         [mon.a]\nmon addr = v2:127.0.0.1:{monitor_port}\n",
        folder = folder.display()
    )
}

fn keyring() -> String {
    let holder = |name: &str| {
        format!(
            "[{name}]\nkey = {SECRET}\ncaps mon = \"allow *\"\ncaps mgr = \"allow *\"\ncaps osd = \"allow *\"\n"
        )
    };
    ["mon.", "mgr.a", "osd.0", "client.admin"].map(holder).concat()
}
