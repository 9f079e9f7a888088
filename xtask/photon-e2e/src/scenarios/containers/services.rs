//! The five services in containers, with their records in FlareDB's.

use std::{os::unix::fs::chown, process::Command};

use anyhow::{Context as _, Result, ensure};
use metadata_store::SERVICES;
use photon_up::layout::{Balancer, Dns, FIRST_USER, Host, Layout, Net, Storage};
use xtask::image::USER;

use super::clusters::Clusters;
use crate::{cloud::binary, ports, process::output};

/// A change for each service. Its name is in a key or a value afterwards.
const CHANGES: [&str; 5] = [
    "lb create of-fiberlb --listen 8080 --no-wait",
    "dns zone create of-flashdns.test",
    "storage bucket create of-lightningstor",
    "net create of-prismnet --no-wait",
    "vm group create of-plasmavmc",
];

/// The stores with all five services, on free ports.
pub(super) fn beside(stores: Layout) -> Result<Layout> {
    let mut ports = ports::free(15)?.into_iter();
    let mut port = || ports.next().context("too few ports were found");
    Ok(Layout {
        dns: Some(Dns { port: port()?, admin_port: port()?, dns_port: port()?, workers: 1 }),
        storage: vec![Storage { id: 1, port: port()?, admin_port: port()?, s3_port: port()? }],
        balancers: vec![Balancer {
            id: 1,
            port: port()?,
            admin_port: port()?,
            octavia_port: port()?,
            workers: 1,
        }],
        nets: vec![Net {
            id: 1,
            port: port()?,
            admin_port: port()?,
            neutron_port: port()?,
            has_machine: false,
        }],
        hosts: vec![Host {
            id: 1,
            port: port()?,
            admin_port: port()?,
            ec2_port: port()?,
            has_machine: false,
            first_user: FIRST_USER,
        }],
        ..stores
    })
}

pub(super) async fn run(clusters: &mut Clusters) -> Result<()> {
    let (images, layout) = (clusters.load("1").await?, clusters.layout.clone());
    let run = |program: &str, words: &[&str]| {
        output(
            Command::new(binary(program)?)
                .args(words)
                .env("PHOTON_CONFIG", layout.folder.join("contexts.toml")),
        )
    };
    run("photon", &layout.context_command("test").iter().map(String::as_str).collect::<Vec<_>>())?;
    let (hosts, others) = layout.processes().into_iter().partition(|process| process.binary == "plasmavmc");
    clusters.start_processes(others, &images).await?;
    layout.prepare_hosts(|words| run("photon", words))?;
    chown(layout.config("plasmavmc"), Some(USER), None)?;
    clusters.start_processes(hosts, &images).await?;
    clusters.are_healthy().await?;
    for change in CHANGES {
        run("photon", &change.split(' ').collect::<Vec<_>>())?;
    }
    for service in SERVICES {
        let scanned = run("flaredb", &["scan", service.name])?;
        let stray = scanned.lines().skip(1).find(|row| !row.starts_with(service.prefix));
        ensure!(stray.is_none(), "namespace {} has {stray:?}", service.name);
        let owners: Vec<_> = SERVICES
            .iter()
            .map(|other| other.name)
            .filter(|name| scanned.contains(&format!("of-{name}")))
            .collect();
        ensure!(owners == [service.name], "namespace {} has the changes of {owners:?}", service.name);
    }
    Ok(())
}
