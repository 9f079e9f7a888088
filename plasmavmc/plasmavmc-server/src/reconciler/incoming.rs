//! The destination's side of a move, before the records assign the instance to this node.

use std::{io, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use plasmavmc_proto::v1::ReceiveGuestRequest;
use tokio::{io::AsyncWriteExt as _, time::timeout};
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{Reconciler, backoff::Failure, job::NodeServices};
use crate::{
    editor::{EditError, Stored},
    hypervisor::{Boot, GuestSpec, Layout},
    images::CachedImage,
    metadata::{keys::Kind, records::InstanceRecord},
    networks::device,
    plan::Plan,
    seed::Seed,
};

/// Needed because the source's abort cannot be seen while unread data is queued ahead of it.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

impl Reconciler {
    /// Stores an incoming guest's console log, TPM state and layout, and starts QEMU if memory follows.
    /// Returns a future that loads the memory.
    pub(crate) async fn receive_guest(
        &self,
        id: Uuid,
        header: ReceiveGuestRequest,
        mut memory: Streaming<ReceiveGuestRequest>,
    ) -> Result<BoxFuture<'static, Result<(), Status>>, Status> {
        let services = &self.services;
        let is_absent = services.guests.get(id).is_none()
            && services.journal.read(id).is_none()
            && !self.plan().instances.contains_key(&id);
        let claim = services.claims.try_claim(id).filter(|_| is_absent);
        let claim = claim.ok_or_else(|| {
            Status::unavailable("the instance's previous run on this node is still being cleaned up")
        })?;
        let record: InstanceRecord = services.editor.find(Kind::Instance, id).await?.record;
        if record.destination.as_ref() != Some(&services.node) || record.generation != header.generation {
            return Err(Status::aborted("the instance is not expected here"));
        }
        let layout = (!header.layout.is_empty()).then(|| serde_json::from_slice::<Layout>(&header.layout));
        let layout = layout.transpose().map_err(io::Error::from)?;
        services.hypervisor.accept_history(id, layout.as_ref(), &header.console_log).await?;
        if let Some(volume) = record.firmware_volume().filter(|_| !header.tpm_state.is_empty()) {
            services.volumes.put_tpm_state(volume, &header.tpm_state)?;
        }
        let Some((mut layout, migration)) = layout.zip(header.migration_id.parse().ok()) else {
            return Ok(async { Ok(()) }.boxed());
        };
        let seed = layout
            .has_seed
            .then(|| Seed { instance: id, first_boot: &record.first_boot, nics: &record.nics }.build_disk());
        let spec = layout.spec_mut();
        spec.seed = seed.transpose()?;
        spec.id = id;
        spec.epoch = record.epoch + 1;
        spec.migration = Some(migration);
        services.localize(spec, &record).await?;
        let (guest, mut socket) = services.hypervisor.start_incoming(layout).await?;
        let load = async move {
            let _claim = claim;
            let stalled = |_elapsed| Status::aborted("the guest's memory has stopped arriving");
            while let Some(message) = timeout(STALL_TIMEOUT, memory.message()).await.map_err(stalled)?? {
                if timeout(STALL_TIMEOUT, socket.write_all(&message.memory)).await.map_err(stalled)?.is_err()
                {
                    // QEMU has exited. The wait below returns the reason.
                    break;
                }
            }
            drop(socket.shutdown().await);
            Ok(guest.until_loaded().await?)
        };
        Ok(load.boxed())
    }
}

impl NodeServices {
    /// Replaces the source's files and devices with those of this node.
    async fn localize(&self, spec: &mut GuestSpec, record: &InstanceRecord) -> Result<(), Status> {
        for disk in &mut spec.disks {
            if !self.volumes.exists(disk.id)? {
                return Err(Status::failed_precondition(format!("volume {} has not arrived", disk.id)));
            }
            *disk = self.volumes.ensure(disk.id, 0, None).await?;
        }
        for nic in &mut spec.nics {
            nic.device = device::name(nic.port, self.hypervisor.user(spec.id)?);
        }
        for (image, path) in spec.cdrom.iter_mut().chain(&mut spec.driver_cdrom) {
            *path = self.fetch_image(*image).await?.disk.unwrap_or_default();
        }
        if let Boot::Kernel { kernel, initrd, .. } = &mut spec.boot {
            let cached = self.fetch_image(record.image.unwrap_or_default()).await?;
            *kernel = cached.kernel.unwrap_or_default();
            *initrd = cached.initrd;
        }
        Ok(())
    }

    async fn fetch_image(&self, id: Uuid) -> Result<CachedImage, Status> {
        let image = self.editor.find(Kind::Image, id).await?;
        Ok(self.images.ensure_cached(id, &image.record, &|_percent| ()).await?)
    }

    /// Removes incoming guests whose migration was abandoned.
    pub(super) async fn clear_incoming(&self, plan: &Plan) -> Result<(), Failure> {
        for id in self.hypervisor.guest_ids().await? {
            if !plan.instances.contains_key(&id)
                && self.hypervisor.is_incoming(id)
                && let Some(_claim) = self.claims.try_claim(id)
            {
                let is_expected = match self.editor.find::<InstanceRecord>(Kind::Instance, id).await {
                    Err(EditError::Missing { .. }) => false,
                    result => result.map(|Stored { record, .. }| {
                        record.machine == self.node || record.destination.as_ref() == Some(&self.node)
                    })?,
                };
                if !is_expected {
                    self.hypervisor.remove_guest(id).await?;
                }
            }
        }
        Ok(())
    }
}
