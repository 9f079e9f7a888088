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

use super::{Job, state_changed};
use crate::{
    editor::{CompleteMove, EditError, FailedChange, RedirectReplicas},
    hypervisor::{Layout, MigrationProgress, MirrorState},
    metadata::records::{LiveMove, Power},
    platform::Platform,
    progress::percent,
    reconciler::{backoff::Failure, observed::StepOutput},
};

const CHUNK_BYTES: usize = 256 << 10;
const QUEUE_CAPACITY: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Kept short because the guest may be paused while the destination stalls.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of pre-copy passes. QEMU throttles the guest further after every second pass, and reaches
/// its limit long before this.
const PASSES_MAX: u64 = 50;

/// A move waits for its destination to recover.
fn transient(error: EditError) -> Failure {
    Failure::transient(Failure::from(error).reason)
}

impl Job<'_> {
    /// Points the replicas at the destination, once the disks whose replicas are in sync have been read.
    pub(super) async fn redirect_replicas(self) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let services = self.services;
        let record = instance.record();
        let destination = record.destination.as_deref().ok_or_else(state_changed)?;
        let mut replicated: Vec<Uuid> = record.disks.iter().map(|disk| disk.volume).collect();
        replicated.retain(|id| self.observed.replication.is_in_sync(instance, *id));
        let change = RedirectReplicas { id: self.id, node: &services.node, destination };
        // Reading is pointless while the destination is down.
        services.editor.dry_run(instance.project(), &services.author, &change).await.map_err(transient)?;
        let check = loop {
            if let Some(check) = services.source_checks.poll(&services.volumes, &replicated) {
                break check;
            }
            let percent = services.source_checks.percent(|id| replicated.contains(id)).unwrap_or(0);
            services.reports.progress(self.id, "its disks are being checked", percent);
            sleep(POLL_INTERVAL).await;
        };
        if let Err(reason) = check {
            services.source_checks.forget(&replicated);
            let reason = format!("it was not moved, and keeps its replica: {reason}");
            return self.roll_back(FailedChange::Move, &reason).await;
        }
        services.editor.edit(instance.project(), &services.author, &change).await.map_err(transient)?;
        self.wait_for_cache(|latest| latest.volumes != instance.volumes).await;
        Ok(StepOutput::Done)
    }

    /// Reassigns a stopped instance to its destination, which holds its replicas.
    pub(super) async fn finish_offline_move(self) -> Result<StepOutput, Failure> {
        let destination = self.instance()?.record().destination.as_deref().ok_or_else(state_changed)?;
        if self.services.editor.hosts().get(destination).is_none_or(|host| host.record.capabilities.is_some())
        {
            self.send_guest_state(None).await.map_err(|failure| Failure::transient(failure.reason))?;
        }
        self.commit_arrival(None).await
    }

    pub(super) async fn migrate(self) -> Result<StepOutput, Failure> {
        let guest = self.guest()?;
        let id = Uuid::now_v7();
        let generation = self.instance()?.record().generation;
        let mut desired = self.desired.clone();
        let superseded = async {
            drop(
                desired
                    .wait_for(|latest| {
                        latest.as_ref().is_none_or(|latest| latest.record().generation != generation)
                    })
                    .await,
            )
        };
        let result = tokio::select! {
            result = self.copy_memory(id) => result,
            () = guest.wait_for_mirror_failure() => Err(Failure::permanent("the destination has stopped accepting the guest's writes")),
            () = superseded => Err(state_changed()),
            () = self.services.shutdown.cancelled() => Err(state_changed()),
            () = self.services.host_shutdown.changed() => Err(state_changed()),
        };
        let Err(failure) = result else {
            guest.mark_departing()?;
            return self.commit_arrival(Some(id)).await;
        };
        guest.cancel_migration().await?;
        if self.observed.run.as_ref().is_some_and(|run| !run.is_paused) {
            guest.resume().await?;
        }
        if failure.is_permanent {
            self.roll_back(FailedChange::Move, &format!("it was not moved: {}", failure.reason)).await
        } else {
            Err(failure)
        }
    }

    /// On success, the destination has the paused guest's memory and all of its writes.
    async fn copy_memory(self, id: Uuid) -> Result<(), Failure> {
        let guest = self.guest()?;
        let platform = guest.platform().await?;
        self.check_destination(&platform)?;
        let (sender, mut responses) = self.send_guest_state(Some((id, guest.layout().await?))).await?;
        if self.instance()?.record().live_move == Some(LiveMove::Paused) || !platform.has_safe_precopy() {
            guest.pause().await?;
        }
        let mut socket = guest.start_migration().await?;
        let stalled = || Failure::permanent("the destination has stopped responding");
        let send = async move {
            loop {
                let mut memory = Vec::with_capacity(CHUNK_BYTES);
                if socket.read_buf(&mut memory).await? == 0 {
                    break;
                }
                let request = ReceiveGuestRequest { memory, ..Default::default() };
                let send_result = timeout(STALL_TIMEOUT, sender.send(request)).await;
                if send_result.map_err(|_elapsed| stalled())?.is_err() {
                    break;
                }
            }
            drop(sender);
            let response = timeout(STALL_TIMEOUT, responses.message()).await.map_err(|_elapsed| stalled())?;
            response
                .map_err(|status| {
                    Failure::permanent(format!("the destination has failed: {}", status.message()))
                })?
                .ok_or_else(stalled)
        };
        tokio::try_join!(send, self.watch_migration())?;
        let is_mirrored = guest.mirror_states().await?.values().all(|mirror| *mirror == MirrorState::Active);
        if is_mirrored {
            Ok(())
        } else {
            Err(Failure::permanent("the destination lacks the guest's last writes"))
        }
    }

    /// Repeats the API's check, which may have used an outdated report of the guest or of the destination.
    fn check_destination(self, platform: &Platform) -> Result<(), Failure> {
        let name = self.instance()?.record().destination.as_deref().ok_or_else(state_changed)?;
        let hosts = self.services.editor.hosts();
        let source = hosts.get(&self.services.node).ok_or_else(state_changed)?;
        let destination = hosts.get(name).ok_or_else(state_changed)?;
        platform.check_migration(&source.record, &destination.record).map_err(|reason| {
            Failure::permanent(format!("node {name} cannot run the guest: {reason}; move it with a restart"))
        })
    }

    /// Reports progress until all memory is sent.
    async fn watch_migration(self) -> Result<(), Failure> {
        while let Some(MigrationProgress { total, remaining, passes }) =
            self.guest()?.migration_progress().await?
        {
            if passes > PASSES_MAX {
                return Err(Failure::permanent(
                    "the guest changes its memory faster than it can be copied; use `photon vm move NAME --mode paused`",
                ));
            }
            self.services.reports.progress(
                self.id,
                "its memory is being copied",
                percent(total.saturating_sub(remaining), total) / 5 * 5,
            );
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends the guest's layout, console log and TPM state. Returns when the destination is ready.
    async fn send_guest_state(
        self,
        live: Option<(Uuid, Layout)>,
    ) -> Result<(mpsc::Sender<ReceiveGuestRequest>, Streaming<ReceiveGuestResponse>), Failure> {
        let record = self.instance()?.record();
        let (migration, layout) = live.unzip();
        let (last_layout, console_log) = self.services.hypervisor.history(self.id)?;
        let layout_json = match layout.or(last_layout) {
            Some(layout) => serde_json::to_vec(&layout).map_err(io::Error::from)?,
            None => Vec::new(),
        };
        let tpm_state = match record.firmware_volume() {
            Some(volume) => self.services.volumes.tpm_state(volume)?,
            None => Vec::new(),
        };
        let header = ReceiveGuestRequest {
            instance_id: self.id.to_string(),
            generation: record.generation,
            layout: layout_json,
            console_log,
            tpm_state,
            migration_id: migration.map(String::from).unwrap_or_default(),
            memory: Vec::new(),
        };
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let destination = record.destination.as_deref().ok_or_else(state_changed)?;
        let mut client = self.services.tunnels.client(destination).await?;
        let requests = stream::iter([header]).chain(ReceiverStream::new(receiver));
        let responses = client.receive_guest(requests).await?;
        Ok((sender, responses.into_inner()))
    }

    async fn commit_arrival(self, migration: Option<Uuid>) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let is_clean = self.observed.history.is_clean && migration.is_none();
        let change = CompleteMove {
            id: self.id,
            node: &self.services.node,
            is_clean,
            generation: instance.record().generation,
            migration,
        };
        self.services.editor.edit(instance.project(), &self.services.author, &change).await?;
        Ok(StepOutput::Done)
    }

    /// Takes over the disks and ports from the source, and lets the guest run.
    pub(super) async fn activate(self) -> Result<StepOutput, Failure> {
        let guest = self.guest()?;
        let services = self.services;
        let spec = guest.spec();
        for disk in &spec.disks {
            services.copies.close(disk.id).await?;
            services.volumes.clear_markers(disk.id)?;
        }
        try_join_all(spec.nics.iter().map(|nic| self.plug_port(nic.port))).await?;
        if spec.is_leased
            && (services.read_assignment(self.id).await?.has_left(spec.epoch) || !services.lease.is_valid())
        {
            return Err(state_changed());
        }
        guest.activate().await?;
        if self.instance()?.record().power != Power::Paused {
            guest.set_clock().await;
        }
        Ok(StepOutput::Done)
    }
}
