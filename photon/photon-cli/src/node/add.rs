//! `photon node add`: installs PhotonCloud on hosts through SSH, and joins them.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, Ipv4Addr, UdpSocket},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use photon_cluster::{
    cloud::{CreateJoinTokenRequest, GetToleranceRequest, Node, node_checks_client::NodeChecksClient},
    problems::{ProcessRow, Quorum},
};
use photon_records::unix_ms;
use photon_runtime::{
    advice::shell_quote,
    operator::{NonInteractive, confirm},
};
use photon_up::host::{Facts, Join, Request};
use tokio::time::Instant;

use crate::{
    failure::Misuse,
    hosts::{
        self, Host, Shell,
        cloud::{Cloud, STALL_TIMEOUT, processes_of, role_of, votes, wait_for},
        memory::Memory,
        package::Package,
    },
    outcome::report,
    output::remark,
    status, token,
};

/// The first nodes that may vote do so as they join.
const INITIAL_VOTERS: usize = 3;
const VOTERS_MAX: usize = 5;
const TOKEN_MINUTES: u32 = 30;
/// How long the tolerance may stay below that of the quorum before it is reported as it is.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit of the voters.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(300);

/// Arguments of `photon node add`.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// SSH destinations, such as root@10.0.0.2. A user other than root needs sudo without a password.
    #[arg(required = true, value_name = "HOST")]
    hosts: Vec<String>,
    /// The nodes can never become voters.
    #[arg(long)]
    worker: bool,
    #[command(flatten)]
    options: JoinOptions,
}

/// The options for a new node.
#[derive(Debug, Args)]
pub(crate) struct JoinOptions {
    /// The Debian package or the tarball of the cloud's build, for hosts that do not have it.
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// The new node's name. Default: its host name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// The new node's address. Default: the one from which it reaches the voters.
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Store no objects on the new node.
    #[arg(long)]
    no_object_disks: bool,
    /// Skip confirmation.
    #[arg(long)]
    pub(super) yes: bool,
}

/// A host that has passed its checks.
pub(super) struct Candidate {
    pub(super) host: Host,
    pub(super) name: String,
    pub(super) address: String,
    /// An earlier command has joined it.
    pub(super) is_member: bool,
    form: String,
    join: Join,
}

pub(super) async fn run(args: Add, cloud: &Cloud) -> Result<()> {
    let has_identity = args.options.name.is_some() || args.options.address.is_some();
    ensure!(
        args.hosts.len() == 1 || !has_identity,
        Misuse("a name or an address fits only one host; add each host with its own command".to_owned())
    );
    let nodes = cloud.nodes().await?;
    let candidates = check_hosts(&args.hosts, &args.options, &nodes, cloud).await?;
    let result = Box::pin(add_all(&candidates, &args, &nodes, cloud)).await;
    hosts::clean(candidates.iter().map(|candidate| &candidate.host)).await;
    result?;
    print_tolerance(cloud, &args.options).await
}

async fn add_all(candidates: &[Candidate], args: &Add, nodes: &[Node], cloud: &Cloud) -> Result<()> {
    ensure_unique(candidates, nodes)?;
    let mut voter_count = nodes.iter().filter(|node| node.voter).count();
    remark("Plan:");
    for candidate in candidates {
        let role = role(!args.worker, voter_count);
        voter_count += usize::from(role == "voter" && !candidate.is_member);
        remark(&format!("  {}", candidate.describe(role)));
    }
    confirm("This adds the hosts to the cloud, one at a time.", args.options.yes, NonInteractive::Refused)?;
    for candidate in candidates {
        candidate.join(!args.worker, cloud).await?;
    }
    Ok(())
}

/// The role of a node that joins beside this many voters.
pub(super) fn role(may_vote: bool, voter_count: usize) -> &'static str {
    match may_vote {
        true if voter_count < INITIAL_VOTERS => "voter",
        true => "standby",
        false => "worker",
    }
}

