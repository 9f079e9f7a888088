//! `photon lb member`: the servers that answer.

use std::net::SocketAddr;

use anyhow::Result;
use clap::{Args, Subcommand};
use fiberlb_proto::v1::{
    CreateMemberRequest, DeleteMemberRequest, GetMemberRequest, GetPoolRequest, ListMembersRequest, Member,
    MemberSpec, PoolSpec, UpdateMemberRequest, UpdatePoolRequest,
};
use photon_runtime::output::remark;
use tonic::Status;

use super::{
    Session, after, all, answer,
    change::{State, Terms, Wait},
    member_stats, parse,
    rows::MemberRow,
    target::Target,
};
use crate::{failure::Misuse, outcome::report};

/// Subcommands for members.
#[derive(Debug, Subcommand)]
pub(super) enum MemberVerb {
    /// Add members to a pool, wait until all nodes apply the change, and report members that receive no traffic.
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
        which: Which,
        /// Wait until no node has a request or connection in progress to these members.
        #[arg(long, conflicts_with = "no_wait")]
        until_idle: bool,
        /// How long --until-idle waits before it fails.
        #[arg(long, value_name = "SECONDS", default_value_t = 300, requires = "until_idle")]
        idle_timeout_s: u64,
    },
    /// Show active and total requests, errors and latency per member, summed over all nodes.
    Stats {
        /// Pool name or ID.
        pool: String,
    },
    /// Remove members from a pool. In-flight requests complete.
    Remove(Which),
}

/// New members.
#[derive(Debug, Args)]
pub(super) struct Add {
    /// Pool name or ID. A load balancer's first pool has the load balancer's name.
    pool: String,
    /// Backend servers, as IP:PORT or HOST:PORT, or guests: instance:NAME:PORT, port:NAME:PORT, group:NAME:PORT, ADDRESS:PORT@SUBNET.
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
    /// Member address and port, or ID.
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
    #[command(flatten)]
    terms: Terms,
}

/// Some members of a pool.
#[derive(Debug, Args)]
pub(super) struct Which {
    /// Pool name or ID.
    pool: String,
    /// Members, by address and port, ID, or the form used to add them.
    #[arg(value_name = "MEMBER", required = true)]
    members: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

/// With where it is checked, if that is somewhere else.
fn checked(spec: MemberSpec, at: Option<SocketAddr>) -> MemberSpec {
    let (address, port) = (at.map(|at| at.ip().to_string()), at.map(|at| at.port().into()));
    MemberSpec { monitor_address: address, monitor_port: port, ..spec }
}

/// Carries out a verb on members.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: MemberVerb, session: &Session) -> Result<()> {
    match verb {
        MemberVerb::Add(wanted) => add(wanted, session).await,
        MemberVerb::List { pool } => {
            let rows: Vec<_> = all_of(&pool, session).await?.into_iter().map(MemberRow::from).collect();
            Ok(session.output.rows(&rows)?)
        }
        MemberVerb::Update(wanted) => {
            let Update { pool, member, weight, backup, check_at, tls_server_name, state, terms } = wanted;
            let admin_state_up = state.map(State::admin_state_up);
            let spec =
                MemberSpec { weight, backup, admin_state_up, tls_server_name, ..MemberSpec::default() };
            let updated = update(&pool, &member, checked(spec, check_at), terms.if_version, session).await?;
            session.until_served(updated.version, &terms.wait).await?;
            session.output.row(&MemberRow::from(updated))?;
            ensure_read(&pool, &terms.wait, session).await
        }
        MemberVerb::Stats { pool } => member_stats::run(&pool, session).await,
        MemberVerb::Drain { which, until_idle, idle_timeout_s } => {
            drain(which, until_idle.then_some(idle_timeout_s), session).await
        }
        MemberVerb::Remove(which) => remove(which, session).await,
    }
}

