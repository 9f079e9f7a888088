//! A node's disks in LightningSTOR, which enter maintenance and are drained together.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use anyhow::{Context as _, Result};
use lightningstor_proto::v1::{Disk, DiskState, DrainDiskRequest, SetMaintenanceRequest};
use tonic::{Code, Status};

use crate::{
    connect::{LightningStor, if_supported},
    failure::find_cause,
    reporter::Reporter,
    storage::disks,
};

const OLDER_SERVER: &str = "LightningSTOR runs an older version, which ignores maintenance; \
    after its upgrade, check: photon storage status";

/// The disks of one node, as they were before the operation.
pub(super) struct NodeStorage {
    client: LightningStor,
    disks: Vec<Disk>,
    reporter: Reporter,
}

/// Whether the server refused a request, which therefore had no effect.
pub(super) fn is_refusal(error: &anyhow::Error) -> bool {
    find_cause::<Status>(error).is_some_and(|status| status.code() == Code::FailedPrecondition)
}

impl NodeStorage {
    /// Lists the disks of the node at `address`.
    pub(super) async fn load(client: LightningStor, address: IpAddr, reporter: Reporter) -> Result<Self> {
        let mut disks = disks::list(&client).await?;
        disks.retain(|disk| {
            let socket = disk.address.rsplit('/').next().and_then(|socket| socket.parse::<SocketAddr>().ok());
            socket.is_some_and(|socket| socket.ip() == address)
        });
        Ok(Self { client, disks, reporter })
    }

    /// Postpones the rebuild of the node's data. The server refuses if objects need the node.
    pub(super) async fn begin_maintenance(&self) -> Result<()> {
        self.set_maintenance(false).await
    }

    pub(super) async fn end_maintenance(&self) -> Result<()> {
        self.set_maintenance(true).await
    }

    async fn set_maintenance(&self, is_cancelled: bool) -> Result<()> {
        let addresses: BTreeSet<_> = self.disks.iter().map(|disk| disk.address.clone()).collect();
        for address in addresses {
            let request = self.client.request(SetMaintenanceRequest { address, is_cancelled });
            if if_supported(self.client.placement().set_maintenance(request).await)?.is_none() {
                self.reporter.remark(OLDER_SERVER);
                break;
            }
        }
        Ok(())
    }

    /// Starts to drain all disks, or none.
    pub(super) async fn begin_drain(&self) -> Result<()> {
        for disk in &self.disks {
            if let Err(status) = self.send(drain_request(disk, false)).await {
                return Err(self.roll_back_drain(status.into()).await);
            }
        }
        Ok(())
    }

    /// Waits until all disks are empty. If the remaining data no longer fits, the disks return to service.
    pub(super) async fn finish_drain(&self) -> Result<()> {
        for disk in &self.disks {
            match disks::drain(&self.client, drain_request(disk, false), true, &self.reporter).await {
                Err(error) if is_refusal(&error) => return Err(self.roll_back_drain(error).await),
                result => result?,
            }
        }
        Ok(())
    }

    pub(super) async fn cancel_drain(&self) -> Result<()> {
        for disk in &self.disks {
            disks::drain(&self.client, drain_request(disk, true), false, &self.reporter).await?;
        }
        Ok(())
    }

    /// Cancels the drains that this operation started. Returns `error`, with any disks that may still drain.
    async fn roll_back_drain(&self, mut error: anyhow::Error) -> anyhow::Error {
        for disk in self.disks.iter().filter(|disk| disk.state() != DiskState::Draining) {
            if self.send(drain_request(disk, true)).await.is_err() {
                let id = &disk.id;
                error = error.context(format!(
                    "disk {id} may still be draining; to stop it: photon storage disk drain {id} --cancel"
                ));
            }
        }
        error
    }

    /// Marks the disks as gone, so that the other disks rebuild their data immediately. Removing a disk is
    /// left to the operator, because it may hold the last copy of some data.
    pub(super) async fn mark_gone(&self) -> Result<()> {
        for disk in &self.disks {
            self.send(DrainDiskRequest { is_gone: true, ..drain_request(disk, false) }).await?;
            self.reporter.remark(&format!(
                "the other disks are rebuilding this disk's data; afterwards run: photon storage disk remove {}",
                disk.id
            ));
        }
        self.end_maintenance().await.context("its maintenance could not be ended")
    }

    async fn send(&self, request: DrainDiskRequest) -> Result<(), Status> {
        self.client.disks().drain_disk(self.client.request(request)).await.map(drop)
    }
}

fn drain_request(disk: &Disk, is_cancelled: bool) -> DrainDiskRequest {
    DrainDiskRequest { id: disk.id.clone(), is_cancelled, ..DrainDiskRequest::default() }
}

#[cfg(test)]
mod tests;