/// Checks the hosts and uploads the package to those that need it. It changes no node.
pub(super) async fn check_hosts(
    destinations: &[String],
    options: &JoinOptions,
    nodes: &[Node],
    cloud: &Cloud,
) -> Result<Vec<Candidate>> {
    ensure!(!nodes.is_empty(), Misuse(missing_address()));
    let package = options.package.as_deref().map(Package::read).transpose()?;
    let build = cloud_build(&cloud.processes().await?)?;
    let mut join = Join::default();
    join.ca_pem = fs::read_to_string(&cloud.context.ca).context("the cloud's CA cannot be read")?;
    join.voters =
        nodes.iter().filter(|node| node.voter).filter_map(|node| node.address.parse().ok()).collect();
    join.name.clone_from(&options.name);
    join.address = options.address;
    join.no_object_disks = options.no_object_disks;
    remark(&format!("checking the hosts for a cloud that runs {build}"));
    let probe = async |shell| {
        let host = Host::probe(shell, package.as_ref()).await?;
        let installed = host.build.as_deref().unwrap_or("no PhotonCloud");
        ensure!(
            installed == build || package.is_some(),
            "it has {installed}; give the package of {build} with --package"
        );
        Ok(host)
    };
    let shells = destinations.iter().cloned().map(Shell::Ssh);
    let mut hosts = hosts::check_all(shells.map(|shell| (shell.to_string(), probe(shell)))).await?;
    let clock_offset_ms = clock_offset_ms(cloud).await?;
    let mut request = Request::default();
    request.join = Some(join.clone());
    let inspect = async |host: &mut Host| {
        let member = nodes.iter().find(|node| host.key_sha256.as_ref() == Some(&node.key_sha256));
        if let Some(package) = package.as_ref().filter(|_| host.build.as_ref() != Some(&build)) {
            ensure!(member.is_none(), "it is a node already, and has another program than {build}");
            host.upload(package).await?;
        }
        let facts = host.inspect(&request).await?;
        check_facts(&facts, &build, clock_offset_ms)?;
        Ok(facts)
    };
    let facts = hosts::check_all(hosts.iter_mut().map(|host| (host.shell.to_string(), inspect(host)))).await;
    if facts.is_err() {
        hosts::clean(&hosts).await;
    }
    // An inspection waits for an interrupted command's join, which gives the host a key.
    let nodes = cloud.nodes().await?;
    let mut candidates = Vec::new();
    for (mut host, facts) in hosts.into_iter().zip(facts?) {
        host.key_sha256 = Host::probe(host.shell.clone(), None).await?.key_sha256;
        let member = nodes.iter().find(|node| host.key_sha256.as_ref() == Some(&node.key_sha256));
        let address = facts.address.map(|address| address.to_string()).unwrap_or_default();
        candidates.push(Candidate {
            name: member.map_or(facts.name, |node| node.name.clone()),
            address: member.map_or(address, |node| node.address.clone()),
            is_member: member.is_some(),
            form: facts.form,
            join: join.clone(),
            host,
        });
    }
    Ok(candidates)
}

/// Suggests the address of the default route. Connecting a UDP socket sends nothing.
fn missing_address() -> String {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0));
    let local = socket.and_then(|socket| socket.connect("192.0.2.1:9").and_then(|()| socket.local_addr()));
    let address = local.map_or_else(|_no_route| "IP".to_owned(), |local| local.ip().to_string());
    format!(
        "no other host can reach this cloud; give it an address, then repeat the command: \
         photon up --install --address {address}"
    )
}

/// The version and commit that all answering processes run.
fn cloud_build(rows: &[ProcessRow]) -> Result<String> {
    let builds: BTreeSet<_> = rows.iter().filter_map(ProcessRow::build).collect();
    match &Vec::from_iter(builds)[..] {
        [build] => Ok(build.clone()),
        [] => bail!("no process of the cloud answers; see: photon status"),
        builds => bail!("the cloud runs {}; first finish: photon upgrade PACKAGE", builds.join(" and ")),
    }
}

/// How far the cloud's clock is ahead of this computer's.
async fn clock_offset_ms(cloud: &Cloud) -> Result<Option<i64>> {
    let facts = cloud.prober()?.inspect_nodes().await;
    Ok(facts.into_values().flatten().map(|node| node.clock_offset_ms[0]).next())
}

