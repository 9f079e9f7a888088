//! The cloud of `photon up --metadata chainfire` is migrated to FlareDB. It runs on free loopback ports and
//! without instances or network interfaces, so it needs no privileges.

use std::{path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use metadata_store::{Backend, SERVICES};
use photon_up::{
    backends::{Backends, Cluster},
    layout::{Balancer, Database, Dns, FIRST_USER, Host, Layout, Member, Net, Storage},
};
use serde_json::Value;

use crate::{
    cloud::{binary, is_ready},
    ports,
    process::Process,
    scenarios::{Run, suites::run_in_dir},
    wait::wait_for,
};

const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The command group of one resource of each service, in the order of [`SERVICES`].
const RESOURCES: [&str; 5] = ["lb", "dns zone", "storage bucket", "net", "vm group"];

pub(crate) async fn one_command_migrates_five_services(run: Run) -> Result<()> {
    let layout = plan(&run.dir)?;
    let backends = Backends::of(&layout);
    backends.choose(Cluster::Chainfire)?;
    prepare(&layout)?;
    let _databases = start(&layout, &["chainfire", "flaredb"]).await?;
    cli(&layout, "photon project create shop")?;
    let mut services = start(&layout, &["fiberlb", "flashdns", "lightningstor", "prismnet"]).await?;
    layout.prepare_hosts(|arguments| execute(&layout, "photon", arguments))?;
    services.extend(start(&layout, &["plasmavmc"]).await?);
    create_resources(&layout, "before-migration").await?;
    let namespaces = cli(&layout, "flaredb namespace list")?;
    ensure!(!SERVICES.iter().any(|service| namespaces.contains(service.name)), "FlareDB has {namespaces}");

    cli(&layout, "photon migrate all")?;

    create_resources(&layout, "after-migration").await?;
    for service in SERVICES {
        let name = service.name;
        let records = cli(&layout, &format!("flaredb scan {name} --prefix {}", service.prefix))?;
        ensure!(has_resources(&records), "namespace {name} has only: {records}");
        let status = cli(&layout, &format!("photon --output json migrate status {name}"))?;
        let status: Value = serde_json::from_str(&status)?;
        // The only record left in the source is the migration gate key.
        ensure!(status[0]["phase"] == "completed" && status[0]["source_records"] == 1, "{status}");
        let settings = backends.settings(name)?.context("a configuration file is gone")?;
        ensure!(settings.metadata.backend == Backend::Flaredb, "{name} has {settings:?}");
    }

    for service in &mut services {
        service.terminate()?;
    }
    let _services = start(&layout, &SERVICES.map(|service| service.name)).await?;
    for resource in RESOURCES {
        let listing = list(&layout, resource).await?;
        ensure!(has_resources(&listing), "after a restart, `{resource} list` prints: {listing}");
    }
    Ok(())
}

/// The scenario's DNS zone belongs to the operator.
fn project_flag(resource: &str) -> &'static str {
    if resource == "dns zone" { "" } else { " --project shop" }
}

fn has_resources(output: &str) -> bool {
    output.contains("before-migration") && output.contains("after-migration")
}

async fn create_resources(layout: &Layout, name: &str) -> Result<()> {
    for resource in RESOURCES {
        list(layout, resource).await?;
        let suffix = match resource {
            "dns zone" => ".test".to_owned(),
            "lb" => format!(" --address 127.0.0.1 --listen {}", ports::free(1)?[0]),
            _ => String::new(),
        };
        cli(layout, &format!("photon {resource} create {name}{suffix}{}", project_flag(resource)))?;
    }
    Ok(())
}

/// Waits until the service has loaded the project.
async fn list(layout: &Layout, resource: &str) -> Result<String> {
    let command = format!("photon {resource} list{}", project_flag(resource));
    wait_for(&command, READY_TIMEOUT, async || cli(layout, &command).ok()).await
}

fn plan(dir: &Path) -> Result<Layout> {
    let mut ports = ports::free(21)?.into_iter();
    let mut port = || ports.next().context("too few ports were found");
    let id = 1;
    Ok(Layout {
        members: vec![Member {
            id,
            port: port()?,
            admin_port: port()?,
            client_port: port()?,
            gossip_port: port()?,
        }],
        databases: vec![Database { id, port: port()?, admin_port: port()? }],
        dns: Some(Dns { port: port()?, admin_port: port()?, dns_port: port()?, workers: 1 }),
        storage: vec![Storage { id, port: port()?, admin_port: port()?, s3_port: port()? }],
        balancers: vec![Balancer {
            id,
            port: port()?,
            admin_port: port()?,
            octavia_port: port()?,
            workers: 1,
        }],
        nets: vec![Net { id, port: port()?, admin_port: port()?, neutron_port: port()?, has_machine: false }],
        hosts: vec![Host {
            id,
            port: port()?,
            admin_port: port()?,
            ec2_port: port()?,
            has_machine: false,
            first_user: FIRST_USER,
        }],
        ..Layout::empty(dir)
    })
}

fn prepare(layout: &Layout) -> Result<()> {
    for arguments in layout.credential_commands() {
        execute(layout, "photon", &arguments)?;
    }
    execute(layout, "photon", &layout.context_command("local"))?;
    layout.write_configs()?;
    let keys = layout.gossip_keys(1).display().to_string();
    execute(layout, "chainfire", &["gossip", "keys", "generate", "--out", &keys]).map(drop)
}

async fn start(layout: &Layout, programs: &[&str]) -> Result<Vec<Process>> {
    let mut plans = layout.processes();
    plans.retain(|plan| programs.contains(&plan.binary));
    let mut processes = Vec::new();
    for plan in &plans {
        processes.push(Process::start(&binary(plan.binary)?.to_string_lossy(), &plan.arguments, &plan.log)?);
    }
    for (plan, process) in plans.iter().zip(&processes) {
        let ready = async || is_ready(plan.admin_port).await.then_some(());
        wait_for(&plan.name, READY_TIMEOUT, ready).await.with_context(|| process.log_tail())?;
    }
    Ok(processes)
}

fn cli(layout: &Layout, command: &str) -> Result<String> {
    let arguments: Vec<_> = command.split(' ').collect();
    execute(layout, arguments[0], &arguments[1..])
}

fn execute(layout: &Layout, program: &str, arguments: &[impl AsRef<std::ffi::OsStr>]) -> Result<String> {
    let mut command = Command::new(binary(program)?);
    command.args(arguments).env("PHOTON_CONFIG", layout.folder.join("contexts.toml"));
    run_in_dir(&layout.folder, &mut command)
}
