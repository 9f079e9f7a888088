//! `chainfire members`: lists Raft members and gossip nodes in one table.

use std::collections::BTreeMap;

use anyhow::Result;
use chainfire_proto::{
    etcdserverpb::{
        MemberListRequest, StatusRequest, cluster_client::ClusterClient,
        maintenance_client::MaintenanceClient,
    },
    v1::{Member, MembersRequest, State, gossip_client::GossipClient},
};
use photon_runtime::output::{Row, remark};
use serde::Serialize;
use tonic::Code;

use super::{Options, connect::AuthChannel};
use crate::gossip::now_ms;

/// One node's Raft and gossip state.
#[derive(Debug, Default, Serialize)]
struct MemberRow {
    name: String,
    raft: Option<RaftInfo>,
    gossip: Option<GossipInfo>,
    #[serde(skip)]
    now_ms: u64,
}

#[derive(Debug, Serialize)]
struct RaftInfo {
    id: u64,
    role: &'static str,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
}

#[derive(Debug, Serialize)]
struct GossipInfo {
    id: u64,
    state: &'static str,
    address: String,
    generation: u64,
    since_ms: u64,
    zone: String,
    addresses: Vec<String>,
    services: Vec<String>,
}

impl Row for MemberRow {
    const COLUMNS: &'static [&'static str] =
        &["NAME", "RAFT", "GOSSIP", "SINCE", "ADDRESS", "ZONE", "SERVICES", "CLIENT-URLS"];

    fn cells(&self) -> Vec<String> {
        let raft = self.raft.as_ref();
        let gossip = self.gossip.as_ref();
        let or_dash =
            |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned());
        vec![
            self.name.clone(),
            or_dash(raft.map(|raft| raft.role.to_owned())),
            or_dash(gossip.map(|gossip| gossip.state.to_owned())),
            or_dash(
                gossip
                    .filter(|gossip| gossip.since_ms > 0)
                    .map(|gossip| age(self.now_ms.saturating_sub(gossip.since_ms))),
            ),
            or_dash(gossip.map(|gossip| gossip.address.clone())),
            or_dash(gossip.map(|gossip| gossip.zone.clone())),
            or_dash(gossip.map(|gossip| gossip.services.join(","))),
            or_dash(raft.map(|raft| raft.client_urls.join(","))),
        ]
    }
}

/// Lists the members known to the first node that responds.
pub(super) async fn run(options: &Options) -> Result<()> {
    let connect = &options.connect;
    let (raft, gossip) = connect
        .try_endpoints(async |_, channel| {
            Ok((
                fetch_raft_members(options, channel.clone()).await?,
                fetch_gossip_members(options, channel).await?,
            ))
        })
        .await?;
    if gossip.is_none() {
        remark("gossip is disabled on this node; set [gossip] listen to see which nodes are alive");
    }
    Ok(options.output.rows(&merge_rows(raft, gossip.unwrap_or_default()))?)
}

async fn fetch_raft_members(options: &Options, channel: AuthChannel) -> Result<Vec<(String, RaftInfo)>> {
    let connect = &options.connect;
    let list = connect.request(MemberListRequest::default());
    let list = ClusterClient::new(channel.clone()).member_list(list).await?.into_inner();
    let status =
        MaintenanceClient::new(channel).status(connect.request(StatusRequest {})).await?.into_inner();
    let role = |id: u64, learner: bool| match (id == status.leader, learner) {
        (true, _) => "leader",
        (_, true) => "learner",
        (_, false) => "voter",
    };
    let members = list.members.into_iter().map(|member| {
        let role = role(member.id, member.is_learner);
        let raft =
            RaftInfo { id: member.id, role, peer_urls: member.peer_ur_ls, client_urls: member.client_ur_ls };
        (member.name, raft)
    });
    Ok(members.collect())
}

/// Returns `None` if the node has gossip disabled.
async fn fetch_gossip_members(options: &Options, channel: AuthChannel) -> Result<Option<Vec<Member>>> {
    match GossipClient::new(channel).members(options.connect.request(MembersRequest {})).await {
        Ok(response) => Ok(Some(response.into_inner().members)),
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        Err(status) => Err(status.into()),
    }
}

/// Merges both lists by name into one row per node.
fn merge_rows(raft: Vec<(String, RaftInfo)>, gossip: Vec<Member>) -> Vec<MemberRow> {
    let now_ms = now_ms();
    let mut rows: BTreeMap<String, MemberRow> = BTreeMap::new();
    for (name, raft) in raft {
        rows.insert(name.clone(), MemberRow { name, raft: Some(raft), gossip: None, now_ms });
    }
    for member in gossip {
        // A member whose metadata has not arrived yet is listed by address.
        let name = if member.name.is_empty() { member.address.clone() } else { member.name.clone() };
        let row =
            rows.entry(name.clone()).or_insert_with(|| MemberRow { name, now_ms, ..MemberRow::default() });
        row.gossip = Some(gossip_info(member));
    }
    rows.into_values().collect()
}

fn gossip_info(member: Member) -> GossipInfo {
    GossipInfo {
        id: member.id,
        state: state_name(member.state()),
        address: member.address,
        generation: member.generation,
        since_ms: member.since_ms,
        zone: member.zone,
        addresses: member.addresses,
        services: member.services,
    }
}

pub(super) fn state_name(state: State) -> &'static str {
    match state {
        State::Unspecified => "unknown",
        State::Alive => "alive",
        State::Suspected => "suspected",
        State::Failed => "failed",
        State::Left => "left",
    }
}

/// Formats an age in its largest whole unit.
fn age(ms: u64) -> String {
    match ms / 1_000 {
        s @ 0..60 => format!("{s}s"),
        s @ 60..3_600 => format!("{}m", s / 60),
        s @ 3_600..86_400 => format!("{}h", s / 3_600),
        s => format!("{}d", s / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, address: &str) -> Member {
        Member {
            name: name.to_owned(),
            address: address.to_owned(),
            state: State::Alive.into(),
            ..Member::default()
        }
    }

    #[test]
    fn raft_and_gossip_members_merge_by_name() {
        let raft =
            |id| RaftInfo { id, role: "voter", peer_urls: vec![], client_urls: vec!["http://c".to_owned()] };
        let raft = vec![("db1".to_owned(), raft(1)), ("db2".to_owned(), raft(2))];
        let rows = merge_rows(raft, vec![member("db1", "a:1"), member("web1", "b:1"), member("", "c:1")]);
        let lines: Vec<_> = rows.iter().map(|row| row.cells().join(" ")).collect();
        assert_eq!(
            lines,
            [
                "c:1 - alive - c:1 - - -",
                "db1 voter alive - a:1 - - http://c",
                "db2 voter - - - - - http://c",
                "web1 - alive - b:1 - - -",
            ]
        );
    }

    #[test]
    fn age_uses_largest_whole_unit() {
        assert_eq!([0, 59_999, 60_000, 7_200_000, 172_800_000].map(age), ["0s", "59s", "1m", "2h", "2d"]);
    }
}
