//! Runs the five services in containers, backed by a containerized FlareDB.

use std::{fs, os::unix::fs::chown, process::Command};

use anyhow::{Context as _, Result, ensure};
use metadata_store::SERVICES;
use photon_up::layout::{Balancer, Dns, FIRST_USER, Host, Layout, Net, Storage};
use xtask::image::{Image, USER};

use super::{clusters::Clusters, plasmavmc};
use crate::{cloud::binary, ports, process::output};

const CONTEXTS: &str = "contexts.toml";
/// One command per service. Each writes the service's name into a key or a value.
const CHANGES: [&str; 5] = [
    "lb create of-fiberlb --listen 8080 --no-wait",
    "dns zone create of-flashdns.test",
    "storage bucket create of-lightningstor",
    "net create of-prismnet --no-wait",
    "vm group create of-plasmavmc",
];

/// Adds all five services to the stores' layout, on free ports.
pub(super) fn add_to_layout(stores: Layout) -> Result<Layout> {
    let mut ports = ports::free(15)?.into_iter();
    let mut port = || ports.next().context("not enough free ports");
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

/// Runs one of our binaries outside the containers, in the cloud's directory and with its context.
pub(super) fn run_on_host<'a>(
    layout: &Layout,
    program: &str,
    arguments: impl IntoIterator<Item = &'a str>,
) -> Result<String> {
    let mut command = Command::new(binary(program)?);
    command.args(arguments).current_dir(&layout.folder);
    output(command.env("PHOTON_CONFIG", layout.folder.join(CONTEXTS)))
}

/// Adds a TLS listener to LightningSTOR's configuration, and returns its port.
fn enable_s3_tls(layout: &Layout) -> Result<u16> {
    let port = ports::free(1)?[0];
    let file = layout.config("lightningstor");
    let config = fs::read_to_string(&file)?;
    fs::write(file, config.replace("[s3]\n", &format!("[s3]\ntls_listen = \"127.0.0.1:{port}\"\n")))?;
    Ok(port)
}

pub(super) async fn run(clusters: &mut Clusters, images: &[Image]) -> Result<()> {
    let layout = clusters.layout.clone();
    let s3_tls_port = enable_s3_tls(&layout)?;
    run_on_host(&layout, "photon", layout.context_command("test").iter().map(String::as_str))?;
    let contexts = layout.folder.join(CONTEXTS);
    chown(&contexts, Some(USER), None)?;
    let (hosts, others) = layout.processes().into_iter().partition(|process| process.binary == "plasmavmc");
    clusters.start_processes(others, images).await?;
    layout.prepare_hosts(|args| run_on_host(&layout, "photon", args.iter().copied()))?;
    chown(layout.config("plasmavmc"), Some(USER), None)?;
    clusters.start_processes(hosts, images).await?;
    clusters.wait_until_healthy().await?;
    for change in CHANGES {
        clusters.photon(images, &contexts, change).await?;
    }
    plasmavmc::import_compressed_images(&layout)?;
    plasmavmc::add_backup_target_with_ca(&layout, s3_tls_port)?;
    for service in SERVICES {
        let rows = run_on_host(&layout, "flaredb", ["scan", service.name])?;
        let stray = rows.lines().skip(1).find(|row| !row.starts_with(service.prefix));
        ensure!(stray.is_none(), "namespace {} has {stray:?}", service.name);
        let owners: Vec<_> = SERVICES
            .iter()
            .map(|other| other.name)
            .filter(|name| rows.contains(&format!("of-{name}")))
            .collect();
        ensure!(owners == [service.name], "namespace {} has the changes of {owners:?}", service.name);
    }
    Ok(())
}
