//! `photon upgrade`: installs a package on all nodes, one at a time.
//!
//! The command keeps no state. A repeat finds out from the hosts and the processes which nodes are left.

mod health;
mod plan;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use photon_client::operations::nodes::not_found;
use photon_cluster::{STANDALONE_NODE, cloud::Node, problems::ProcessRow};
use photon_runtime::operator::{NonInteractive, confirm};
use photon_up::host::{Facts, Request};

use self::health::Health;
use crate::{
    hosts::{
        self, Host, Shell,
        cloud::{Cloud, STALL_TIMEOUT, processes_of, wait_for},
        memory::Memory,
        package::Package,
    },
    node::absent_node_numbers,
    outcome::report,
    output::remark,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon upgrade photon_0.5.0_amd64.deb
  photon upgrade photon-0.5.0-linux-x86_64.tar.gz --ssh node-2=ada@node-2.example.org --ssh node-3=node-3

Instances keep running. If the command is interrupted, repeat it.";

/// How long another voter may be unready, which covers an election.
const VOTER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the copies that an interrupted upgrade has left to do may stand still.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `photon upgrade`.
#[derive(Debug, Args)]
pub(crate) struct Upgrade {
    /// The Debian package or the tarball. Each node keeps the form in which it was installed.
    package: PathBuf,
    /// A node's SSH destination. Default: the one that last reached it from this computer, or else its address.
    #[arg(long = "ssh", value_name = "NODE=HOST", value_parser = parse_destination)]
    destinations: Vec<(String, String)>,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
}

fn parse_destination(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(node, host)| !node.is_empty() && !host.is_empty());
    pair.map(|(node, host)| (node.to_owned(), host.to_owned()))
        .ok_or("expected NODE=HOST, such as node-2=ada@node-2")
}

/// A node whose host has run the package's program.
struct Target<'a> {
    node: &'a Node,
    host: &'a Host,
    facts: Facts,
}

impl Target<'_> {
    fn is_upgraded(&self, rows: &[ProcessRow]) -> bool {
        let rows = processes_of(rows, self.node);
        // A voter of 0.4.0 does not pass on the commit of a process that only it reaches.
        let is_new = |row: &ProcessRow| row.build().is_none_or(|build| build == self.facts.build());
        self.facts.is_installed && rows.into_iter().all(|row| row.has_answered() && is_new(row))
    }
}

pub(crate) async fn run(args: Upgrade, cloud: Cloud) -> Result<()> {
    let package = Package::read(&args.package)?;
    let nodes = list_nodes(&cloud).await?;
    remark("checking the hosts");
    let mut hosts = reach_hosts(&nodes, &args.destinations, &package, &cloud).await?;
    remark("copying the package to them, and running its program");
    let inspect = async |node: &Node, host: &mut Host| {
        host.upload(&package).await?;
        let facts = host.inspect(&Request::default()).await?;
        let address = facts.address.map(|address| address.to_string()).unwrap_or_default();
        ensure!(address == node.address, "{} is a copy of that node at {address}", host.shell);
        Ok(facts)
    };
    let checks = nodes.iter().zip(&mut hosts).map(|(node, host)| (node.name.clone(), inspect(node, host)));
    let result = match hosts::check_all(checks).await {
        Ok(facts) => {
            let targets = nodes.iter().zip(&hosts).zip(facts);
            let targets = targets.map(|((node, host), facts)| Target { node, host, facts }).collect();
            Box::pin(upgrade_all(targets, &nodes, args.yes, &cloud)).await
        }
        Err(error) => Err(error),
    };
    hosts::clean(&hosts).await;
    result
}

/// A cloud without an address gets a record for its only node.
async fn list_nodes(cloud: &Cloud) -> Result<Vec<Node>> {
    let nodes = cloud.nodes().await?;
    if !nodes.is_empty() {
        return Ok(nodes);
    }
    let key_sha256 =
        cloud.local_key_sha256().context("this cloud has no address; run the command on its host")?;
    Ok(vec![Node { name: STANDALONE_NODE.to_owned(), voter: true, key_sha256, ..Node::default() }])
}