fn check_facts(facts: &Facts, build: &str, clock_offset_ms: Option<i64>) -> Result<()> {
    ensure!(facts.build() == build, "the package has {}, but the cloud runs {build}", facts.build());
    if let Some(offset_ms) = clock_offset_ms {
        let difference =
            Duration::from_millis(facts.unix_ms.abs_diff(unix_ms().saturating_add_signed(offset_ms)));
        ensure!(
            difference <= CLOCK_OFFSET_MAX,
            "its clock differs from the cloud's by {} s; set it, for example with `timedatectl set-ntp true`",
            difference.as_secs()
        );
    }
    Ok(())
}

/// Fails if a new node would have the name or the address of another node.
pub(super) fn ensure_unique(candidates: &[Candidate], nodes: &[Node]) -> Result<()> {
    let mut taken: Vec<_> = nodes.iter().map(|node| (&node.name, &node.address)).collect();
    for Candidate { host, name, address, .. } in candidates.iter().filter(|candidate| !candidate.is_member) {
        let shell = &host.shell;
        if let Some((owner, _)) = taken.iter().find(|(_, other)| *other == address) {
            bail!(Misuse(format!(
                "{shell} has the address of {owner}; to take its place: photon node replace {owner} {shell}"
            )));
        }
        ensure!(
            taken.iter().all(|(other, _)| !other.eq_ignore_ascii_case(name)),
            Misuse(format!("{shell} would be a second node named {name}; give it another with --name"))
        );
        taken.push((name, address));
    }
    Ok(())
}

impl Candidate {
    /// Describes its step of a plan.
    pub(super) fn describe(&self, role: &str) -> String {
        let Self { host, name, address, form, .. } = self;
        if self.is_member {
            return format!("{}: has joined as {name}; wait until it serves", host.shell);
        }
        let installation = if host.gets_package() { format!("install {form}, then ") } else { String::new() };
        let rejoin =
            if host.key_sha256.is_some() { "; its old keys and databases are moved aside" } else { "" };
        format!("{}: {installation}join as {role} {name} at {address}{rejoin}", host.shell)
    }

    /// Joins the host unless it serves already, and waits until it does.
    pub(super) async fn join(&self, may_vote: bool, cloud: &Cloud) -> Result<Node> {
        let name = &self.name;
        if !self.is_member || self.pending(cloud).await?.is_some() {
            let mut join = self.join.clone();
            if !self.is_member {
                let request = CreateJoinTokenRequest { voter: may_vote, uses: 1, minutes: TOKEN_MINUTES };
                join.token = Some(token::join::create_token(request, &cloud.route().await?).await?.expose());
                join.address = self.address.parse().ok();
            }
            let mut request = Request::default();
            request.join = Some(join);
            let joined = self.host.change(name, request).await;
            joined.with_context(|| format!("{name} does not serve; the same command continues from here"))?;
        }
        let serving = wait_for(STALL_TIMEOUT, async || self.pending(cloud).await).await;
        serving.with_context(|| format!("{name} has joined, but does not serve; see: photon status"))?;
        let node = self.find(cloud).await?;
        Memory::update(|memory| memory.remember(&node.key_sha256, &self.host.shell))?;
        report(&format!("{name} serves as a {} at {}", role_of(&node), node.address))?;
        Ok(node)
    }

    async fn find(&self, cloud: &Cloud) -> Result<Node> {
        let node = cloud.nodes().await?.into_iter().find(|node| node.name == self.name);
        node.with_context(|| format!("{} is not listed", self.name))
    }

    /// Says why the node does not serve yet.
    pub(super) async fn pending(&self, cloud: &Cloud) -> Result<Option<String>> {
        let node = self.find(cloud).await?;
        let rows = cloud.processes().await?;
        let own_rows = processes_of(&rows, &node);
        if let Some(row) = own_rows.iter().find(|row| !row.is_ready()) {
            return Ok(Some(format!("{} is not ready", row.name())));
        }
        let is_pending = own_rows.is_empty() || (node.voter && !votes(&rows, &node));
        Ok(is_pending.then(|| format!("{} has not caught up", node.name)))
    }
}

