//! Adds or removes one voter of FlareDB and ChainFire, without ever losing quorum.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use chainfire_proto::etcdserverpb::{Member, MemberRemoveRequest, cluster_client::ClusterClient};
use futures::future::join_all;
use photon_cluster::Absence;
use photon_projects::Machine;
use tokio::time::sleep;

use super::{TargetNode, absences, is_listening};
use crate::{
    connect::{Credentials, chainfire::list_members, request},
    failure::Misuse,
};

const CHAINFIRE_PEER_PORT: u16 = 7401;
/// How long to wait for a new voter. After the timeout, the promotion continues in the background.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Makes a standby node a voter.
pub(super) async fn promote(target: &TargetNode<'_>) -> Result<()> {
    let node = &target.node;
    if node.may_vote && !is_listening(node.address, CHAINFIRE_PEER_PORT).await {
        bail!("{} does not answer at {}; start it first: photon up", node.name, node.address);
    }
    ensure!(
        absences::read(target.access).await?.of(node).is_none(),
        Misuse(format!("{0} is in maintenance; first: photon node maintenance {0} --cancel", node.name))
    );
    target.editor.promote_machine(node).await?;
    wait_until_promoted(node, target).await
}

/// Waits until a node is a voter in both FlareDB and ChainFire.
pub(super) async fn wait_until_promoted(node: &Machine, target: &TargetNode<'_>) -> Result<()> {
    let name = &node.name;
    let started = Instant::now();
    target.access.reporter.remark(&format!("waiting until {name} has the data of FlareDB and ChainFire"));
    let database = target.access.database()?.cluster();
    let is_voter = async || {
        let flaredb_members = database.members().await?;
        let members = members(target).await?;
        let in_flaredb = flaredb_members.iter().any(|member| member.node_id == node.number && member.voter);
        anyhow::Ok(in_flaredb && find_member(node, &members).is_some_and(|member| !member.is_learner))
    };
    while !is_voter().await.unwrap_or(false) {
        if started.elapsed() > PROMOTION_TIMEOUT {
            bail!(
                "{name} has not caught up after {} s, and continues in the background; check the output of `photon up` on that node, or `journalctl -u photon-promote`",
                PROMOTION_TIMEOUT.as_secs()
            );
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(target.access.reporter.result(&format!("{name} holds the data of FlareDB and ChainFire"))?)
}

/// Returns the first standby node that is reachable and not in maintenance.
pub(super) async fn successor<'a>(target: &'a TargetNode<'_>) -> Result<Option<&'a Machine>> {
    let absences = absences::read(target.access).await?;
    let is_standby = |other: &&Machine| other.may_vote && !other.voter && absences.of(other).is_none();
    let standbys: Vec<_> = target.others.iter().filter(is_standby).collect();
    let probes =
        join_all(standbys.iter().map(|other| is_listening(other.address, CHAINFIRE_PEER_PORT))).await;
    Ok(standbys.into_iter().zip(probes).find_map(|(other, is_up)| is_up.then_some(other)))
}

/// Removes a node from the membership of both clusters, whether or not it is running.
pub(super) async fn remove_voter(target: &TargetNode<'_>) -> Result<()> {
    ensure!(
        target.others.iter().any(|other| other.voter),
        Misuse(
            "no other node holds the data of FlareDB and ChainFire; add one first: photon token create --join --voter".to_owned(),
        )
    );
    // The entry lapses with the node's record.
    absences::begin(target, Absence::Removal).await?;
    let database = target.access.database()?.cluster();
    if database.members().await?.iter().any(|member| member.node_id == target.node.number) {
        database.remove(target.node.number).await?;
    }
    leave_chainfire(target).await
}

/// Removes the node's ChainFire member through another member, because the node itself may be down.
async fn leave_chainfire(target: &TargetNode<'_>) -> Result<()> {
    let members = members(target).await?;
    let Some(&Member { id, .. }) = find_member(&target.node, &members) else { return Ok(()) };
    let credentials = Credentials::read(&target.access.context)?;
    let endpoints = members.iter().filter(|member| member.id != id).flat_map(|member| &member.client_ur_ls);
    let mut last_error = None;
    for endpoint in endpoints {
        let mut cluster = ClusterClient::new(credentials.channel(endpoint)?);
        match cluster.member_remove(request(MemberRemoveRequest { id }, target.access.timeout())).await {
            Ok(_) => return Ok(()),
            Err(status) => last_error = Some(status),
        }
    }
    Err(last_error.context("ChainFire has no other node")?)
        .context("ChainFire did not remove the node's member")
}

async fn members(target: &TargetNode<'_>) -> Result<Vec<Member>> {
    let credentials = Credentials::read(&target.access.context)?;
    list_members(&credentials, &target.access.context.chainfire_endpoints, target.access.timeout()).await
}

fn find_member<'a>(node: &Machine, members: &'a [Member]) -> Option<&'a Member> {
    let peer_url = format!("https://{}", SocketAddr::new(node.address, CHAINFIRE_PEER_PORT));
    members.iter().find(|member| member.peer_ur_ls.contains(&peer_url))
}
