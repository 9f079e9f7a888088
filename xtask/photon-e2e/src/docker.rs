//! A Docker daemon of the test's own.
//!
//! It has its own folder, socket, processes and mounts, so that a daemon that the machine may run is not disturbed, and
//! everything is gone when it ends, however that is. It makes no bridge and no firewall rules: those would be the
//! machine's, and drop what other scenarios' bridges forward. So containers have the machine's network
//! (`--network host`), which is also how `docs/operations/containers.md` runs them.
//!
//! `testcontainers` finds its daemon by `DOCKER_HOST` alone, so what uses it runs in a process that begins with that
//! ([`Docker::run`]).

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, bail};

use crate::{
    process::{Process, output},
    wait::{Timeout, wait_for},
};

const READY_AT_MOST: Duration = Duration::from_secs(30);
const PING_TIMEOUT: &str = "10s";
/// What containerd keeps under `/run` would outlive a killed daemon.
const START: &str =
    "mount -t tmpfs tmpfs /run && exec dockerd --bridge none --iptables=false --ip-forward=false \"$@\"";

/// The daemon; its containers end with it.
#[derive(Debug)]
pub(crate) struct Docker {
    host: String,
    daemon: Process,
}

impl Docker {
    /// Starts it with its data below `folder`, and its socket beside that, because a socket's path must be short.
    ///
    /// # Errors
    /// When it is not installed, this is not root, or it does not answer in time; with its last words.
    pub(crate) async fn start(folder: &Path) -> Result<Self> {
        let host = format!("unix://{}", folder.with_file_name("docker.sock").display());
        let data = folder.join("docker").display().to_string();
        #[rustfmt::skip]
        let words = [
            "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
            "sh", "-c", START, "dockerd", "--data-root", &data, "--host", &host,
        ];
        let daemon = Process::start("unshare", &words, &folder.join("dockerd.log"))?;
        let mut docker = Self { host, daemon };
        let patience = Timeout::new("the Docker daemon", READY_AT_MOST);
        while docker.ping().is_err() {
            if let Some(status) = docker.daemon.ended()? {
                bail!("the Docker daemon ended with {status}: {}", docker.daemon.last_words());
            }
            patience.look_again().await.with_context(|| docker.daemon.last_words())?;
        }
        Ok(docker)
    }

    fn ping(&self) -> Result<String> {
        output(Command::new("timeout").args([PING_TIMEOUT, "docker", "--host", &self.host, "version"]))
    }

    /// Runs this program with these words, beside this process, for at most so long; returns what it printed. Its
    /// containers go with it.
    ///
    /// # Errors
    /// When it fails; with its last words.
    pub(crate) async fn run(&self, words: &[&str], log: &Path, at_most: Duration) -> Result<String> {
        let program = std::env::current_exe()?.display().to_string();
        let host = format!("DOCKER_HOST={}", self.host);
        let words = [&[host.as_str(), &program], words].concat();
        let mut guest = Guest(Process::start("env", &words, log)?);
        let status = wait_for("the end of the containers", at_most, async || guest.0.ended().transpose());
        let status = status.await??;
        if !status.success() {
            bail!("{}", guest.0.last_words());
        }
        Ok(fs::read_to_string(log)?)
    }
}

/// What uses the daemon. Asked to end, it takes its containers away, and with them the control groups that would be left of
/// them.
struct Guest(Process);

impl Drop for Guest {
    fn drop(&mut self) {
        if let Err(error) = self.0.terminate() {
            tracing::warn!("containers may have left control groups behind: {error:#}");
        }
    }
}
