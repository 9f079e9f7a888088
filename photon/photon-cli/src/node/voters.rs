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

use super::Meant;
use crate::{
    cluster,
    connect::{Credentials, request},
    failure::Misuse,
    outcome::report,
    output::remark,
    project,
};

/// Where the nodes of FlareDB and of ChainFire are called by their peers, on every voter.
const DATABASE: u16 = 7001;
const PEERS: u16 = 7401;
/// A machine that takes no connection in so long is away.
const THERE_WITHIN: Duration = Duration::from_secs(2);
/// How long a new voter is waited for. It goes on by itself.
const PROMOTED_WITHIN: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// `photon node promote`
pub(super) async fn promote(meant: &Meant<'_>) -> Result<()> {
    let machine = &meant.machine;
    if machine.may_vote && !listens(machine, PEERS).await {
        bail!("{} does not answer at {}; start it first: photon up", machine.name, machine.address);
    }
    meant.editor.promote_machine(machine).await?;
    until_promoted(machine, meant).await
}

/// Waits until a machine votes in both clusters.
pub(super) async fn until_promoted(machine: &Machine, meant: &Meant<'_>) -> Result<()> {
    let (name, started) = (&machine.name, Instant::now());
    remark(&format!("waiting until {name} has the data of FlareDB and ChainFire"));
    let database = project::database(meant.context, meant.timeout_s)?.cluster();
    let votes = async || {
        let (nodes, members) = (database.members().await?, members(meant).await?);
        let in_flaredb = nodes.iter().any(|node| node.node_id == machine.number && node.voter);
        anyhow::Ok(in_flaredb && member_of(machine, &members).is_some_and(|member| !member.is_learner))
    };
    while !votes().await.unwrap_or(false) {
        if started.elapsed() > PROMOTED_WITHIN {
            bail!(
                "{name} does not have it after {} s, and continues in the background; see what `photon up` says there, or `journalctl -u photon-promote`",
                PROMOTED_WITHIN.as_secs()
            );
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(report(&format!("{name} holds the data of FlareDB and ChainFire"))?)
}

/// The first machine that stands by and runs.
pub(super) async fn successor<'a>(meant: &'a Meant<'_>) -> Option<&'a Machine> {
    let standing: Vec<_> = meant.others.iter().filter(|other| other.may_vote && !other.voter).collect();
    let run = join_all(standing.iter().map(|other| listens(other, PEERS))).await;
    standing.into_iter().zip(run).find_map(|(other, runs)| runs.then_some(other))
}

/// How many other voters there are, and which of them are away.
pub(super) async fn others<'a>(meant: &'a Meant<'_>) -> (usize, Vec<&'a str>) {
    let voters: Vec<_> = meant.others.iter().filter(|other| other.voter).collect();
    let run = voters.iter().map(async |it| listens(it, DATABASE).await && listens(it, PEERS).await);
    let away = voters.iter().zip(join_all(run).await).filter(|(_, runs)| !runs);
    let away: Vec<_> = away.map(|(voter, _)| voter.name.as_str()).collect();
    (voters.len(), away)
}

/// Takes a machine's nodes out of both clusters, whether they run or not.
pub(super) async fn dismiss(meant: &Meant<'_>) -> Result<()> {
    let (voters, away) = others(meant).await;
    check_quorum(&meant.machine.name, voters, &away)?;
    let database = project::database(meant.context, meant.timeout_s)?.cluster();
    if database.members().await?.iter().any(|member| member.node_id == meant.machine.number) {
        database.remove(meant.machine.number).await?;
    }
    leave_chainfire(meant).await
}

/// Pure: whether the cloud works with so many other voters, of which these are away.
fn check_quorum(name: &str, others: usize, away: &[&str]) -> Result<(), Misuse> {
    if others == 0 {
        return Err(Misuse(
            "no other node holds the data of FlareDB and ChainFire; add one first: photon token create --join --voter".to_owned(),
        ));
    }
    if 2 * away.len() >= others {
        return Err(Misuse(format!(
            "without {name}, too few nodes that hold the data of FlareDB and ChainFire would run; first start or remove {}",
            away.join(" or ")
        )));
    }
    Ok(())
}

/// Has another node of ChainFire remove that of a machine, which may be dead.
async fn leave_chainfire(meant: &Meant<'_>) -> Result<()> {
    let members = members(meant).await?;
    let Some(&Member { id, .. }) = member_of(&meant.machine, &members) else { return Ok(()) };
    let credentials = Credentials::read(meant.context)?;
    let others = members.iter().filter(|member| member.id != id).flat_map(|member| &member.client_ur_ls);
    let mut failed = None;
    for endpoint in others {
        let mut cluster = ClusterClient::new(credentials.caller(endpoint)?);
        match cluster.member_remove(request(MemberRemoveRequest { id }, meant.timeout())).await {
            Ok(_) => return Ok(()),
            Err(status) => failed = Some(status),
        }
    }
    Err(failed.context("ChainFire has no other node")?).context("ChainFire has not removed the node's node")
}

async fn members(meant: &Meant<'_>) -> Result<Vec<Member>> {
    let credentials = Credentials::read(meant.context)?;
    cluster::members(&credentials, &meant.context.chainfire_endpoints, meant.timeout()).await
}

fn member_of<'a>(machine: &Machine, members: &'a [Member]) -> Option<&'a Member> {
    let own = format!("https://{}", SocketAddr::new(machine.address, PEERS));
    members.iter().find(|member| member.peer_ur_ls.contains(&own))
}

pub(super) async fn listens(machine: &Machine, port: u16) -> bool {
    matches!(timeout(THERE_WITHIN, TcpStream::connect((machine.address, port))).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_goes_only_if_most_of_the_others_run() {
        for (others, away, may) in
            [(0, 0, false), (1, 0, true), (2, 0, true), (2, 1, false), (3, 1, true), (4, 2, false)]
        {
            assert_eq!(check_quorum("m1", others, &vec!["m2"; away]).is_ok(), may, "{others} {away}");
        }
        assert!(check_quorum("m1", 2, &["m3"]).unwrap_err().0.ends_with("first start or remove m3"));
    }
}