/// Says what the cloud tolerates, and how more voters would raise that.
pub(super) async fn print_tolerance(cloud: &Cloud, options: &JoinOptions) -> Result<()> {
    let nodes = cloud.nodes().await?;
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    let mut summary = "the cloud's tolerance is unknown; see: photon status".to_owned();
    // A promoted node restarts its services, and replicas are copied to a new one.
    let unsettled = async || {
        let mut is_settled = false;
        if let Some((text, is_full)) = fetch_tolerance(cloud).await {
            summary = text;
            is_settled = is_full;
        }
        Ok((!is_settled && Instant::now() < deadline).then(|| "waiting for the cloud to settle".to_owned()))
    };
    wait_for(STALL_TIMEOUT, unsettled).await?;
    report(&summary)?;
    let package = options.package.as_ref().map(|file| file.display().to_string());
    if let Some(step) = next_step(&nodes, package.as_deref()) {
        remark(&step);
    }
    Ok(())
}

/// Describes the tolerance, and says whether it is all that the voters allow.
async fn fetch_tolerance(cloud: &Cloud) -> Option<(String, bool)> {
    let prober = cloud.prober().ok()?;
    let (voter, listed) = status::fetch_problems(&prober, true).await?;
    let quorum = status::quorum_of(&listed)?;
    let failures_max = Quorum::new(quorum.voters, quorum.voters).failure_tolerance()?;
    if failures_max == 0 {
        return Some((quorum.to_string(), true));
    }
    let request = GetToleranceRequest { refresh: true };
    let call = |channel| async move { NodeChecksClient::new(channel).get_tolerance(request).await };
    let tolerance = prober.call(&voter, call).await.ok()?.into_inner();
    Some((tolerance.summary, tolerance.failures as usize >= failures_max))
}

fn next_step(nodes: &[Node], package: Option<&str>) -> Option<String> {
    let voter_count = nodes.iter().filter(|node| node.voter).count();
    let goal = if voter_count < INITIAL_VOTERS { INITIAL_VOTERS } else { VOTERS_MAX };
    let missing_count = goal.checked_sub(voter_count).filter(|count| *count > 0)?;
    let standbys = nodes.iter().filter(|node| node.may_vote && !node.voter).take(missing_count);
    let mut commands: Vec<_> = standbys.map(|node| format!("photon node promote {}", node.name)).collect();
    if commands.len() < missing_count {
        // Three voters are enough for a cloud that has no nodes to spare.
        if goal == VOTERS_MAX {
            return None;
        }
        let hosts = " HOST".repeat(missing_count - commands.len());
        let package = package.map(|file| format!(" --package={}", shell_quote(file))).unwrap_or_default();
        commands.push(["photon node add", &hosts, &package].concat());
    }
    let failures = if goal == INITIAL_VOTERS { "a failure" } else { "two failures" };
    Some(format!("With {goal} voters, the quorum would survive {failures}: {}", commands.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(roles: &str) -> Option<String> {
        let node = |(index, role)| Node {
            name: format!("m{}", index + 1),
            voter: role == 'v',
            may_vote: role != 'w',
            ..Node::default()
        };
        let nodes: Vec<_> = roles.chars().enumerate().map(node).collect();
        Some(next_step(&nodes, Some("my photon.deb"))?.split_once(": ")?.1.to_owned())
    }

    #[test]
    fn next_step_is_given_only_if_it_raises_the_tolerance() {
        assert_eq!(step("vw").unwrap(), "photon node add HOST HOST --package='my photon.deb'");
        assert_eq!(step("vvs").unwrap(), "photon node promote m3");
        assert_eq!(step("vvvsss").unwrap(), "photon node promote m4; photon node promote m5");
        for roles in ["vvv", "vvvsw", "vvvvvs"] {
            assert_eq!(step(roles), None, "{roles}");
        }
    }
}
