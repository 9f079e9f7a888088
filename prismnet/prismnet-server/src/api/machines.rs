//! The machines that are in networks.

use std::{collections::BTreeSet, convert::Infallible, future::pending, sync::Arc, time::Duration};

use futures::future::{join_all, try_join_all};
use metadata_store::{Commit, MetadataStore as _, StoreError, Version, Write, encode};
use photon_records::{Machine as _, Progress, read, unix_ms};
use photon_runtime::Action;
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
        records::{HostRecord, MachineRecord},
    },
    spec::quoted,
};

const WAIT_MS_MAX: u32 = 5_000;

/// How long a request may wait.
fn limit(wait_ms: u32) -> Duration {
    let wait_ms = if wait_ms == 0 { WAIT_MS_MAX } else { wait_ms.min(WAIT_MS_MAX) };
    Duration::from_millis(wait_ms.into())
}

impl Api {
    /// A machine, and where it gets packets.
    async fn machine(&self, name: String, record: MachineRecord) -> Result<Machine, EditError> {
        let host = read::<HostRecord>(self.editor.store(), &keys::host(&name)).await?;
        let failed: BTreeSet<_> = record.failures.iter().flat_map(|failure| &failure.ports).collect();
        let dropped = record.dropped.into_iter().map(|(reason, count)| DroppedPackets { reason, count });
        Ok(Machine {
            name,
            address: host.map(|(_, host)| host.address.to_string()).unwrap_or_default(),
            version: record.version.0,
            reported_unix_ms: wire::signed(record.reported_unix_ms),
            ports: record.ports,
            failed_ports: u32::try_from(failed.len()).unwrap_or(u32::MAX),
            dropped_packets: dropped.collect(),
        })
    }

    /// Asks all machines that are behind a version how far they are, until they work by it. They say so before it is in their records. Of one that
    /// cannot be asked, the record has to do.
    async fn ask(&self, version: Version) {
        let Ok(machines) = self.machines.living().await else { return };
        let behind = machines.into_iter().filter(|(_, record)| record.version < version);
        join_all(behind.map(|(name, record)| self.ask_one(name, record, version))).await;
    }

    async fn ask_one(&self, name: String, record: MachineRecord, version: Version) {
        if self.machine.as_ref() == Some(&name) {
            let Some(mut reports) = self.witness.as_ref().map(|witness| witness.reports.clone()) else {
                return;
            };
            if let Ok(record) = reports.wait_for(|record| record.version >= version).await {
                self.machines.hear(name, record.clone().stamped(unix_ms()));
            }
            return;
        }
        let Some(mut line) = self.peers.line(&record.api) else { return };
        let turns = Arc::clone(&line.turns);
        let _turn = turns.lock().await;
        loop {
            let known = record.version.max(self.machines.heard_of(&name));
            if known >= version {
                return;
            }
            match line.hear(&name, known).await {
                Some(told) if told.version > known => self.machines.hear(name.clone(), told),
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
        let machines = self.machines.all().await.map_err(EditError::from)?.into_iter();
        let machines = try_join_all(machines.map(|(name, record)| self.machine(name, record))).await?;
        Ok(Response::new(ListMachinesResponse { machines }))
    }

    async fn await_version(
        &self,
        request: Request<AwaitVersionRequest>,
    ) -> Result<Response<AwaitVersionResponse>, Status> {
        Caller::admit(&request, Action::Read)?;
        let AwaitVersionRequest { version, wait_ms } = request.into_inner();
        let asked = async {
            self.ask(Version(version)).await;
            pending::<Infallible>().await
        };
        let progress = tokio::select! {
            biased;
            progress = self.machines.wait_for(Version(version), limit(wait_ms)) => progress,
            never = asked => match never {},
        };
        let Progress { waiting_for, machines } = progress.map_err(EditError::from)?;
        let machines = u32::try_from(machines).unwrap_or(u32::MAX);
        Ok(Response::new(AwaitVersionResponse { waiting_for, machines }))
    }

    async fn hear_machine(
        &self,
        request: Request<HearMachineRequest>,
    ) -> Result<Response<HearMachineResponse>, Status> {
        Caller::admit_peer(&request)?;
        let HearMachineRequest { version, wait_ms } = request.into_inner();
        let witness = self.witness.as_ref();
        let missing = || Status::failed_precondition("this process manages no node");
        let mut reports = witness.ok_or_else(missing)?.reports.clone();
        let is_later = |record: &MachineRecord| record.version > Version(version);
        drop(timeout(limit(wait_ms), reports.wait_for(is_later)).await);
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
        let (store, key) = (self.editor.store(), keys::machine(&name));
        let found = store.get(&key, Version::ABSENT).await.map_err(EditError::from)?;
        // One that was stopped in order has left only its address.
        if found.is_none()
            && store.get(&keys::balancers(&name), Version::ABSENT).await.map_err(EditError::from)?.is_none()
            && store.get(&keys::host(&name), Version::ABSENT).await.map_err(EditError::from)?.is_none()
        {
            return Err(Status::not_found(format!("there is no node {}", quoted(&name))));
        }
        let mut commit = found.as_ref().map(|found| Commit::delete(&key, found.version)).unwrap_or_default();
        if found.is_none() || !self.machines.living().await.map_err(EditError::from)?.contains_key(&name) {
            // Its address may be somebody else's by now. A machine that lives keeps it, since it tells that only when it starts.
            commit.writes.push(Write::Delete { key: keys::host(&name) });
            commit.writes.push(Write::Delete { key: keys::balancers(&name) });
        }
        // A node that still has access to the store publishes its key again.
        commit.writes.push(Write::Delete { key: crate::encryption::node_key(&name) });
        match store.commit(commit).await {
            Err(StoreError::Conflict(_)) => Err(Status::failed_precondition(format!(
                "node {name} is still up: it has just reported its status"
            ))),
            removed => {
                removed.map_err(EditError::from)?;
                Ok(Response::new(RemoveMachineResponse {}))
            }
        }
    }
}
