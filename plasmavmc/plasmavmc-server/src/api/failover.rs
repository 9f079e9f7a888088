//! The API handler that reports which instances would fail over, and the same answer for snapshots.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use photon_records::Listed;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    self, ListProtectionRequest, ListProtectionResponse, ProtectionState, State, failover_server,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, wire};
use crate::{
    editor::{EditError, Stored},
    hosts::Host,
    metadata::{
        keys::Kind,
        records::{GroupRecord, InstanceRecord, Power, SnapshotRecord, SnapshotState, VolumeRecord},
    },
    standby::{Failover, Protection, Relocation, survives_failover},
};

#[tonic::async_trait]
impl failover_server::Failover for Api {
    async fn list_protection(
        &self,
        request: Request<ListProtectionRequest>,
    ) -> Result<Response<ListProtectionResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListProtectionRequest { project, page_size, page_token } = request.into_inner();
        // An older node assigns no standby nodes, so its instances would be pending forever.
        self.editor.lifecycle_features().require("the list of protected instances").await?;
        let fails_over = |record: &InstanceRecord| record.recovers && !record.is_going;
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Instance, &project), (page_size, &page_token), fails_over).await?;
        // The caller may have cordoned a node a moment ago.
        self.editor.hosts().refresh().await.map_err(EditError::from)?;
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        let mut instances = Vec::new();
        for instance in items {
            let status = observation.instance_status(instance.id, &instance.record);
            let relocation = Relocation::for_guest(status.state == State::Running);
            let answer = self.protection(&instance, &observation.hosts, relocation).await;
            let (state, node, reason) = match answer.map(|(protection, _)| protection) {
                Ok(Protection::Protected(node)) => (ProtectionState::Protected, node, String::new()),
                // Only a running guest makes progress.
                Ok(Protection::Pending(_)) if status.state != State::Running => {
                    let reason = "its replicas are synchronized only while it runs".to_owned();
                    (ProtectionState::Unprotected, String::new(), reason)
                }
                Ok(Protection::Pending(node)) => (ProtectionState::Pending, node, String::new()),
                Ok(Protection::Unprotected(reason)) => (ProtectionState::Unprotected, String::new(), reason),
                // The instance was deleted after it was listed.
                Err(EditError::Missing { .. }) => continue,
                Err(error) => return Err(error.into()),
            };
            instances.push(v1::Protection {
                instance_id: instance.id.to_string(),
                name: instance.record.name,
                state: state.into(),
                node,
                reason,
                percent: status.percent.into(),
            });
        }
        Ok(Response::new(ListProtectionResponse { instances, next_page_token }))
    }
}

/// An instance's protection, and the disks that it was derived from.
type Answer = (Protection, Vec<Stored<VolumeRecord>>);

impl Api {
    /// Converts snapshots to messages that say whether they would survive a failover.
    pub(super) async fn with_protection(
        &self,
        snapshots: Vec<Stored<SnapshotRecord>>,
    ) -> Result<Vec<v1::Snapshot>, EditError> {
        let mut answers = BTreeMap::new();
        let mut messages = Vec::new();
        for snapshot in snapshots {
            let Stored { project, id, record, .. } = &snapshot;
            let is_ready = record.state == SnapshotState::Ready;
            if is_ready && !answers.contains_key(&record.instance) {
                let answer = match self.protection_of(project, record.instance).await {
                    // The instance was deleted after its snapshot was read.
                    Err(EditError::Missing { .. }) => None,
                    answer => answer?,
                };
                answers.insert(record.instance, answer);
            }
            let state = match answers.get(&record.instance).and_then(Option::as_ref).filter(|_| is_ready) {
                None => ProtectionState::Unspecified,
                Some((Protection::Protected(_), volumes))
                    if survives_failover(
                        *id,
                        record,
                        volumes.iter().map(|volume| (volume.id, &volume.record)),
                    ) =>
                {
                    ProtectionState::Protected
                }
                Some(_) => ProtectionState::Unprotected,
            };
            messages.push(v1::Snapshot { protection: state.into(), ..wire::snapshot(snapshot) });
        }
        Ok(messages)
    }

    /// Returns `None` for an instance that does not fail over.
    async fn protection_of(&self, project: &str, id: Uuid) -> Result<Option<Answer>, EditError> {
        let instance: Stored<InstanceRecord> = self.editor.get(Kind::Instance, project, id).await?;
        if !instance.record.recovers {
            return Ok(None);
        }
        let hosts = self.editor.hosts().all().await?;
        let relocation = Relocation::for_guest(instance.record.power == Power::Running);
        self.protection(&instance, &hosts, relocation).await.map(Some)
    }

    async fn protection(
        &self,
        instance: &Stored<InstanceRecord>,
        hosts: &BTreeMap<String, Host>,
        relocation: Relocation,
    ) -> Result<Answer, EditError> {
        let Stored { project, id, record, .. } = instance;
        let Some(own) = hosts.get(&record.machine) else {
            return Ok((Protection::Unprotected(format!("there is no node {}", record.machine)), Vec::new()));
        };
        let volumes = record.disks.iter().map(|disk| self.editor.get(Kind::Volume, project, disk.volume));
        let volumes: Vec<Stored<VolumeRecord>> = try_join_all(volumes).await?;
        let group = match record.group {
            Some(group) => Some(self.editor.get::<GroupRecord>(Kind::Group, project, group).await?.record),
            None => None,
        };
        let failover = Failover {
            id: *id,
            record,
            volumes: volumes.iter().map(|volume| (volume.id, &volume.record)).collect(),
            group: group.as_ref(),
            source: &own.reservations,
            hosts,
        };
        Ok((failover.protection(relocation), volumes))
    }
}