/// Connects to each node's host, and checks by the node's key that it is the right one.
async fn reach_hosts(
    nodes: &[Node],
    destinations: &[(String, String)],
    package: &Package,
    cloud: &Cloud,
) -> Result<Vec<Host>> {
    let is_called = |node: &Node, name: &str| node.name == name || node.number.to_string() == name;
    for (name, _) in destinations {
        ensure!(nodes.iter().any(|node| is_called(node, name)), not_found(name));
    }
    let memory = Memory::read()?;
    let local_key = cloud.local_key_sha256();
    let reach = async |node: &Node| {
        let given = destinations.iter().rfind(|(name, _)| is_called(node, name)).map(|(_, host)| host);
        let shell = match given {
            None if local_key.as_ref() == Some(&node.key_sha256) => Shell::Local,
            _ => Shell::Ssh(
                given.or_else(|| memory.destination(&node.key_sha256)).unwrap_or(&node.address).clone(),
            ),
        };
        let hint = match &shell {
            Shell::Local => "if systemd does not run the node, upgrade it by hand".to_owned(),
            Shell::Ssh(_) => format!("to reach it another way, add --ssh {}=HOST", node.name),
        };
        let host = Host::probe(shell.clone(), Some(package)).await;
        let host = host.map_err(|error| anyhow::anyhow!("{error:#}; {hint}"))?;
        if host.key_sha256.as_ref() != Some(&node.key_sha256) {
            let owner = nodes.iter().find(|other| host.key_sha256.as_ref() == Some(&other.key_sha256));
            let owner = owner.map_or("no node of this cloud", |owner| &owner.name);
            anyhow::bail!("{shell} has the key of {owner}; {hint}");
        }
        Ok(host)
    };
    let hosts = hosts::check_all(nodes.iter().map(|node| (node.name.clone(), reach(node)))).await?;
    Memory::update(|memory| {
        nodes.iter().zip(&hosts).for_each(|(node, host)| memory.remember(&node.key_sha256, &host.shell));
    })?;
    Ok(hosts)
}

async fn upgrade_all(targets: Vec<Target<'_>>, nodes: &[Node], yes: bool, cloud: &Cloud) -> Result<()> {
    let package = targets.first().context("the cloud has no nodes")?.facts.clone();
    let build = package.build();
    let rows = cloud.processes().await?;
    plan::check_version_step(&package, &rows)?;
    let (upgraded, mut pending): (Vec<_>, Vec<_>) =
        targets.into_iter().partition(|target| target.is_upgraded(&rows));
    pending.sort_by_key(|target| plan::rank(target.node, &rows));
    if !pending.is_empty() {
        if !upgraded.is_empty() {
            // Whatever does not catch up is a problem that existed before.
            wait_for(RESUME_TIMEOUT, async || Ok(Health::read(cloud).await?.unfinished_copies())).await.ok();
        }
        for target in &pending {
            wait_for_other_voters(target.node, nodes, cloud).await.context("no node was changed")?;
        }
        let before = Health::read(cloud).await?;
        before.ensure_nodes_would_start()?;
        plan::print(&pending, nodes, &before, cloud).await?;
        confirm(&format!("This upgrades the cloud to {build}."), yes, NonInteractive::Refused)?;
        for (index, target) in pending.iter().enumerate() {
            let is_last_voter = target.node.voter && index + 1 == pending.len();
            let stopped = || format!("the upgrade stopped at {}", target.node.name);
            upgrade_node(target, is_last_voter, nodes, &before, cloud).await.with_context(stopped)?;
            report(&format!("{} runs {build}", target.node.name))?;
        }
    }
    let rows = cloud.processes().await?;
    let others = rows.iter().filter(|row| row.build().as_ref() != Some(&build));
    let others: Vec<_> = others.map(ProcessRow::name).collect();
    ensure!(others.is_empty(), "these do not answer, or do not run {build}: {}", others.join(", "));
    report(&format!("all {} processes run {build}", rows.len()))?;
    remark("For the steps that are left to you, run: photon doctor");
    Ok(())
}

async fn upgrade_node(
    target: &Target<'_>,
    is_last_voter: bool,
    nodes: &[Node],
    before: &Health,
    cloud: &Cloud,
) -> Result<()> {
    let Target { node, host, facts } = target;
    wait_for_other_voters(node, nodes, cloud).await?;
    let mut request = Request::default();
    request.is_last_voter = is_last_voter;
    host.change(&node.name, request).await?;
    let applied = health::applied_indexes(&cloud.processes().await?);
    let build = facts.build();
    let pending = async || Ok(Health::read(cloud).await?.pending(before, node, &build, &applied));
    wait_for(STALL_TIMEOUT, pending).await.context("it runs the new program, but the cloud has not recovered")
}

/// Fails if `node` is a voter, and another is down or in maintenance.
async fn wait_for_other_voters(node: &Node, nodes: &[Node], cloud: &Cloud) -> Result<()> {
    if !node.voter || nodes.len() == 1 {
        return Ok(());
    }
    let obstacle = async || {
        let nodes = cloud.nodes().await?;
        let absent = absent_node_numbers(&cloud.route().await?).await?;
        Ok(health::voter_obstacle(node, &nodes, &absent, &cloud.processes().await?))
    };
    wait_for(VOTER_TIMEOUT, obstacle)
        .await
        .with_context(|| format!("the voter {} must not restart", node.name))
}
