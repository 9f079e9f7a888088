//! Adds or removes one voter of FlareDB and ChainFire, without ever losing quorum.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use chainfire_proto::etcdserverpb::{Member, MemberRemoveRequest, cluster_client::ClusterClient};
use futures::future::join_all;
use photon_projects::Machine;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::TargetNode;
use crate::{
    cluster,
    connect::{Credentials, request},
    failure::Misuse,
    outcome::report,
    output::remark,
    project,
};

/// The port on which FlareDB listens for its peers on every voter.
const FLAREDB_PEER_PORT: u16 = 7001;
const CHAINFIRE_PEER_PORT: u16 = 7401;
/// A node that does not accept a connection within this time counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a new voter. After the timeout, the promotion continues in the background.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs `photon node promote`.
pub(super) async fn promote(target: &TargetNode<'_>) -> Result<()> {
    let node = &target.node;
    if node.may_vote && !is_listening(node, CHAINFIRE_PEER_PORT).await {
        bail!("{} does not answer at {}; start it first: photon up", node.name, node.address);
    }
    target.editor.promote_machine(node).await?;
    wait_until_promoted(node, target).await
}

/// Waits until a node is a voter in both FlareDB and ChainFire.
pub(super) async fn wait_until_promoted(node: &Machine, target: &TargetNode<'_>) -> Result<()> {
    let name = &node.name;
    let started = Instant::now();
    remark(&format!("waiting until {name} has the data of FlareDB and ChainFire"));
    let database = project::database(target.context, target.timeout_s)?.cluster();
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
    Ok(report(&format!("{name} holds the data of FlareDB and ChainFire"))?)
}

/// Returns the first standby node that is reachable.
pub(super) async fn successor<'a>(target: &'a TargetNode<'_>) -> Option<&'a Machine> {
    let standbys: Vec<_> = target.others.iter().filter(|other| other.may_vote && !other.voter).collect();
    let probes = join_all(standbys.iter().map(|other| is_listening(other, CHAINFIRE_PEER_PORT))).await;
    standbys.into_iter().zip(probes).find_map(|(other, is_up)| is_up.then_some(other))
}

/// Returns the number of other voters and the names of the unreachable ones.
pub(super) async fn probe_other_voters<'a>(target: &'a TargetNode<'_>) -> (usize, Vec<&'a str>) {
    let voters: Vec<_> = target.others.iter().filter(|other| other.voter).collect();
    let probes = voters.iter().map(async |voter| {
        is_listening(voter, FLAREDB_PEER_PORT).await && is_listening(voter, CHAINFIRE_PEER_PORT).await
    });
    let unreachable = voters.iter().zip(join_all(probes).await).filter(|(_, is_up)| !is_up);
    let unreachable: Vec<_> = unreachable.map(|(voter, _)| voter.name.as_str()).collect();
    (voters.len(), unreachable)
}

/// Removes a node from the membership of both clusters, whether or not it is running.
pub(super) async fn remove_voter(target: &TargetNode<'_>) -> Result<()> {
    let (voters, unreachable) = probe_other_voters(target).await;
    check_quorum(&target.node.name, voters, &unreachable)?;
    let database = project::database(target.context, target.timeout_s)?.cluster();
    if database.members().await?.iter().any(|member| member.node_id == target.node.number) {
        database.remove(target.node.number).await?;
    }
    leave_chainfire(target).await
}

/// Checks that a majority of the remaining voters is reachable.
fn check_quorum(name: &str, other_voters: usize, unreachable: &[&str]) -> Result<(), Misuse> {
    if other_voters == 0 {
        return Err(Misuse(
            "no other node holds the data of FlareDB and ChainFire; add one first: photon token create --join --voter".to_owned(),
        ));
    }
    if 2 * unreachable.len() >= other_voters {
        return Err(Misuse(format!(
            "without {name}, too few nodes that hold the data of FlareDB and ChainFire would run; first start or remove {}",
            unreachable.join(" or ")
        )));
    }
    Ok(())
}

/// Removes the node's ChainFire member through another member, because the node itself may be down.
async fn leave_chainfire(target: &TargetNode<'_>) -> Result<()> {
    let members = members(target).await?;
    let Some(&Member { id, .. }) = find_member(&target.node, &members) else { return Ok(()) };
    let credentials = Credentials::read(target.context)?;
    let endpoints = members.iter().filter(|member| member.id != id).flat_map(|member| &member.client_ur_ls);
    let mut last_error = None;
    for endpoint in endpoints {
        let mut cluster = ClusterClient::new(credentials.channel(endpoint)?);
        match cluster.member_remove(request(MemberRemoveRequest { id }, target.timeout())).await {
            Ok(_) => return Ok(()),
            Err(status) => last_error = Some(status),
        }
    }
    Err(last_error.context("ChainFire has no other node")?)
        .context("ChainFire did not remove the node's member")
}

async fn members(target: &TargetNode<'_>) -> Result<Vec<Member>> {
    let credentials = Credentials::read(target.context)?;
    cluster::list_members(&credentials, &target.context.chainfire_endpoints, target.timeout()).await
}

fn find_member<'a>(node: &Machine, members: &'a [Member]) -> Option<&'a Member> {
    let peer_url = format!("https://{}", SocketAddr::new(node.address, CHAINFIRE_PEER_PORT));
    members.iter().find(|member| member.peer_ur_ls.contains(&peer_url))
}

pub(super) async fn is_listening(node: &Machine, port: u16) -> bool {
    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect((node.address, port))).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_requires_majority_of_remaining_voters() {
        for (others, unreachable, is_allowed) in
            [(0, 0, false), (1, 0, true), (2, 0, true), (2, 1, false), (3, 1, true), (4, 2, false)]
        {
            assert_eq!(
                check_quorum("m1", others, &vec!["m2"; unreachable]).is_ok(),
                is_allowed,
                "{others} {unreachable}"
            );
        }
        assert!(check_quorum("m1", 2, &["m3"]).unwrap_err().0.ends_with("first start or remove m3"));
    }
}
