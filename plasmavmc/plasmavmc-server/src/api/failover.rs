//! The API handler that reports which instances would fail over.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use photon_records::Listed;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    self, ListProtectionRequest, ListProtectionResponse, ProtectionState, State, failover_server,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller};
use crate::{
    editor::{EditError, Stored},
    hosts::Host,
    metadata::{
        keys::Kind,
        records::{GroupRecord, InstanceRecord, VolumeRecord},
    },
    standby::{Failover, Protection, Relocation},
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
            let (state, node, reason) = match self.protection(&instance, &observation.hosts, relocation).await
            {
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

impl Api {
    async fn protection(
        &self,
        instance: &Stored<InstanceRecord>,
        hosts: &BTreeMap<String, Host>,
        relocation: Relocation,
    ) -> Result<Protection, EditError> {
        let Stored { project, id, record, .. } = instance;
        let Some(own) = hosts.get(&record.machine) else {
            return Ok(Protection::Unprotected(format!("there is no node {}", record.machine)));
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
        Ok(failover.protection(relocation))
    }
}
