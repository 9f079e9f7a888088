//! Combines explicitly raised alarms with low-disk alarms, which are not stored in the log and clear
//! automatically.

use std::time::Duration;

use chainfire_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, alarm_request::AlarmAction, maintenance_client::MaintenanceClient,
};
use flaredb_raft::{GroupStatus, Role};
use tokio::time::timeout;
use tonic::Status;

use crate::{
    api::{Api, Origin},
    status,
};

/// Timeout for fetching the leader's alarms.
const TIMEOUT: Duration = Duration::from_secs(1);

impl Api {
    /// The alarms that this node knows of.
    pub(crate) fn known_alarms(&self, raft_status: &GroupStatus) -> Result<Vec<AlarmMember>, Status> {
        let mut alarms = self.store.alarms().map_err(status::unreadable)?;
        for member_id in short_of_space(raft_status) {
            add(&mut alarms, AlarmMember { member_id, alarm: AlarmType::Nospace.into() });
        }
        Ok(alarms)
    }

    /// The alarms known to this node or to the leader.
    pub(super) async fn all_alarms(&self) -> Result<Vec<AlarmMember>, Status> {
        let mut alarms = self.known_alarms(&self.hosted.group.status())?;
        for alarm in self.leaders_alarms().await {
            add(&mut alarms, alarm);
        }
        Ok(alarms)
    }

    /// Fetches the leader's alarms. Empty if this node is the leader, there is no leader, or the leader's
    /// version lacks support.
    async fn leaders_alarms(&self) -> Vec<AlarmMember> {
        let leader = if self.origin == Origin::Clients { self.leader() } else { Ok(None) };
        let Ok(Some(leader)) = leader else { return Vec::new() };
        let request = AlarmRequest { action: AlarmAction::Get.into(), ..AlarmRequest::default() };
        let result = timeout(TIMEOUT, async { MaintenanceClient::new(leader).alarm(request).await }).await;
        match result {
            Ok(Ok(response)) => response.into_inner().alarms,
            _ => Vec::new(),
        }
    }
}

fn add(alarms: &mut Vec<AlarmMember>, alarm: AlarmMember) {
    if !alarms.contains(&alarm) {
        alarms.push(alarm);
    }
}

/// The members that are low on disk space. A follower knows only its own state; the leader knows all.
fn short_of_space(raft_status: &GroupStatus) -> impl Iterator<Item = u64> {
    let is_known = |id| id == raft_status.node_id || raft_status.role == Role::Leader;
    raft_status
        .members
        .iter()
        .filter(move |member| member.short_of_space && is_known(member.id))
        .map(|member| member.id)
}