async fn add(wanted: Add, session: &Session) -> Result<()> {
    let Add { pool, members, weight, backup, check_at, tls_server_name, wait } = wanted;
    parse::once(&members)?;
    let (mut rows, mut version) = (Vec::new(), 0);
    let add_groups: Vec<_> = members.iter().filter_map(Target::group).collect();
    let add_hosts: Vec<_> = members.iter().filter_map(Target::host).collect();
    let has_groups = !add_groups.is_empty();
    if has_groups || !add_hosts.is_empty() {
        if weight.is_some() || backup || check_at.is_some() || tls_server_name.is_some() {
            return Err(Misuse(
                "a group or host name is added without options; `photon lb member update` changes its members".to_owned(),
            )
            .into());
        }
        version =
            change_groups(&pool, PoolSpec { add_groups, add_hosts, ..PoolSpec::default() }, session).await?;
        let of_groups = all_of(&pool, session).await?.into_iter().filter(|member| {
            (has_groups && !member.group_id.is_empty())
                || members.iter().any(|target| target.host().is_some() && target.matches(member))
        });
        rows.extend(of_groups.map(MemberRow::from));
    }
    for (address, spec) in members.iter().filter_map(|target| Some((target, target.member()?))) {
        let (backup, tls_server_name) = (Some(backup), tls_server_name.clone());
        let spec = MemberSpec { weight, backup, tls_server_name, ..checked(spec, check_at) };
        let (project, pool) = (session.project(), pool.clone());
        let request = CreateMemberRequest { project, pool: pool.clone(), spec: Some(spec) };
        let created = session.client.members().create_member(session.request(request)).await;
        let created =
            answer(created, || format!("{address} was not added to pool {pool}{}", after(rows.len())))?;
        version = created.version;
        rows.push(MemberRow::from(created));
    }
    session.until_served(version, &wait).await?;
    session.output.rows(&rows)?;
    if wait.no_wait { Ok(()) } else { tell_of(&rows, &pool, session).await }
}

/// The id of a pool's load balancer, without which `what` is not known.
async fn balancer(pool: &str, what: &str, session: &Session) -> Result<String> {
    let request = GetPoolRequest { project: session.project(), pool: pool.to_owned() };
    let found = session.client.pools().get_pool(session.request(request)).await;
    Ok(answer(found, || format!("could not check {what}"))?.load_balancer_id)
}

/// Makes sure that no machine is too old for what was changed of members, if that is waited for.
async fn ensure_read(pool: &str, wait: &Wait, session: &Session) -> Result<()> {
    if wait.no_wait {
        return Ok(());
    }
    let what = "whether all nodes support the saved change";
    session.ensure_read(&balancer(pool, what, session).await?, wait).await
}

/// Says which of the new members get no requests, and why.
async fn tell_of(new: &[MemberRow], pool: &str, session: &Session) -> Result<()> {
    let balancer = balancer(pool, "whether the new members get requests", session).await?;
    let shown = session.first_status(&balancer).await?;
    let ids: Vec<&str> = new.iter().map(|row| row.id.as_str()).collect();
    shown.complaints(&ids).iter().for_each(|complaint| remark(complaint));
    Ok(())
}

async fn all_of(pool: &str, session: &Session) -> Result<Vec<Member>> {
    all(async |page_token| {
        let (project, pool) = (session.project(), pool.to_owned());
        let request = ListMembersRequest { project, pool: pool.clone(), page_size: 0, page_token };
        let listed = session.client.members().list_members(session.request(request)).await;
        let page = answer(listed, || format!("the members of pool {pool} cannot be listed"))?;
        Ok((page.members, page.next_page_token))
    })
    .await
}

async fn matching(pool: &str, target: &Target, session: &Session) -> Result<Vec<Member>> {
    Ok(all_of(pool, session).await?.into_iter().filter(|member| target.matches(member)).collect())
}

/// Replaces each host name by all of its addresses.
async fn expand_hosts(pool: &str, members: Vec<String>, session: &Session) -> Result<Vec<String>> {
    let mut expanded = Vec::new();
    for member in members {
        let found = match Target::parse(&member) {
            Ok(host @ Target::Host(..)) => matching(pool, &host, session).await?,
            _ => Vec::new(),
        };
        expanded.extend(found.is_empty().then_some(member));
        expanded.extend(found.into_iter().map(|found| MemberRow::from(found).seat()));
    }
    Ok(expanded)
}

