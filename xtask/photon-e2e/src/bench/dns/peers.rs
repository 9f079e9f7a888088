//! Starts the DNS servers under test, FlashDNS first. Each has one worker on one core.

use std::{fs, net::UdpSocket, path::Path, time::Duration};

use anyhow::{Context as _, Result};

use super::zone;
use crate::{
    bench::{results::note_program, udp},
    cloud::{Backend, Cloud, Layout},
    ports,
    process::{self, Process},
    wait::wait_for,
};

const ZONE_LOAD_TIMEOUT: Duration = Duration::from_secs(90);
const SIGN_TIMEOUT: Duration = Duration::from_secs(300);
/// Command prefix that pins a server to core 0 at the highest priority. The load generator uses core 1.
const PINNED: [&str; 6] = ["taskset", "-c", "0", "nice", "-n", "-20"];

/// A running server.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) name: &'static str,
    pub(super) port: u16,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    FlashDns(Box<Cloud>),
    Peer(Process),
}

impl Server {
    /// Returns the FlashDNS deployment. Fails for a peer.
    pub(super) fn cloud(&self) -> Result<&Cloud> {
        match &self.kind {
            Kind::FlashDns(cloud) => Ok(cloud),
            Kind::Peer(_) => anyhow::bail!("{} is not FlashDNS", self.name),
        }
    }

    /// CPU seconds that the server has used so far.
    pub(super) fn cpu_s(&self) -> Result<f64> {
        match &self.kind {
            Kind::FlashDns(cloud) => process::cpu_s(cloud.processes().map(Process::pid)),
            Kind::Peer(process) => process::cpu_s([process.pid()]),
        }
    }
}

/// Starts all servers, FlashDNS first, and waits until each one serves the zone in `dir`.
pub(super) async fn start_all(dir: &Path) -> Result<Vec<Server>> {
    note_program("Knot", "knotd", "--version")?;
    note_program("NSD", "nsd", "-v")?;
    note_program("BIND", "named", "-v")?;
    let mut servers = vec![start_flashdns(dir).await?];
    for name in ["echo", "knot", "nsd", "bind"] {
        servers.push(start_peer(name, dir, false)?);
    }
    for server in &servers {
        wait_for(server.name, ZONE_LOAD_TIMEOUT, async || probe(server.port, 1)).await?;
    }
    Ok(servers)
}

/// Stops the peers, signs FlashDNS's zone, and starts Knot with the same zone signed. Both use ECDSA P-256
/// and NSEC.
pub(super) async fn sign(mut servers: Vec<Server>, dir: &Path) -> Result<Vec<Server>> {
    servers.truncate(1);
    servers[0].cloud()?.photon(&["dns", "dnssec", "enable", zone::NAME])?;
    servers.push(start_peer("knot", dir, true)?);
    for server in &servers {
        wait_for(server.name, SIGN_TIMEOUT, async || probe(server.port, 2)).await?;
    }
    Ok(servers)
}

fn start_peer(name: &'static str, dir: &Path, is_signed: bool) -> Result<Server> {
    let port = ports::free(1)?[0];
    let server_dir = dir.join(if is_signed { "signed" } else { name });
    fs::create_dir(&server_dir)?;
    let command = command(name, port, &server_dir, &dir.join("bench.test.zone"), is_signed)?;
    let arguments: Vec<&str> =
        PINNED[1..].iter().copied().chain(command.iter().map(String::as_str)).collect();
    let process = Process::start(PINNED[0], &arguments, &server_dir.join("log"))?;
    Ok(Server { name, port, kind: Kind::Peer(process) })
}

async fn start_flashdns(dir: &Path) -> Result<Server> {
    let layout = Layout { backend: Backend::Embedded, dns_workers: 1, wrapper: &PINNED, ..Layout::default() };
    let cloud = Cloud::start(&dir.join("ours"), layout).await?;
    let text = fs::read_to_string(dir.join("bench.test.zone"))?;
    cloud.import_zone(zone::NAME, text).await.context("our server did not import the zone")?;
    Ok(Server { name: "flashdns", port: cloud.dns_port(), kind: Kind::FlashDns(Box::new(cloud)) })
}

