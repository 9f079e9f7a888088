//! The balancers of the benchmark, ours first, and the server behind them.
//!
//! All are started by the same command, which gives them the same core at the same weight. Ours is the program as users have it, with one
//! worker.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};

use super::{Speech, downloads, envoy, settings};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::{self, Process, output},
    proxies::start_proxy,
    wait::wait_for,
};

const LISTENS_AFTER_AT_MOST: Duration = Duration::from_secs(20);
/// The balancers' core, at the highest weight.
const PINNED: [&str; 6] = ["taskset", "-c", "0", "nice", "-n", "-20"];
/// That of the server, which it shares with the generator.
const BEHIND: [&str; 6] = ["taskset", "-c", "1", "nice", "-n", "-20"];
pub(super) const ANSWER_BYTES: usize = 1_024;

/// What a program is told, from what clients speak, its port and that of the server.
type Settings = fn(Speech<'_>, u16, u16) -> String;

/// A running balancer.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) name: &'static str,
    pub(super) port: u16,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Ours(Box<Cloud>),
    Peer(Process),
}

impl Server {
    /// The balancer's processes. Each may have children.
    pub(super) fn pids(&self) -> Vec<u32> {
        match &self.kind {
            Kind::Ours(cloud) => cloud.processes().map(Process::pid).collect(),
            Kind::Peer(process) => vec![process.pid()],
        }
    }

    /// Runs `photon` against FiberLB.
    pub(super) fn photon(&self, args: &[&str]) -> Result<()> {
        let Kind::Ours(cloud) = &self.kind else { anyhow::bail!("{} is not FiberLB", self.name) };
        cloud.photon(args).map(drop)
    }

    /// CPU seconds that the balancer has used so far.
    ///
    /// # Errors
    /// When its process is gone.
    pub(super) fn cpu_s(&self) -> Result<f64> {
        process::cpu_s(self.pids())
    }
}

/// Starts the server and all balancers in front of it, and sees that each passes on its answers.
///
/// # Errors
/// When HAProxy or nginx is not installed, or one does not answer in time.
pub(super) async fn start_all(
    folder: &Path,
    speech: Speech<'_>,
    has_log: bool,
) -> Result<(Process, Vec<Server>)> {
    let (behind, behind_port) = start_backend(folder).await?;
    let mut servers = vec![ours(&folder.join("fiberlb"), speech, has_log, behind_port).await?];
    let mut start = |name: &'static str, program: &str, settings: Settings| -> Result<()> {
        let port = ports::free(1)?[0];
        let settings = settings(speech, port, behind_port);
        let process = start_proxy(program, &PINNED, &folder.join(name), &settings)?;
        servers.push(Server { name, port, kind: Kind::Peer(process) });
        Ok(())
    };
    if has_log {
        start("haproxy", "haproxy", settings::haproxy_with_log)?;
    } else {
        start("haproxy", "haproxy", settings::haproxy)?;
        if !matches!(speech, Speech::Tcp) || Path::new(settings::STREAMS).exists() {
            start("nginx", "nginx", settings::nginx)?;
        } else {
            tracing::warn!("nginx is left out: it speaks TCP with Debian's package libnginx-mod-stream");
        }
        match envoy::found() {
            Some(program) => start("envoy", &program.display().to_string(), envoy::settings)?,
            None => tracing::warn!("Envoy is left out: it was not fetched"),
        }
    }
    for Server { name, port, kind } in &servers {
        let answered = until_answered(name, speech, *port).await;
        match kind {
            Kind::Ours(_) => answered?,
            Kind::Peer(process) => answered.with_context(|| last_words(process))?,
        }
    }
    Ok((behind, servers))
}

/// Starts the server behind the balancers, and returns it with its port.
pub(super) async fn start_backend(folder: &Path) -> Result<(Process, u16)> {
    fs::create_dir(folder)?;
    // It takes no room on the disk.
    File::create(folder.join(downloads::FILE))?.set_len(u64::from(downloads::FILE_MIB) << 20)?;
    let behind_port = ports::free(1)?[0];
    let settings_behind = settings::server(behind_port, folder);
    let behind = start_proxy("nginx", &BEHIND, &folder.join("server"), &settings_behind)?;
    until_answered("the server", Speech::Http, behind_port).await.with_context(|| last_words(&behind))?;
    Ok((behind, behind_port))
}

pub(super) async fn ours(
    folder: &Path,
    speech: Speech<'_>,
    has_log: bool,
    behind_port: u16,
) -> Result<Server> {
    let layout = Layout {
        backend: Backend::Embedded,
        dns: false,
        balancers: 1,
        balancer_workers: 1,
        wrapper: &PINNED,
        ..Layout::default()
    };
    let cloud = Cloud::start(folder, layout).await?;
    let port = ports::free(1)?[0];
    let (protocol, identity) = match speech {
        Speech::Http => ("http", None),
        Speech::Https(file) => ("https", Some(file.display().to_string())),
        Speech::Tcp => ("tcp", None),
    };
    let (listen, member) = (format!("{port}/{protocol}"), format!("127.0.0.1:{behind_port}"));
    let mut words =
        vec!["lb", "create", "bench", "--listen", &listen, "--member", &member, "--check", "none"];
    words.extend(identity.iter().flat_map(|file| ["--certificate", file]));
    words.extend(has_log.then_some("--access-log"));
    cloud.photon(&words)?;
    Ok(Server { name: "fiberlb", port, kind: Kind::Ours(Box::new(cloud)) })
}

fn last_words(process: &Process) -> String {
    format!("its last words are {:?}", process.last_words())
}

/// Waits until a port gives the server's answer.
async fn until_answered(name: &str, speech: Speech<'_>, port: u16) -> Result<()> {
    let scheme = if matches!(speech, Speech::Https(_)) { "https" } else { "http" };
    let url = format!("{scheme}://127.0.0.1:{port}/");
    let ask =
        || output(Command::new("curl").args(["--silent", "--fail", "--insecure", "--max-time", "1", &url]));
    let answered = async || ask().ok().filter(|answer| answer.len() == ANSWER_BYTES);
    wait_for(name, LISTENS_AFTER_AT_MOST, answered).await.map(drop)
}
