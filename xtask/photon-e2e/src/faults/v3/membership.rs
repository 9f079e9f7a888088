//! Membership changes through the etcd API. A node is added as a learner before it starts, promoted once the
//! leader considers it caught up, and removed by its cluster-assigned member ID.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chainfire_proto::etcdserverpb::{
    Member as EtcdMember, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    cluster_client::ClusterClient,
};
use tonic::{Status, transport::Channel};

use super::{Program, V3, channel};
use crate::{
    faults::{
        cluster::{Cluster, Member},
        nemesis::MEMBERSHIP_TIMEOUT,
    },
    wait::wait_for,
};

/// The timeout per call, after which the next node is tried.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Adds a learner at the slot's address, and starts the node.
pub(super) async fn add_learner<P: Program>(cluster: &mut Cluster<V3<P>>, slot: usize) -> Result<u64> {
    let url = P::peer_url(slot);
    let is_member =
        |member_list: &[EtcdMember]| member_list.iter().any(|member| member.peer_ur_ls.contains(&url));
    let request = MemberAddRequest { peer_ur_ls: vec![url.clone()], is_learner: true };
    change_membership(cluster, is_member, async |mut client: ClusterClient<Channel>, _| {
        client.member_add(request.clone()).await.map(drop)
    })
    .await?;
    let member_list = members(cluster).await?;
    let new_member = member_list
        .iter()
        .find(|member| member.peer_ur_ls.contains(&url))
        .context("the new node is not a member")?;
    let id = P::new_node_id(new_member, cluster.next_id());
    let mut nodes = vec![Member { id, slot }];
    for slot in cluster.members() {
        nodes.push(Member { id: cluster.id(slot)?, slot });
    }
    cluster.provision_with_id(id, slot, &nodes)?;
    Ok(id)
}

pub(super) async fn promote<P: Program>(cluster: &Cluster<V3<P>>, id: u64) -> Result<()> {
    let is_voter = |member_list: &[EtcdMember]| {
        member_list.iter().any(|member| P::is_node(member, id) && !member.is_learner)
    };
    change_membership(cluster, is_voter, async |mut client: ClusterClient<Channel>, member_list| {
        match member_id::<P>(member_list, id) {
            Some(id) => client.member_promote(MemberPromoteRequest { id }).await.map(drop),
            None => Err(Status::not_found("the node has not published its name yet")),
        }
    })
    .await
}

pub(super) async fn remove<P: Program>(cluster: &Cluster<V3<P>>, id: u64) -> Result<()> {
    let is_removed = |member_list: &[EtcdMember]| !member_list.iter().any(|member| P::is_node(member, id));
    change_membership(cluster, is_removed, async |mut client: ClusterClient<Channel>, member_list| {
        match member_id::<P>(member_list, id) {
            Some(id) => client.member_remove(MemberRemoveRequest { id }).await.map(drop),
            None => Ok(()),
        }
    })
    .await
}

/// Returns the voters' node IDs. Fails if the cluster has an unknown voter.
pub(super) async fn voters<P: Program>(cluster: &Cluster<V3<P>>) -> Result<Vec<u64>> {
    let member_list = members(cluster).await?;
    let mut voters = Vec::new();
    for slot in cluster.members() {
        let id = cluster.id(slot)?;
        if member_list.iter().any(|member| P::is_node(member, id) && !member.is_learner) {
            voters.push(id);
        }
    }
    ensure!(
        voters.len() == member_list.iter().filter(|member| !member.is_learner).count(),
        "unknown voters: {member_list:?}"
    );
    Ok(voters)
}

fn member_id<P: Program>(member_list: &[EtcdMember], id: u64) -> Option<u64> {
    member_list.iter().find(|member| P::is_node(member, id)).map(|member| member.id)
}

/// Lists the members through the leader.
async fn members<P: Program>(cluster: &Cluster<V3<P>>) -> Result<Vec<EtcdMember>> {
    let (leader, _) = cluster.leader().await?;
    let mut client = ClusterClient::new(channel::<P>(leader, CALL_TIMEOUT)?);
    list(&mut client).await.context("cannot list the members")
}

async fn list(client: &mut ClusterClient<Channel>) -> Result<Vec<EtcdMember>, Status> {
    Ok(client.member_list(MemberListRequest { linearizable: true }).await?.into_inner().members)
}

/// Retries `change`, rotating through the nodes, until the member list satisfies `is_applied`. The list is
/// read before each attempt, because a failed attempt may have been committed.
async fn change_membership<P: Program>(
    cluster: &Cluster<V3<P>>,
    is_applied: impl Fn(&[EtcdMember]) -> bool,
    change: impl AsyncFn(ClusterClient<Channel>, &[EtcdMember]) -> Result<(), Status>,
) -> Result<()> {
    let channels: Vec<Channel> =
        cluster.members().into_iter().map(|slot| channel::<P>(slot, CALL_TIMEOUT)).collect::<Result<_>>()?;
    let mut rotation = channels.iter().cycle();
    let mut last_error = None;
    let result = wait_for("the members to change", MEMBERSHIP_TIMEOUT, async || {
        let mut client = ClusterClient::new(rotation.next()?.clone());
        let member_list =
            list(&mut client).await.inspect_err(|status| last_error = Some(status.clone())).ok()?;
        if is_applied(&member_list) {
            return Some(());
        }
        change(client, &member_list).await.inspect_err(|status| last_error = Some(status.clone())).ok()?;
        None
    })
    .await;
    result.with_context(|| format!("the last error was {last_error:?}"))
}
