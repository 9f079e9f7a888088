//! Alarms: those that somebody has raised, and a want of space, which ends by itself and is in no log.

use std::time::Duration;

use chainfire_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, alarm_request::AlarmAction, maintenance_client::MaintenanceClient,
};
use flaredb_raft::{GroupStatus, Role};
use tokio::time::timeout;
use tonic::Status;

use crate::{
    api::{Api, From},
    status,
};

/// How long the leader may take to say whom it knows to be short of space.
const TIMEOUT: Duration = Duration::from_secs(1);

impl Api {
    /// The alarms that this node knows of.
    pub(crate) fn known_alarms(&self, known: &GroupStatus) -> Result<Vec<AlarmMember>, Status> {
        let mut alarms = self.store.alarms().map_err(status::unreadable)?;
        for member_id in short_of_space(known) {
            add(&mut alarms, AlarmMember { member_id, alarm: AlarmType::Nospace.into() });
        }
        Ok(alarms)
    }

    /// The alarms that this node knows of, and the leader.
    pub(super) async fn all_alarms(&self) -> Result<Vec<AlarmMember>, Status> {
        let mut alarms = self.known_alarms(&self.hosted.group.status())?;
        for alarm in self.leaders_alarms().await {
            add(&mut alarms, alarm);
        }
        Ok(alarms)
    }

    /// Nothing where this node leads, where nobody does, and where the leader is of a version that does not tell.
    async fn leaders_alarms(&self) -> Vec<AlarmMember> {
        let leader = if self.from == From::Clients { self.leader() } else { Ok(None) };
        let Ok(Some(leader)) = leader else { return Vec::new() };
        let all = AlarmRequest { action: AlarmAction::Get.into(), ..AlarmRequest::default() };
        let asked = timeout(TIMEOUT, async { MaintenanceClient::new(leader).alarm(all).await }).await;
        match asked {
            Ok(Ok(answer)) => answer.into_inner().alarms,
            _ => Vec::new(),
        }
    }
}

fn add(alarms: &mut Vec<AlarmMember>, alarm: AlarmMember) {
    if !alarms.contains(&alarm) {
        alarms.push(alarm);
    }
}

/// The members whose disks are full or about to be. A node knows that of itself, and of the others while it leads.
fn short_of_space(known: &GroupStatus) -> impl Iterator<Item = u64> {
    let is_known = |id| id == known.node_id || known.role == Role::Leader;
    known
        .members
        .iter()
        .filter(move |member| member.short_of_space && is_known(member.id))
        .map(|member| member.id)
}
