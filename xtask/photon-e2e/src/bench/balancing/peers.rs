//! Starts the balancers under test, FiberLB first, and their backend.
//!
//! All balancers run on the same core at the same priority. FiberLB is the unmodified binary with one worker.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};

use super::{FrontendProtocol, downloads, envoy, relay, settings};
use crate::{
    bench::results::note_program,
    cloud::{Backend, Cloud, Layout},
    ports,
    process::{self, Process, output},
    proxies::start_proxy,
    wait::wait_for,
};

const START_TIMEOUT: Duration = Duration::from_secs(20);
/// Command prefix that pins a balancer to core 0 at the highest priority.
const BALANCER_WRAPPER: [&str; 6] = ["taskset", "-c", "0", "nice", "-n", "-20"];
/// Command prefix that pins the backend to the load generator's core.
const BACKEND_WRAPPER: [&str; 6] = ["taskset", "-c", "1", "nice", "-n", "-20"];
pub(super) const RESPONSE_BYTES: usize = 1_024;

/// Renders a proxy's configuration from the protocol, the listen port and the backend port.
type RenderConfig = fn(FrontendProtocol<'_>, u16, u16) -> String;

/// A running balancer.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) name: &'static str,
    pub(super) port: u16,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    FiberLb(Box<Cloud>),
    Peer(Process),
}

impl Server {
    /// The balancer's processes. Each may have children.
    pub(super) fn pids(&self) -> Vec<u32> {
        match &self.kind {
            Kind::FiberLb(cloud) => cloud.processes().map(Process::pid).collect(),
            Kind::Peer(process) => vec![process.pid()],
        }
    }

    /// Runs `photon` against FiberLB.
    pub(super) fn photon(&self, args: &[&str]) -> Result<()> {
        let Kind::FiberLb(cloud) = &self.kind else { anyhow::bail!("{} is not FiberLB", self.name) };
        cloud.photon(args).map(drop)
    }

    /// CPU seconds that the balancer has used so far.
    pub(super) fn cpu_s(&self) -> Result<f64> {
        process::cpu_s(self.pids())
    }
}

/// Starts the backend and all balancers, and waits until each one proxies requests. HAProxy and nginx must be
/// installed.
pub(super) async fn start_all(
    dir: &Path,
    protocol: FrontendProtocol<'_>,
    has_log: bool,
) -> Result<(Process, Vec<Server>)> {
    let (backend, backend_port) = start_backend(dir).await?;
    let mut servers = vec![start_fiberlb(&dir.join("fiberlb"), protocol, has_log, backend_port).await?];
    let mut start = |name: &'static str, program: &str, settings: RenderConfig| -> Result<()> {
        note_program(name, program, if name == "envoy" { "--version" } else { "-v" })?;
        let port = ports::free(1)?[0];
        let settings = settings(protocol, port, backend_port);
        let process = start_proxy(program, &BALANCER_WRAPPER, &dir.join(name), &settings)?;
        servers.push(Server { name, port, kind: Kind::Peer(process) });
        Ok(())
    };
    if has_log {
        start("haproxy", "haproxy", settings::haproxy_with_log)?;
    } else {
        start("haproxy", "haproxy", settings::haproxy)?;
        if !matches!(protocol, FrontendProtocol::Tcp) || settings::nginx_stream_module().exists() {
            start("nginx", "nginx", settings::nginx)?;
        } else {
            tracing::warn!("skipping nginx: TCP proxying needs Debian's package libnginx-mod-stream");
        }
        match envoy::installed() {
            Some(program) => start("envoy", &program.display().to_string(), envoy::settings)?,
            None => tracing::warn!("skipping Envoy: it was not downloaded"),
        }
    }
    if matches!(protocol, FrontendProtocol::Http) && !has_log {
        let port = ports::free(1)?[0];
        let process = relay::start(&BALANCER_WRAPPER, &dir.join(relay::NAME), port, backend_port)?;
        servers.push(Server { name: relay::NAME, port, kind: Kind::Peer(process) });
    }
    for Server { name, port, kind } in &servers {
        let result = wait_until_serving(name, protocol, *port).await;
        match kind {
            Kind::FiberLb(_) => result?,
            Kind::Peer(process) => result.with_context(|| describe_log_tail(process))?,
        }
    }
    Ok((backend, servers))
}

/// Starts the backend and returns its process and port.
pub(super) async fn start_backend(dir: &Path) -> Result<(Process, u16)> {
    fs::create_dir(dir)?;
    // The file is sparse.
    File::create(dir.join(downloads::FILE))?.set_len(u64::from(downloads::FILE_MIB) << 20)?;
    let backend_port = ports::free(1)?[0];
    let backend_config = settings::backend(backend_port, dir);
    let backend = start_proxy("nginx", &BACKEND_WRAPPER, &dir.join("server"), &backend_config)?;
    wait_until_serving("the server", FrontendProtocol::Http, backend_port)
        .await
        .with_context(|| describe_log_tail(&backend))?;
    Ok((backend, backend_port))
}

pub(super) async fn start_fiberlb(
    dir: &Path,
    protocol: FrontendProtocol<'_>,
    has_log: bool,
    backend_port: u16,
) -> Result<Server> {
    let layout = Layout {
        backend: Backend::Embedded,
        dns: false,
        balancers: 1,
        balancer_workers: 1,
        wrapper: &BALANCER_WRAPPER,
        ..Layout::default()
    };
    let cloud = Cloud::start(dir, layout).await?;
    let port = ports::free(1)?[0];
    let (protocol, identity) = match protocol {
        FrontendProtocol::Http => ("http", None),
        FrontendProtocol::Https(file) => ("https", Some(file.display().to_string())),
        FrontendProtocol::Tcp => ("tcp", None),
    };
    let listen = format!("{port}/{protocol}");
    let member = format!("127.0.0.1:{backend_port}");
    let mut args = vec!["lb", "create", "bench", "--listen", &listen, "--member", &member, "--check", "none"];
    args.extend(identity.iter().flat_map(|file| ["--certificate", file]));
    args.extend(has_log.then_some("--access-log"));
    cloud.photon(&args)?;
    Ok(Server { name: "fiberlb", port, kind: Kind::FiberLb(Box::new(cloud)) })
}

fn describe_log_tail(process: &Process) -> String {
    format!("last output: {:?}", process.log_tail())
}

/// Waits until a request to `port` returns the backend's response.
async fn wait_until_serving(name: &str, protocol: FrontendProtocol<'_>, port: u16) -> Result<()> {
    let scheme = if matches!(protocol, FrontendProtocol::Https(_)) { "https" } else { "http" };
    let url = format!("{scheme}://127.0.0.1:{port}/");
    let fetch =
        || output(Command::new("curl").args(["--silent", "--fail", "--insecure", "--max-time", "1", &url]));
    let probe = async || fetch().ok().filter(|body| body.len() == RESPONSE_BYTES);
    wait_for(name, START_TIMEOUT, probe).await.map(drop)
}
