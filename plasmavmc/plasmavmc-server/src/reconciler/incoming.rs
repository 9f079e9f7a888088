//! The destination's part of a move, before the records say that the instance is here.

use std::{io, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use plasmavmc_proto::v1::ReceiveGuestRequest;
use tokio::{io::AsyncWriteExt as _, time::timeout};
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{Reconciler, backoff::Failure, job::Tools};
use crate::{
    editor::{EditError, Stored},
    hypervisor::{Boot, GuestSpec, Layout},
    images::Cached,
    metadata::{keys::Kind, records::InstanceRecord},
    networks::device,
    plan::Plan,
    seed::Seed,
};

/// A source that has given up cannot say so behind data that nobody reads.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

impl Reconciler {
    /// Takes a guest's log, TPM and layout, and starts its QEMU if memory follows. Returns the work of loading that.
    pub(crate) async fn receive_guest(
        &self,
        id: Uuid,
        first: ReceiveGuestRequest,
        mut memory: Streaming<ReceiveGuestRequest>,
    ) -> Result<BoxFuture<'static, Result<(), Status>>, Status> {
        let tools = &self.tools;
        let has_left = tools.guests.get(id).is_none()
            && tools.diary.read(id).is_none()
            && !self.plan().instances.contains_key(&id);
        let claim = tools.claims.take(id).filter(|_| has_left);
        let claim = claim.ok_or_else(|| {
            Status::unavailable("an earlier stay of the instance is still being cleaned up")
        })?;
        let record: InstanceRecord = tools.editor.find(Kind::Instance, id).await?.record;
        if record.destination.as_ref() != Some(&tools.machine) || record.generation != first.generation {
            return Err(Status::aborted("the instance is not expected here"));
        }
        let layout = (!first.layout.is_empty()).then(|| serde_json::from_slice::<Layout>(&first.layout));
        let layout = layout.transpose().map_err(io::Error::from)?;
        tools.hypervisor.accept_history(id, layout.as_ref(), &first.console_log).await?;
        if let Some(volume) = record.firmware_volume().filter(|_| !first.tpm_state.is_empty()) {
            tools.volumes.put_tpm_state(volume, &first.tpm_state)?;
        }
        let Some((mut layout, migration)) = layout.zip(first.migration_id.parse().ok()) else {
            return Ok(async { Ok(()) }.boxed());
        };
        let seed = layout
            .has_seed
            .then(|| Seed { instance: id, first_boot: &record.first_boot, nics: &record.nics }.disk());
        let order = layout.order();
        (order.id, order.epoch, order.migration, order.seed) =
            (id, record.epoch + 1, Some(migration), seed.transpose()?);
        tools.localize(order, &record).await?;
        let (guest, mut socket) = tools.hypervisor.start_incoming(layout).await?;
        let load = async move {
            let _claim = claim;
            let stalled = |_elapsed| Status::aborted("the guest's memory has stopped arriving");
            while let Some(message) = timeout(STALL_TIMEOUT, memory.message()).await.map_err(stalled)?? {
                if timeout(STALL_TIMEOUT, socket.write_all(&message.memory)).await.map_err(stalled)?.is_err()
                {
                    // QEMU has ended, and says why below.
                    break;
                }
            }
            drop(socket.shutdown().await);
            Ok(guest.until_loaded().await?)
        };
        Ok(load.boxed())
    }
}

impl Tools {
    /// Replaces the source's files and devices with those of this node.
    async fn localize(&self, order: &mut GuestSpec, record: &InstanceRecord) -> Result<(), Status> {
        for disk in &mut order.disks {
            if !self.volumes.has(disk.id)? {
                return Err(Status::failed_precondition(format!("volume {} has not arrived", disk.id)));
            }
            *disk = self.volumes.ready(disk.id, 0, None).await?;
        }
        for nic in &mut order.nics {
            nic.device = device::name(nic.port, self.hypervisor.user(order.id)?);
        }
        if let Some((image, path)) = &mut order.cdrom {
            *path = self.fetch_image(*image).await?.disk.unwrap_or_default();
        }
        if let Boot::Kernel { kernel, initrd, .. } = &mut order.boot {
            let cached = self.fetch_image(record.image.unwrap_or_default()).await?;
            (*kernel, *initrd) = (cached.kernel.unwrap_or_default(), cached.initrd);
        }
        Ok(())
    }

    async fn fetch_image(&self, id: Uuid) -> Result<Cached, Status> {
        let image = self.editor.find(Kind::Image, id).await?;
        Ok(self.images.ready(id, &image.record, &|_percent| ()).await?)
    }

    /// Ends guests whose move was given up.
    pub(super) async fn clear_incoming(&self, plan: &Plan) -> Result<(), Failure> {
        for id in self.hypervisor.present().await? {
            if !plan.instances.contains_key(&id)
                && self.hypervisor.is_incoming(id)
                && let Some(_claim) = self.claims.take(id)
            {
                let is_expected = match self.editor.find::<InstanceRecord>(Kind::Instance, id).await {
                    Err(EditError::Missing { .. }) => false,
                    found => found.map(|Stored { record, .. }| {
                        record.machine == self.machine || record.destination.as_ref() == Some(&self.machine)
                    })?,
                };
                if !is_expected {
                    self.hypervisor.forget(id).await?;
                }
            }
        }
        Ok(())
    }
}
