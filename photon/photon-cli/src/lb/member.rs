//! `photon lb member`: the backend servers of a pool.

use std::net::SocketAddr;

use anyhow::Result;
use clap::{Args, Subcommand};
use fiberlb_proto::v1::{
    CreateMemberRequest, DeleteMemberRequest, GetMemberRequest, GetPoolRequest, ListMembersRequest, Member,
    MemberHost, MemberHostUpdate, MemberSpec, PoolSpec, SetMemberDrainRequest, UpdateMemberRequest,
    UpdatePoolRequest,
};
use photon_client::interruptions::Call;
use photon_runtime::output::remark;
use tonic::Status;

use super::{
    Session,
    change::{State, Wait, WriteOptions},
    check_response, collect_pages, member_stats, parse, partial_success_note,
    rows::MemberRow,
    target::{self, Target},
};
use crate::{convention::duration, failure::Misuse, outcome::report, question};

/// Subcommands for members.
#[derive(Debug, Subcommand)]
pub(super) enum MemberCommand {
    /// Add members to a pool, wait until all nodes apply the change, and report members that receive no
    /// traffic.
    Add(Add),
    /// List the members of a pool.
    List {
        /// Pool name or ID. A load balancer's first pool has the load balancer's name.
        pool: String,
    },
    /// Update a member's weight or health check.
    Update(Update),
    /// Stop sending new requests to members. In-flight requests complete.
    Drain {
        #[command(flatten)]
        selection: MemberSelection,
        /// Wait until no node has a request or connection in progress to these members.
        #[arg(long, conflicts_with = "no_wait")]
        until_idle: bool,
        /// How long --until-idle waits before it fails.
        #[arg(long = "idle-timeout", alias = "idle-timeout-s", value_name = "DURATION")]
        #[arg(value_parser = duration::seconds::<u64>, default_value = "5m", requires = "until_idle")]
        idle_timeout_s: u64,
    },
    /// Show active and total requests, errors and latency per member, summed over all nodes.
    Stats {
        /// Pool name or ID.
        pool: String,
    },
    /// Remove members from a pool. In-flight requests complete.
    Remove(MemberSelection),
}

/// Arguments of `photon lb member add`.
#[derive(Debug, Args)]
pub(super) struct Add {
    /// Pool name or ID. A load balancer's first pool has the load balancer's name.
    pool: String,
    /// Backend servers, as IP:PORT or HOST:PORT, or guests: instance:NAME:PORT, port:NAME:PORT,
    /// group:NAME:PORT, ADDRESS:PORT@SUBNET. Or bucket:NAME, which replaces them with static files.
    #[arg(value_name = "ADDRESS:PORT", value_parser = Target::parse, required = true)]
    members: Vec<Target>,
    /// Relative weight, 0 to 256. Default: 1.
    #[arg(long)]
    weight: Option<u32>,
    /// Add as backup members, used only when no other member is available.
    #[arg(long)]
    backup: bool,
    /// Alternate health check target.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse::member)]
    check_at: Option<SocketAddr>,
    /// Host name to verify in the members' TLS certificates. Default: the pool's setting.
    #[arg(long, value_name = "HOST")]
    tls_server_name: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

/// Changes to a member.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Pool name or ID.
    pool: String,
    /// Member address and port, ID, or the form used to add it. A host name stands for all its addresses.
    member: String,
    /// Relative weight, 0 to 256. With 0, the member receives no new requests.
    #[arg(long)]
    weight: Option<u32>,
    /// Whether the member is used only when no other is available.
    #[arg(long, value_name = "true|false")]
    backup: Option<bool>,
    /// Alternate health check target.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse::member)]
    check_at: Option<SocketAddr>,
    /// Host name to verify in the member's TLS certificate. An empty string uses the pool's setting.
    #[arg(long, value_name = "HOST")]
    tls_server_name: Option<String>,
    /// Enable or disable the resource.
    #[arg(long, value_enum)]
    state: Option<State>,
    /// End the drain that an interrupted `photon apply` has left, without checking the member.
    #[arg(long, conflicts_with_all = ["weight", "backup", "check_at", "tls_server_name", "state"])]
    end_deployment: bool,
    #[command(flatten)]
    write_options: WriteOptions,
}