/// Returns `Some` if an A query gets at least `records` answers. Pass 2 to require an RRSIG.
fn probe(port: u16, records: u8) -> Option<()> {
    let socket = UdpSocket::bind("127.0.0.1:0").ok()?;
    socket.set_read_timeout(Some(Duration::from_millis(200))).ok()?;
    socket.connect(("127.0.0.1", port)).ok()?;
    let dnssec = if records > 1 { " +dnssec" } else { "" };
    socket.send(&udp::query(&format!("ns1.{} A{dnssec}", zone::NAME)).ok()?).ok()?;
    let mut response = [0; 512];
    let bytes = socket.recv(&mut response).ok()?;
    (bytes > 12 && response[7] >= records).then_some(())
}

fn command(name: &str, port: u16, server_dir: &Path, zone: &Path, is_signed: bool) -> Result<Vec<String>> {
    let to_strings = |args: &[&str]| args.iter().map(|&arg| arg.to_owned()).collect();
    let (file, text) = match name {
        "echo" => {
            let current_exe = std::env::current_exe()?.display().to_string();
            return Ok(to_strings(&[&current_exe, "dns-echo", &port.to_string()]));
        }
        "knot" => {
            ("knot.conf", knot_config(port, server_dir, zone) + &format!("    dnssec-signing: {is_signed}\n"))
        }
        "nsd" => ("nsd.conf", nsd_config(port, server_dir, zone)),
        _ => ("named.conf", bind_config(port, server_dir, zone)),
    };
    let config = server_dir.join(file);
    fs::write(&config, text)?;
    let config = config.display().to_string();
    Ok(match name {
        "knot" => to_strings(&["knotd", "-c", &config]),
        "nsd" => to_strings(&["nsd", "-d", "-c", &config]),
        _ => to_strings(&["named", "-g", "-n", "1", "-c", &config]),
    })
}

fn knot_config(port: u16, home: &Path, zone: &Path) -> String {
    format!(
        "server:\n    rundir: {home}\n    listen: 127.0.0.1@{port}\n    udp-workers: 1\n    tcp-workers: 1\n    \
         background-workers: 1\nlog:\n  - target: stderr\n    any: error\ndatabase:\n    storage: {home}\n\
         zone:\n  - domain: bench.test\n    file: {zone}\n    zonefile-sync: -1\n    journal-content: none\n    \
         semantic-checks: off\n",
        home = home.display(),
        zone = zone.display()
    )
}

fn nsd_config(port: u16, home: &Path, zone: &Path) -> String {
    format!(
        "server:\n    ip-address: 127.0.0.1@{port}\n    server-count: 1\n    database: \"\"\n    username: \"\"\n    \
         chroot: \"\"\n    zonesdir: \"{home}\"\n    pidfile: \"{home}/nsd.pid\"\n    xfrdfile: \"{home}/xfrd.state\"\n    \
         zonelistfile: \"{home}/zone.list\"\n    rrl-ratelimit: 0\n    minimal-responses: yes\n    \
         logfile: \"{home}/nsd.log\"\nremote-control:\n    control-enable: no\nzone:\n    name: bench.test\n    \
         zonefile: {zone}\n",
        home = home.display(),
        zone = zone.display()
    )
}

fn bind_config(port: u16, home: &Path, zone: &Path) -> String {
    format!(
        "options {{ directory \"{home}\"; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }}; \
         recursion no; minimal-responses yes; pid-file \"{home}/pid\"; session-keyfile \"{home}/session\"; \
         dnssec-validation no; notify no; }};\nlogging {{ category default {{ null; }}; }}; controls {{ }};\n\
         zone \"bench.test\" {{ type primary; file \"{zone}\"; check-names ignore; }};\n",
        home = home.display(),
        zone = zone.display()
    )
}
