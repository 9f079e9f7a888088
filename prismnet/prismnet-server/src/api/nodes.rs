//! The `Machines` gRPC service: lists and removes nodes, and waits for them to apply changes.

use std::{collections::BTreeSet, convert::Infallible, future::pending, sync::Arc, time::Duration};

use futures::future::{join_all, try_join_all};
use metadata_store::{Commit, MetadataStore as _, StoreError, Version, Write, encode};
use photon_records::{Machine as _, Progress, read, unix_ms};
use photon_runtime::{Action, advice::not_found};
use prismnet_proto::v1::{
    AwaitVersionRequest, AwaitVersionResponse, DroppedPackets, HearMachineRequest, HearMachineResponse,
    ListMachinesRequest, ListMachinesResponse, Machine, RemoveMachineRequest, RemoveMachineResponse,
    machines_server::Machines,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{Api, Caller, wire};
use crate::{
    editor::EditError,
    metadata::{
        keys,
        records::{HostRecord, NodeStatusRecord},
    },
    spec::quoted,
};

const WAIT_MS_MAX: u32 = 5_000;

/// Caps a requested wait. 0 selects the maximum.
fn wait_timeout(wait_ms: u32) -> Duration {
    let wait_ms = if wait_ms == 0 { WAIT_MS_MAX } else { wait_ms.min(WAIT_MS_MAX) };
    Duration::from_millis(wait_ms.into())
}

impl Api {
    /// Builds a node's API message from its status record and its tunnel address.
    async fn describe_node(&self, name: String, record: NodeStatusRecord) -> Result<Machine, EditError> {
        let host = read::<HostRecord>(self.editor.store(), &keys::host(&name)).await?;
        let failed: BTreeSet<_> = record.failures.iter().flat_map(|failure| &failure.ports).collect();
        let dropped = record.dropped.into_iter().map(|(reason, count)| DroppedPackets { reason, count });
        Ok(Machine {
            name,
            address: host.map(|(_, host)| host.address.to_string()).unwrap_or_default(),
            version: record.version.0,
            reported_unix_ms: wire::saturating_i64(record.reported_unix_ms),
            ports: record.ports,
            failed_ports: u32::try_from(failed.len()).unwrap_or(u32::MAX),
            dropped_packets: dropped.collect(),
        })
    }

    /// Polls each lagging node directly until it has applied `version`, which is faster than waiting for its
    /// status record. For an unreachable node, only the record is available.
    async fn poll_nodes(&self, version: Version) {
        let Ok(nodes) = self.nodes.living().await else { return };
        let lagging = nodes.into_iter().filter(|(_, record)| record.version < version);
        join_all(lagging.map(|(name, record)| self.poll_node(name, record, version))).await;
    }

    async fn poll_node(&self, name: String, record: NodeStatusRecord, version: Version) {
        if self.local_node.as_ref() == Some(&name) {
            let Some(mut reports) = self.data_plane.as_ref().map(|data_plane| data_plane.reports.clone())
            else {
                return;
            };
            if let Ok(record) = reports.wait_for(|record| record.version >= version).await {
                self.nodes.record_direct_report(name, record.clone().stamped(unix_ms()));
            }
            return;
        }
        let Some(mut connection) = self.peers.status_client(&record.api) else { return };
        let poll_lock = Arc::clone(&connection.poll_lock);
        let _guard = poll_lock.lock().await;
        loop {
            let applied_version = record.version.max(self.nodes.direct_report_version(&name));
            if applied_version >= version {
                return;
            }
            match connection.poll_status(&name, applied_version).await {
                Some(report) if report.version > applied_version => {
                    self.nodes.record_direct_report(name.clone(), report)
                }
                _ => return,
            }
        }
    }
}

#[tonic::async_trait]
impl Machines for Api {
    async fn list_machines(
        &self,
        request: Request<ListMachinesRequest>,
    ) -> Result<Response<ListMachinesResponse>, Status> {
        Caller::admit_operator(&request, Action::Read)?;
        let nodes = self.nodes.all().await.map_err(EditError::from)?.into_iter();
        let nodes = try_join_all(nodes.map(|(name, record)| self.describe_node(name, record))).await?;
        Ok(Response::new(ListMachinesResponse { machines: nodes }))
    }

    async fn await_version(
        &self,
        request: Request<AwaitVersionRequest>,
    ) -> Result<Response<AwaitVersionResponse>, Status> {
        Caller::admit(&request, Action::Read)?;
        let AwaitVersionRequest { version, wait_ms } = request.into_inner();
        let polling = async {
            self.poll_nodes(Version(version)).await;
            pending::<Infallible>().await
        };
        let progress = tokio::select! {
            biased;
            progress = self.nodes.wait_for(Version(version), wait_timeout(wait_ms)) => progress,
            never = polling => match never {},
        };
        let Progress { waiting_for, machines: nodes } = progress.map_err(EditError::from)?;
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
        Ok(Response::new(AwaitVersionResponse { waiting_for, machines: nodes }))
    }

    async fn hear_machine(
        &self,
        request: Request<HearMachineRequest>,
    ) -> Result<Response<HearMachineResponse>, Status> {
        Caller::admit_peer(&request)?;
        let HearMachineRequest { version, wait_ms } = request.into_inner();
        let data_plane = self.data_plane.as_ref();
        let missing = || Status::failed_precondition("this process manages no node");
        let mut reports = data_plane.ok_or_else(missing)?.reports.clone();
        let is_newer = |record: &NodeStatusRecord| record.version > Version(version);
        drop(timeout(wait_timeout(wait_ms), reports.wait_for(is_newer)).await);
        let record = reports.borrow().clone().stamped(unix_ms());
        let record = encode(&record).map_err(EditError::from)?.into();
        Ok(Response::new(HearMachineResponse { record }))
    }

    async fn remove_machine(
        &self,
        request: Request<RemoveMachineRequest>,
    ) -> Result<Response<RemoveMachineResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let name = request.into_inner().name;
        let store = self.editor.store();
        let key = keys::node_status(&name);
        let status = store.get(&key, Version::ABSENT).await.map_err(EditError::from)?;
        // A node that shut down cleanly has no status record, only its address.
        if status.is_none()
            && store.get(&keys::balancers(&name), Version::ABSENT).await.map_err(EditError::from)?.is_none()
            && store.get(&keys::host(&name), Version::ABSENT).await.map_err(EditError::from)?.is_none()
        {
            return Err(not_found("node", format!("there is no node {}", quoted(&name))));
        }
        let mut commit =
            status.as_ref().map(|status| Commit::delete(&key, status.version)).unwrap_or_default();
        if status.is_none() || !self.nodes.living().await.map_err(EditError::from)?.contains_key(&name) {
            // A dead node's address may have been reassigned. A live node keeps these records, because it
            // publishes its address only at startup.
            commit.writes.push(Write::Delete { key: keys::host(&name) });
            commit.writes.push(Write::Delete { key: keys::balancers(&name) });
        }
        // A node that still has access to the store publishes its key again.
        commit.writes.push(Write::Delete { key: crate::encryption::node_key(&name) });
        match store.commit(commit).await {
            Err(StoreError::Conflict(_)) => Err(Status::failed_precondition(format!(
                "node {name} is still up: it has just reported its status"
            ))),
            result => {
                result.map_err(EditError::from)?;
                Ok(Response::new(RemoveMachineResponse {}))
            }
        }
    }
}
