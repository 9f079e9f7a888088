//! A private Docker daemon for one test.
//!
//! It has its own directory, socket, and PID and mount namespaces, so it does not disturb a daemon on the
//! host and leaves nothing behind however it exits. It creates no bridge or firewall rules, because those
//! would be host-wide and drop traffic forwarded by other scenarios' bridges. Containers therefore use
//! `--network host`, as in `docs/operations/containers.md`.
//!
//! `testcontainers` finds the daemon only through `DOCKER_HOST`, so code that uses it runs in a child process
//! with that variable set ([`Docker::run`]).

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, bail};

use crate::{
    process::{Process, output},
    wait::{Timeout, wait_for},
};

const READY_TIMEOUT: Duration = Duration::from_secs(30);
const PING_TIMEOUT: &str = "10s";
/// Mounts a private `/run`, because containerd's state there would outlive a killed daemon.
const START: &str =
    "mount -t tmpfs tmpfs /run && exec dockerd --bridge none --iptables=false --ip-forward=false \"$@\"";

/// A running daemon. Dropping it also stops its containers.
#[derive(Debug)]
pub(crate) struct Docker {
    host: String,
    daemon: Process,
}

impl Docker {
    /// Starts the daemon with its data under `dir`. The socket is placed next to `dir`, because socket paths
    /// must be short. Requires root.
    pub(crate) async fn start(dir: &Path) -> Result<Self> {
        let host = format!("unix://{}", dir.with_file_name("docker.sock").display());
        let data = dir.join("docker").display().to_string();
        #[rustfmt::skip]
        let args = [
            "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
            "sh", "-c", START, "dockerd", "--data-root", &data, "--host", &host,
        ];
        let daemon = Process::start("unshare", &args, &dir.join("dockerd.log"))?;
        let mut docker = Self { host, daemon };
        let timeout = Timeout::new("the Docker daemon", READY_TIMEOUT);
        while docker.ping().is_err() {
            if let Some(status) = docker.daemon.ended()? {
                bail!("the Docker daemon exited with {status}: {}", docker.daemon.log_tail());
            }
            timeout.tick().await.with_context(|| docker.daemon.log_tail())?;
        }
        Ok(docker)
    }

    fn ping(&self) -> Result<String> {
        output(Command::new("timeout").args([PING_TIMEOUT, "docker", "--host", &self.host, "version"]))
    }

    /// Runs this executable with `args` in a child process that uses the daemon, and returns its output. The
    /// child removes its containers when it exits.
    pub(crate) async fn run(&self, args: &[&str], log: &Path, timeout: Duration) -> Result<String> {
        let program = std::env::current_exe()?.display().to_string();
        let host = format!("DOCKER_HOST={}", self.host);
        let args = [&[host.as_str(), &program], args].concat();
        let mut client = DockerClient(Process::start("env", &args, log)?);
        let status = wait_for("the container test to exit", timeout, async || client.0.ended().transpose());
        let status = status.await??;
        if !status.success() {
            bail!("{}", client.0.log_tail());
        }
        Ok(fs::read_to_string(log)?)
    }
}

/// A process that uses the daemon. It gets SIGTERM on drop, so that it removes its containers and leaks no
/// cgroups.
struct DockerClient(Process);

impl Drop for DockerClient {
    fn drop(&mut self) {
        if let Err(error) = self.0.terminate() {
            tracing::warn!("containers may have left control groups behind: {error:#}");
        }
    }
}
