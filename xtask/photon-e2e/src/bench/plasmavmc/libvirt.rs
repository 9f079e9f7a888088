//! Runs Debian's libvirt and drives it through a small Python client.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, Result};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
};

use super::{BootFiles, PAUSED_MIB, Starter, lists::Lister, wait_for_ready_message};
use crate::{
    process::Process,
    scenarios::instances::guest::{ARGUMENTS, MEMORY_MIB},
    wait::wait_for,
};

const DAEMON: &str = include_str!("libvirt/daemon.sh");
const CLIENT_SCRIPT: &str = include_str!("libvirt/peer.py");
const SOCKET: &str = "/run/libvirt/libvirt-sock";
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A libvirt daemon and its client. Dropping it stops both, but not the guests.
#[derive(Debug)]
pub(super) struct Libvirt {
    dir: PathBuf,
    commands: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
    _client: Child,
    daemon: Process,
}

impl Libvirt {
    /// Starts libvirt. The calling thread must be in isolated namespaces.
    pub(super) async fn set_up(boot_files: &BootFiles) -> Result<Self> {
        let dir = boot_files.dir.join("libvirt");
        fs::create_dir(&dir)?;
        let script = dir.join("daemon.sh");
        let client_script = dir.join("peer.py");
        fs::write(&script, DAEMON)?;
        fs::write(&client_script, CLIENT_SCRIPT)?;
        let daemon = Process::start("sh", &[&script, &dir], &dir.join("daemon.log"))?;
        let is_listening = async || Path::new(SOCKET).exists().then_some(());
        let result = wait_for("libvirt to listen", START_TIMEOUT, is_listening).await;
        result.with_context(|| daemon.log_tail())?;
        // Debian's Python has the libvirt module.
        let mut client = Command::new("/usr/bin/python3")
            .args([&client_script, &boot_files.kernel, &boot_files.initramfs, &boot_files.seed])
            .arg(ARGUMENTS)
            .arg(&dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let commands = client.stdin.take().context("the client has no stdin")?;
        let responses = client.stdout.take().context("the client has no stdout")?;
        let responses = BufReader::new(responses).lines();
        let mut libvirt = Self { dir, commands, responses, _client: client, daemon };
        // Warm up: libvirt probes QEMU's capabilities on the first start.
        libvirt.execute(&format!("prepare first {PAUSED_MIB}")).await?;
        libvirt.execute("end first").await?;
        Ok(libvirt)
    }

    /// Runs a command through the client and returns how long it took.
    async fn execute(&mut self, command: &str) -> Result<Duration> {
        self.commands.write_all(format!("{command}\n").as_bytes()).await?;
        let response = self.responses.next_line().await?;
        let response =
            response.with_context(|| format!("libvirt failed to {command}: {}", self.daemon.log_tail()))?;
        Ok(Duration::from_micros(response.parse()?))
    }
}

impl Starter for Libvirt {
    async fn start(&mut self, guest: usize) -> Result<()> {
        self.execute(&format!("start guest-{guest} {MEMORY_MIB}")).await.map(drop)
    }

    async fn wait_until_ready(&mut self, guest: usize) -> Result<()> {
        wait_for_ready_message(&self.dir.join(format!("guest-{guest}.log"))).await
    }

    async fn destroy(&mut self, guest: usize) -> Result<()> {
        self.execute(&format!("end guest-{guest}")).await?;
        Ok(fs::remove_file(self.dir.join(format!("guest-{guest}.log")))?)
    }
}

impl Lister for Libvirt {
    async fn add_paused_guest(&mut self, guest: usize) -> Result<()> {
        self.execute(&format!("prepare paused-{guest} {PAUSED_MIB}")).await.map(drop)
    }

    async fn describe(&mut self, guest: usize) -> Result<()> {
        self.execute(&format!("describe paused-{guest}")).await.map(drop)
    }

    async fn list(&mut self) -> Result<Duration> {
        self.execute("show").await
    }

    fn pids(&self) -> Vec<u32> {
        vec![self.daemon.pid()]
    }
}
