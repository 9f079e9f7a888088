//! The last steps of a move, on both nodes. One commit decides where the guest continues.

use std::{io, time::Duration};

use futures::{StreamExt as _, future::try_join_all, stream};
use plasmavmc_proto::v1::{ReceiveGuestRequest, ReceiveGuestResponse};
use tokio::{
    io::AsyncReadExt as _,
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use uuid::Uuid;

use super::{Job, changed};
use crate::{
    editor::{ArriveInstance, Failed, PlaceCopy},
    hypervisor::{Layout, MigrationProgress, MirrorState},
    metadata::records::{LiveMove, Power},
    progress::percent,
    reconciler::{backoff::Failure, observed::Made},
};

const PIECE_BYTES: usize = 256 << 10;
const PIECES_QUEUED: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The guest may be paused, so a destination that takes nothing is given up soon.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// QEMU slows the guest down further after every second pass, and has reached its limit long before this one.
const PASSES_MAX: u64 = 50;

impl Job<'_> {
    pub(super) async fn send_snapshots(self, id: Uuid) -> Result<Made, Failure> {
        let destination = self.instance()?.record().destination.as_deref().ok_or_else(changed)?;
        let change = PlaceCopy { id, machine: &self.tools.machine, near: Some(destination) };
        self.tools.editor.edit(self.instance()?.project(), &self.tools.author, &change).await?;
        let progress = |done, total| {
            self.tools.reports.progress(self.id, "its snapshots are being copied", percent(done, total))
        };
        self.tools
            .copies
            .send(&self.tools.ways, (id, destination), false, &progress)
            .await
            .map_err(|status| Failure::passing(status.message()))?;
        Ok(Made::Done)
    }

    /// Says that an instance without a guest is where its copies are.
    pub(super) async fn arrive(self) -> Result<Made, Failure> {
        let destination = self.instance()?.record().destination.as_deref().ok_or_else(changed)?;
        if self.tools.editor.hosts().get(destination).is_none_or(|host| host.record.capabilities.is_some()) {
            self.hand_over(None).await.map_err(|failure| Failure::passing(failure.why))?;
        }
        self.commit_arrival(None).await
    }

    pub(super) async fn migrate(self) -> Result<Made, Failure> {
        let (guest, id, generation) = (self.guest()?, Uuid::now_v7(), self.instance()?.record().generation);
        let mut wishes = self.wishes.clone();
        let superseded = async {
            drop(
                wishes
                    .wait_for(|now| now.as_ref().is_none_or(|now| now.record().generation != generation))
                    .await,
            )
        };
        let copied = tokio::select! {
            copied = self.copy_memory(id) => copied,
            () = guest.has_torn() => Err(Failure::lasting("the destination has stopped taking the guest's writes")),
            () = superseded => Err(changed()),
            () = self.tools.leaving.cancelled() => Err(changed()),
            () = self.tools.host_shutdown.changed() => Err(changed()),
        };
        let Err(failure) = copied else {
            guest.mark_departing()?;
            return self.commit_arrival(Some(id)).await;
        };
        guest.cancel_migration().await?;
        if self.observed.run.as_ref().is_some_and(|run| !run.is_paused) {
            guest.resume().await?;
        }
        if failure.is_lasting {
            self.roll_back(Failed::Move, &format!("it was not moved: {}", failure.why)).await
        } else {
            Err(failure)
        }
    }

    /// On success, the destination has the paused guest's memory and all of its writes.
    async fn copy_memory(self, id: Uuid) -> Result<(), Failure> {
        let guest = self.guest()?;
        let (sender, mut answers) = self.hand_over(Some((id, guest.layout().await?))).await?;
        if self.instance()?.record().live_move == Some(LiveMove::Paused)
            || !self.tools.hypervisor.has_safe_precopy()
        {
            guest.pause().await?;
        }
        let mut socket = guest.start_migration().await?;
        let stalled = || Failure::lasting("the destination has stopped answering");
        let send = async move {
            loop {
                let mut memory = Vec::with_capacity(PIECE_BYTES);
                if socket.read_buf(&mut memory).await? == 0 {
                    break;
                }
                let sent =
                    timeout(STALL_TIMEOUT, sender.send(ReceiveGuestRequest { memory, ..Default::default() }))
                        .await;
                if sent.map_err(|_elapsed| stalled())?.is_err() {
                    break;
                }
            }
            drop(sender);
            let loaded = timeout(STALL_TIMEOUT, answers.message()).await.map_err(|_elapsed| stalled())?;
            loaded
                .map_err(|status| {
                    Failure::lasting(format!("the destination has failed: {}", status.message()))
                })?
                .ok_or_else(stalled)
        };
        tokio::try_join!(send, self.watch_migration())?;
        let is_mirrored = guest.pairs().await?.values().all(|pair| *pair == MirrorState::Joined);
        if is_mirrored {
            Ok(())
        } else {
            Err(Failure::lasting("the destination lacks the guest's last writes"))
        }
    }

    /// Reports the progress until all is sent.
    async fn watch_migration(self) -> Result<(), Failure> {
        while let Some(MigrationProgress { total, remaining, passes }) =
            self.guest()?.migration_progress().await?
        {
            if passes > PASSES_MAX {
                return Err(Failure::lasting(
                    "the guest changes its memory faster than that is copied; move it with --mode paused",
                ));
            }
            self.tools.reports.progress(
                self.id,
                "its memory is being copied",
                percent(total.saturating_sub(remaining), total) / 5 * 5,
            );
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends what the guest has besides disks and memory. Returns when the destination is ready.
    async fn hand_over(
        self,
        live: Option<(Uuid, Layout)>,
    ) -> Result<(mpsc::Sender<ReceiveGuestRequest>, Streaming<ReceiveGuestResponse>), Failure> {
        let (record, (migration, layout)) = (self.instance()?.record(), live.unzip());
        let (last, console_log) = self.tools.hypervisor.history(self.id)?;
        let first = ReceiveGuestRequest {
            instance_id: self.id.to_string(),
            generation: record.generation,
            layout: layout
                .or(last)
                .as_ref()
                .map(serde_json::to_vec)
                .transpose()
                .map_err(io::Error::from)?
                .unwrap_or_default(),
            console_log,
            tpm_state: record
                .firmware_volume()
                .map(|volume| self.tools.volumes.tpm_state(volume))
                .transpose()?
                .unwrap_or_default(),
            migration_id: migration.map(String::from).unwrap_or_default(),
            memory: Vec::new(),
        };
        let (sender, receiver) = mpsc::channel(PIECES_QUEUED);
        let mut client = self.tools.ways.client(record.destination.as_deref().ok_or_else(changed)?).await?;
        let answers =
            client.receive_guest(stream::iter([first]).chain(ReceiverStream::new(receiver))).await?;
        Ok((sender, answers.into_inner()))
    }

    async fn commit_arrival(self, migration: Option<Uuid>) -> Result<Made, Failure> {
        let (instance, is_clean) = (self.instance()?, self.observed.past.is_clean && migration.is_none());
        let change = ArriveInstance {
            id: self.id,
            machine: &self.tools.machine,
            is_clean,
            generation: instance.record().generation,
            migration,
        };
        self.tools.editor.edit(instance.project(), &self.tools.author, &change).await?;
        Ok(Made::Done)
    }

    /// Takes the disks and ports from the source, and lets the guest run.
    pub(super) async fn activate(self) -> Result<Made, Failure> {
        let (guest, tools) = (self.guest()?, self.tools);
        let order = guest.order();
        for disk in &order.disks {
            tools.copies.close(disk.id).await?;
            tools.volumes.end(disk.id)?;
        }
        try_join_all(order.nics.iter().map(|nic| self.port(nic.port))).await?;
        if order.is_leased && (tools.ask(self.id).await?.has_left(order.epoch) || !tools.lease.holds()) {
            return Err(changed());
        }
        guest.activate().await?;
        if self.instance()?.record().power != Power::Paused {
            guest.set_clock().await;
        }
        Ok(Made::Done)
    }
}