/// Selects members of a pool.
#[derive(Debug, Args)]
pub(super) struct MemberSelection {
    /// Pool name or ID.
    pool: String,
    /// Members, by address and port, ID, or the form used to add them.
    #[arg(value_name = "MEMBER", required = true)]
    members: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

/// Sets the alternate health check target, if any.
fn with_monitor_address(spec: MemberSpec, target: Option<SocketAddr>) -> MemberSpec {
    let address = target.map(|target| target.ip().to_string());
    let port = target.map(|target| target.port().into());
    MemberSpec { monitor_address: address, monitor_port: port, ..spec }
}

/// Runs a `photon lb member` subcommand.
pub(super) async fn run(command: MemberCommand, session: &Session) -> Result<()> {
    match command {
        MemberCommand::Add(args) => add(args, session).await,
        MemberCommand::List { pool } => {
            let rows: Vec<_> = list_all(&pool, session).await?.into_iter().map(MemberRow::from).collect();
            Ok(session.output.rows(&rows)?)
        }
        MemberCommand::Update(args) if args.end_deployment => end_deployment(args, session).await,
        MemberCommand::Update(args) => {
            let Update {
                pool, member, weight, backup, check_at, tls_server_name, state, write_options, ..
            } = args;
            let admin_state_up = state.map(State::admin_state_up);
            let spec =
                MemberSpec { weight, backup, admin_state_up, tls_server_name, ..MemberSpec::default() };
            let spec = with_monitor_address(spec, check_at);
            announce_update(&pool, std::slice::from_ref(&member), &spec, session).await?;
            if let Ok(target @ Target::Host(..)) = Target::parse(&member)
                && write_options.if_version == 0
                && list_matching(&pool, &target, session).await?.len() != 1
            {
                return update_host(&pool, &target, spec, &write_options.wait, session).await;
            }
            let member = update(&pool, &member, spec, write_options.if_version, session).await?;
            session.wait_until_applied(member.version, &write_options.wait).await?;
            session.output.row(&MemberRow::from(member))?;
            ensure_nodes_support(&pool, &write_options.wait, session).await
        }
        MemberCommand::Stats { pool } => member_stats::run(&pool, session).await,
        MemberCommand::Drain { selection, until_idle, idle_timeout_s } => {
            drain(selection, until_idle.then_some(idle_timeout_s), session).await
        }
        MemberCommand::Remove(selection) => remove(selection, session).await,
    }
}

async fn end_deployment(Update { pool, member, write_options, .. }: Update, session: &Session) -> Result<()> {
    let request = SetMemberDrainRequest {
        project: session.project(),
        member: resolve(&pool, &member, session).await?,
        pool,
        expected_version: write_options.if_version,
        ..SetMemberDrainRequest::default()
    };
    let response = session.client.members().set_member_drain(session.request(request)).await;
    let member = check_response(response, || format!("member {member} was not changed"))?;
    session.wait_until_applied(member.version, &write_options.wait).await?;
    Ok(session.output.row(&MemberRow::from(member))?)
}

async fn add(args: Add, session: &Session) -> Result<()> {
    let Add { pool, members, weight, backup, check_at, tls_server_name, wait } = args;
    target::ensure_compatible(&members)?;
    if let [bucket @ Target::Bucket(_)] = &members[..] {
        if weight.is_some() || backup || check_at.is_some() || tls_server_name.is_some() {
            return Err(Misuse("a bucket is added without options".to_owned()).into());
        }
        let version = change_groups(&pool, target::pool(&members), session).await?;
        session.wait_until_applied(version, &wait).await?;
        return Ok(report(&format!("pool {pool} serves {bucket}"))?);
    }
    let mut rows = Vec::new();
    let mut version = 0;
    let add_groups: Vec<_> = members.iter().filter_map(Target::group).collect();
    let add_hosts: Vec<_> = members.iter().filter_map(Target::host).collect();
    let has_groups = !add_groups.is_empty();
    if has_groups || !add_hosts.is_empty() {
        let settings = MemberSpec {
            weight,
            backup: backup.then_some(true),
            tls_server_name: tls_server_name.clone(),
            ..MemberSpec::default()
        };
        let has_settings = settings != MemberSpec::default();
        if check_at.is_some() || (has_groups && has_settings) {
            let message = "a group is added without options, and a host name without --check-at; \
                           `photon lb member update` changes their members";
            return Err(Misuse(message.to_owned()).into());
        }
        let update_hosts = if has_settings { host_updates(&add_hosts, &settings) } else { Vec::new() };
        let spec = PoolSpec { add_groups, add_hosts, update_hosts, ..PoolSpec::default() };
        version = change_groups(&pool, spec, session).await?;
        let expanded_members = list_all(&pool, session).await?.into_iter().filter(|member| {
            (has_groups && !member.group_id.is_empty())
                || members.iter().any(|target| target.host().is_some() && target.matches(member))
        });
        rows.extend(expanded_members.map(MemberRow::from));
    }
    for (address, spec) in members.iter().filter_map(|target| Some((target, target.member()?))) {
        let backup = Some(backup);
        let tls_server_name = tls_server_name.clone();
        let spec = MemberSpec { weight, backup, tls_server_name, ..with_monitor_address(spec, check_at) };
        let project = session.project();
        let pool = pool.clone();
        let request = CreateMemberRequest { project, pool: pool.clone(), spec: Some(spec) };
        let response = session.client.members().create_member(session.request(request)).await;
        let member = check_response(response, || {
            format!("{address} was not added to pool {pool}{}", partial_success_note(rows.len()))
        })?;
        version = member.version;
        rows.push(MemberRow::from(member));
    }
    session.wait_until_applied(version, &wait).await?;
    session.output.rows(&rows)?;
    if wait.no_wait { Ok(()) } else { report_member_problems(&rows, &pool, session).await }
}

/// Returns the ID of a pool's load balancer. `purpose` completes the error message.
async fn balancer_id(pool: &str, purpose: &str, session: &Session) -> Result<String> {
    let request = GetPoolRequest { project: session.project(), pool: pool.to_owned() };
    let response = session.client.pools().get_pool(session.request(request)).await;
    Ok(check_response(response, || format!("could not check {purpose}"))?.load_balancer_id)
}

/// Fails if a node is too old to support the change. Skipped with `--no-wait`.
async fn ensure_nodes_support(pool: &str, wait: &Wait, session: &Session) -> Result<()> {
    if wait.no_wait {
        return Ok(());
    }
    let purpose = "whether all nodes support the saved change";
    session.ensure_nodes_support(&balancer_id(pool, purpose, session).await?, wait).await
}

/// Prints which of the new members receive no traffic, and why.
async fn report_member_problems(new_members: &[MemberRow], pool: &str, session: &Session) -> Result<()> {
    let balancer = balancer_id(pool, "whether the new members get requests", session).await?;
    let overview = session.status_after_first_checks(&balancer).await?;
    let ids: Vec<&str> = new_members.iter().map(|row| row.id.as_str()).collect();
    overview.member_problems(&ids).iter().for_each(|problem| remark(problem));
    Ok(())
}

async fn list_all(pool: &str, session: &Session) -> Result<Vec<Member>> {
    collect_pages(async |page_token| {
        let project = session.project();
        let pool = pool.to_owned();
        let request = ListMembersRequest { project, pool: pool.clone(), page_size: 0, page_token };
        let response = session.client.members().list_members(session.request(request)).await;
        let page = check_response(response, || format!("the members of pool {pool} cannot be listed"))?;
        Ok((page.members, page.next_page_token))
    })
    .await
}

async fn list_matching(pool: &str, target: &Target, session: &Session) -> Result<Vec<Member>> {
    Ok(list_all(pool, session).await?.into_iter().filter(|member| target.matches(member)).collect())
}

/// Replaces each host name by all of its addresses.
async fn expand_hosts(pool: &str, members: Vec<String>, session: &Session) -> Result<Vec<String>> {
    let mut expanded = Vec::new();
    for member in members {
        let host_members = match Target::parse(&member) {
            Ok(host @ Target::Host(..)) => list_matching(pool, &host, session).await?,
            _ => Vec::new(),
        };
        expanded.extend(host_members.is_empty().then_some(member));
        expanded.extend(host_members.into_iter().map(|host_member| MemberRow::from(host_member).endpoint()));
    }
    Ok(expanded)
}

/// Resolves a member, given in any form that `member add` accepts, to the address or ID that the API expects.
async fn resolve(pool: &str, member: &str, session: &Session) -> Result<String> {
    Ok(match Target::parse(member) {
        Ok(Target::InSubnet(address, _)) => address.to_string(),
        Ok(target @ (Target::Instance(..) | Target::Port(..) | Target::Host(..))) => {
            let hint = session.command(&["member", "list", pool]);
            match &list_matching(pool, &target, session).await?[..] {
                [] => {
                    return Err(Status::not_found(format!(
                        "pool {pool} has no member {member}; see: {hint}"
                    ))
                    .into());
                }
                [_, _, ..] if target.host().is_some() => {
                    return Err(
                        Misuse(format!("{member} has several addresses; name one from: {hint}")).into()
                    );
                }
                [first, ..] => first.id.clone(),
            }
        }
        _ => member.to_owned(),
    })
}

fn host_updates(hosts: &[MemberHost], settings: &MemberSpec) -> Vec<MemberHostUpdate> {
    let update = |host: &MemberHost| MemberHostUpdate {
        host: host.host.clone(),
        protocol_port: host.protocol_port,
        settings: Some(settings.clone()),
    };
    hosts.iter().map(update).collect()
}

/// Changes all present and future addresses of a host name. Returns the pool's new version.
async fn change_host(pool: &str, target: &Target, settings: &MemberSpec, session: &Session) -> Result<u64> {
    let update_hosts = host_updates(target.host().as_slice(), settings);
    change_groups(pool, PoolSpec { update_hosts, ..PoolSpec::default() }, session).await
}

async fn update_host(
    pool: &str,
    target: &Target,
    settings: MemberSpec,
    wait: &Wait,
    session: &Session,
) -> Result<()> {
    let version = change_host(pool, target, &settings, session).await?;
    session.wait_until_applied(version, wait).await?;
    let members = list_matching(pool, target, session).await?;
    session.output.rows(&members.into_iter().map(MemberRow::from).collect::<Vec<_>>())?;
    ensure_nodes_support(pool, wait, session).await
}

fn pool_request(pool: &str, spec: PoolSpec, session: &Session) -> UpdatePoolRequest {
    UpdatePoolRequest {
        project: session.project(),
        pool: pool.to_owned(),
        spec: Some(spec),
        expected_version: 0,
    }
}

/// Returns the call that gives a member, or all addresses of a host name, these settings.
async fn update_call(pool: &str, member: &str, spec: &MemberSpec, session: &Session) -> Result<Call> {
    if let Ok(target @ Target::Host(..)) = Target::parse(member) {
        let spec =
            PoolSpec { update_hosts: host_updates(target.host().as_slice(), spec), ..PoolSpec::default() };
        return Ok(session.call("Pools/UpdatePool", &pool_request(pool, spec, session)));
    }
    let request = UpdateMemberRequest {
        project: session.project(),
        pool: pool.to_owned(),
        member: resolve(pool, member, session).await?,
        spec: Some(spec.clone()),
        expected_version: 0,
    };
    Ok(session.call("Members/UpdateMember", &request))
}

async fn announce_update(pool: &str, members: &[String], spec: &MemberSpec, session: &Session) -> Result<()> {
    let mut calls = Vec::new();
    for member in members {
        calls.push(update_call(pool, member, spec, session).await?);
    }
    session.announce_all(calls).await;
    Ok(())
}

/// Adds, changes or removes groups, host names and buckets; returns the pool's new version.
async fn change_groups(pool: &str, spec: PoolSpec, session: &Session) -> Result<u64> {
    if !spec.bucket.is_empty() {
        session.ensure_knows_site_settings("a bucket as a member").await?;
    }
    if !spec.update_hosts.is_empty() {
        session.ensure_server_knows("a setting of a host name").await?;
    }
    let request = pool_request(pool, spec, session);
    let response = session.client.pools().update_pool(session.request(request)).await;
    Ok(check_response(response, || format!("the members of pool {pool} were not changed"))?.version)
}

async fn update(
    pool: &str,
    member: &str,
    spec: MemberSpec,
    expected_version: u64,
    session: &Session,
) -> Result<Member> {
    let request = UpdateMemberRequest {
        project: session.project(),
        pool: pool.to_owned(),
        member: resolve(pool, member, session).await?,
        spec: Some(spec),
        expected_version,
    };
    let response = session.client.members().update_member(session.request(request)).await;
    check_response(response, || format!("{member} in pool {pool} was not changed"))
}

async fn drain(
    MemberSelection { pool, members, wait }: MemberSelection,
    idle_timeout_s: Option<u64>,
    session: &Session,
) -> Result<()> {
    let members = expand_hosts(&pool, members, session).await?;
    let spec = MemberSpec { weight: Some(0), ..MemberSpec::default() };
    announce_update(&pool, &members, &spec, session).await?;
    let mut ids = Vec::new();
    let mut weights = Vec::new();
    let mut version = 0;
    for member in &members {
        // A host name that was not expanded has no address now.
        if let Ok(target @ Target::Host(..)) = Target::parse(member) {
            version = change_host(&pool, &target, &spec, session).await?;
            weights.push("1".to_owned());
            continue;
        }
        let request = GetMemberRequest {
            project: session.project(),
            pool: pool.clone(),
            member: resolve(&pool, member, session).await?,
        };
        let response = session.client.members().get_member(session.request(request)).await;
        let current = check_response(response, || format!("{member} in pool {pool} was not drained"))?;
        ids.push(current.id);
        weights.push(current.weight.max(1).to_string());
        version = update(&pool, member, spec.clone(), 0, session).await?.version;
    }
    session.wait_until_applied(version, &wait).await?;
    for (member, weight) in members.iter().zip(&weights) {
        let hint = session.command(&["member", "update", &pool, member, "--weight", weight]);
        report(&format!("{member} gets no new requests; to use it again: {hint}"))?;
    }
    ensure_nodes_support(&pool, &wait, session).await?;
    let Some(timeout_s) = idle_timeout_s else { return Ok(()) };
    member_stats::wait_until_idle(&pool, &ids, timeout_s, session).await?;
    members.iter().try_for_each(|member| Ok(report(&format!("{member} is idle"))?))
}

enum Removal {
    /// Of a group, a host name or a bucket.
    Source(Box<PoolSpec>),
    Member(DeleteMemberRequest),
}

async fn removal(pool: &str, member: &str, session: &Session) -> Result<Removal> {
    if let Ok(target @ (Target::Group(..) | Target::Host(..) | Target::Bucket(_))) = Target::parse(member) {
        let remove_groups = Vec::from_iter(target.group());
        let remove_hosts = Vec::from_iter(target.host());
        let remove_bucket = target.bucket().unwrap_or_default().to_owned();
        let spec = PoolSpec { remove_groups, remove_hosts, remove_bucket, ..PoolSpec::default() };
        return Ok(Removal::Source(Box::new(spec)));
    }
    Ok(Removal::Member(DeleteMemberRequest {
        project: session.project(),
        pool: pool.to_owned(),
        member: resolve(pool, member, session).await?,
        expected_version: 0,
    }))
}

async fn remove(MemberSelection { pool, members, wait }: MemberSelection, session: &Session) -> Result<()> {
    parse::ensure_unique(&members)?;
    let mut removals = Vec::new();
    for member in &members {
        removals.push(removal(&pool, member, session).await?);
    }
    let calls = removals.iter().map(|removal| match removal {
        Removal::Source(spec) => {
            session.call("Pools/UpdatePool", &pool_request(&pool, (**spec).clone(), session))
        }
        Removal::Member(request) => session.call("Members/DeleteMember", request),
    });
    session.announce_all(calls.collect()).await;
    question::ask_deferred()?;
    let mut version = 0;
    for (removed_count, (member, removal)) in members.iter().zip(removals).enumerate() {
        let error_context =
            || format!("{member} was not removed from pool {pool}{}", partial_success_note(removed_count));
        version = match removal {
            Removal::Source(spec) => change_groups(&pool, *spec, session).await?,
            Removal::Member(request) => {
                let response = session.client.members().delete_member(session.request(request)).await;
                check_response(response, error_context)?.version
            }
        };
    }
    session.wait_until_applied(version, &wait).await?;
    members.iter().try_for_each(|member| Ok(report(&format!("removed {member}"))?))
}