/// What the API calls a member that was named as it was added.
async fn resolve(pool: &str, member: &str, session: &Session) -> Result<String> {
    Ok(match Target::parse(member) {
        Ok(Target::InSubnet(address, _)) => address.to_string(),
        Ok(target @ (Target::Instance(..) | Target::Port(..) | Target::Host(..))) => {
            let next = session.command(&["member", "list", pool]);
            match &matching(pool, &target, session).await?[..] {
                [] => {
                    return Err(Status::not_found(format!(
                        "pool {pool} has no member {member}; see: {next}"
                    ))
                    .into());
                }
                [_, _, ..] if target.host().is_some() => {
                    return Err(
                        Misuse(format!("{member} has several addresses; name one from: {next}")).into()
                    );
                }
                [found, ..] => found.id.clone(),
            }
        }
        _ => member.to_owned(),
    })
}

/// Adds or removes groups and host names; returns the pool's new version.
async fn change_groups(pool: &str, spec: PoolSpec, session: &Session) -> Result<u64> {
    let request = UpdatePoolRequest {
        project: session.project(),
        pool: pool.to_owned(),
        spec: Some(spec),
        expected_version: 0,
    };
    let updated = session.client.pools().update_pool(session.request(request)).await;
    Ok(answer(updated, || format!("the members of pool {pool} were not changed"))?.version)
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
    let updated = session.client.members().update_member(session.request(request)).await;
    answer(updated, || format!("{member} in pool {pool} was not changed"))
}

async fn drain(
    Which { pool, members, wait }: Which,
    idle_timeout_s: Option<u64>,
    session: &Session,
) -> Result<()> {
    let (members, mut ids) = (expand_hosts(&pool, members, session).await?, Vec::new());
    let (mut weights, mut version) = (Vec::new(), 0);
    for member in &members {
        let request = GetMemberRequest {
            project: session.project(),
            pool: pool.clone(),
            member: resolve(&pool, member, session).await?,
        };
        let before = session.client.members().get_member(session.request(request)).await;
        let before = answer(before, || format!("{member} in pool {pool} was not drained"))?;
        ids.push(before.id);
        weights.push(before.weight.max(1).to_string());
        let spec = MemberSpec { weight: Some(0), ..MemberSpec::default() };
        version = update(&pool, member, spec, 0, session).await?.version;
    }
    session.until_served(version, &wait).await?;
    for (member, weight) in members.iter().zip(&weights) {
        let next = session.command(&["member", "update", &pool, member, "--weight", weight]);
        report(&format!("{member} gets no new requests; to use it again: {next}"))?;
    }
    ensure_read(&pool, &wait, session).await?;
    let Some(timeout_s) = idle_timeout_s else { return Ok(()) };
    member_stats::until_idle(&pool, &ids, timeout_s, session).await?;
    members.iter().try_for_each(|member| Ok(report(&format!("{member} is idle"))?))
}

async fn remove(Which { pool, members, wait }: Which, session: &Session) -> Result<()> {
    parse::once(&members)?;
    let mut version = 0;
    for (removed, member) in members.iter().enumerate() {
        if let Ok(target @ (Target::Group(..) | Target::Host(..))) = Target::parse(member) {
            let (remove_groups, remove_hosts) =
                (Vec::from_iter(target.group()), Vec::from_iter(target.host()));
            version = change_groups(
                &pool,
                PoolSpec { remove_groups, remove_hosts, ..PoolSpec::default() },
                session,
            )
            .await?;
            continue;
        }
        let request = DeleteMemberRequest {
            project: session.project(),
            pool: pool.clone(),
            member: resolve(&pool, member, session).await?,
            expected_version: 0,
        };
        let deleted = session.client.members().delete_member(session.request(request)).await;
        let what = || format!("{member} was not removed from pool {pool}{}", after(removed));
        version = answer(deleted, what)?.version;
    }
    session.until_served(version, &wait).await?;
    members.iter().try_for_each(|member| Ok(report(&format!("removed {member}"))?))
}
