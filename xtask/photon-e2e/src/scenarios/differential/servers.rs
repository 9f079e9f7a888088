//! Starts FlashDNS, NSD and Knot with the same zones.

use std::{fmt::Write as _, fs, path::Path, time::Duration};

use anyhow::{Context as _, Result};

use super::zones::Zone;
use crate::{
    cloud::{Backend, Cloud, Layout},
    dns::{DnsClient, Query},
    ports,
    process::Process,
    wait::wait_for,
};

const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
const SOA: u16 = 6;

/// The three servers, which stop on drop.
#[derive(Debug)]
pub(super) struct Servers {
    /// The ports of FlashDNS, NSD and Knot, in that order.
    pub(super) ports: [u16; 3],
    _flashdns: Cloud,
    _peers: [Process; 2],
}

/// Starts all three servers and waits until each serves every zone.
pub(super) async fn start_all(dir: &Path, zones: &[Zone]) -> Result<Servers> {
    let ports = ports::free(2)?;
    let flashdns =
        Cloud::start(&dir.join("ours"), Layout { backend: Backend::Embedded, ..Layout::default() }).await?;
    for zone in zones {
        flashdns.import_zone(&zone.name, zone.text.clone()).await.with_context(|| zone.text.clone())?;
        fs::write(dir.join(file_name(zone)), &zone.text)?;
    }
    let peers = [start_nsd(dir, ports[0], zones)?, start_knot(dir, ports[1], zones)?];
    let servers =
        Servers { ports: [flashdns.dns_port(), ports[0], ports[1]], _flashdns: flashdns, _peers: peers };
    for port in servers.ports {
        wait_for("every zone to be loaded", LOAD_TIMEOUT, async || serves_all(port, zones)).await?;
    }
    Ok(servers)
}

fn file_name(zone: &Zone) -> String {
    format!("{}zone", zone.name)
}

fn serves_all(port: u16, zones: &[Zone]) -> Option<()> {
    let mut client = DnsClient::new(port, Duration::from_millis(200)).ok()?;
    zones
        .iter()
        .all(|zone| client.query(&Query::new(&zone.name, SOA)).is_ok_and(|response| response[7] == 1))
        .then_some(())
}

fn start_nsd(dir: &Path, port: u16, zones: &[Zone]) -> Result<Process> {
    let home = dir.display();
    let mut config = format!(
        "server:\n  ip-address: 127.0.0.1@{port}\n  server-count: 1\n  database: \"\"\n  username: \"\"\n  chroot: \"\"\n  \
         zonesdir: \"{home}\"\n  pidfile: \"{home}/nsd.pid\"\n  xfrdfile: \"{home}/xfrd.state\"\n  \
         zonelistfile: \"{home}/zone.list\"\n  rrl-ratelimit: 0\n  logfile: \"{home}/nsd.log\"\n\
         remote-control:\n  control-enable: no\n"
    );
    for zone in zones {
        writeln!(config, "zone:\n  name: {}\n  zonefile: {}", zone.name, file_name(zone))?;
    }
    let file = dir.join("nsd.conf");
    fs::write(&file, config)?;
    Process::start("nsd", &["-d".as_ref(), "-c".as_ref(), file.as_os_str()], &dir.join("nsd.out"))
}

fn start_knot(dir: &Path, port: u16, zones: &[Zone]) -> Result<Process> {
    let home = dir.display();
    let mut config = format!(
        "server:\n    rundir: {home}\n    listen: 127.0.0.1@{port}\n    udp-workers: 1\n    tcp-workers: 1\n\
         log:\n  - target: stderr\n    any: error\ndatabase:\n    storage: {home}\nzone:\n"
    );
    for zone in zones {
        writeln!(
            config,
            "  - domain: {}\n    file: {home}/{}\n    zonefile-sync: -1\n    journal-content: none\n    \
             semantic-checks: off",
            zone.name,
            file_name(zone)
        )?;
    }
    let file = dir.join("knot.conf");
    fs::write(&file, config)?;
    Process::start("knotd", &["-c".as_ref(), file.as_os_str()], &dir.join("knot.out"))
}
