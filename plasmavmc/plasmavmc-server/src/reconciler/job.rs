//! Executes one step for an instance. The choice of steps and their retries are handled elsewhere.

mod cleanup;
mod first_start;
mod interfaces;
mod lease;
mod migration;
mod prepare;
mod rebuild;
mod replica_snapshots;
mod replicas;
mod rescue;
mod restores;
mod snapshots;

use std::{sync::Arc, time::Duration};

use photon_runtime::errors::chain;
use tokio::{
    sync::{Semaphore, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    backoff::Failure,
    backup_views::ViewRequests,
    claims::Claims,
    guests::Guests,
    handovers::Handovers,
    host_shutdown::HostShutdown,
    journal::Journal,
    lease::Lease,
    metrics::EventMetrics,
    observed::{ObservedState, StepOutput},
    protection::ProtectionChecks,
    rehearsals::Findings,
    silence::HungGuests,
    snapshot_transfers::SnapshotTransfers,
    source_checks::SourceChecks,
    start_order::StartOrder,
    steps::Step,
    templates::Templates,
    transfer_slots::TransferSlots,
};
use crate::{
    backups::Targets,
    editor::{Author, Editor, FailedChange, ReleaseVolume, RollBack},
    hypervisor::{CdDrive, Guest, Hypervisor, HypervisorError},
    images::Images,
    metadata::records::{InstanceRecord, NicRecord, Power},
    networks::Networks,
    plan::Instance,
    replicas::{Copies, Tunnels},
    reports::Reports,
    usage::NodeUsage,
    volumes::Volumes,
};

/// The node-wide services that all instance workers share.
#[derive(Debug)]
pub(super) struct NodeServices {
    pub(super) node: String,
    /// The identity under which this node edits records.
    pub(super) author: Author,
    pub(super) hypervisor: Hypervisor,
    pub(super) volumes: Volumes,
    /// The replicas that this node stores for other nodes.
    pub(super) copies: Copies,
    /// Connections to this node's replicas on other nodes.
    pub(super) tunnels: Tunnels,
    /// How long a replica's node may be down or cordoned before the replica is placed elsewhere.
    pub(super) replica_wait: Duration,
    pub(super) images: Images,
    pub(super) networks: Networks,
    pub(super) editor: Editor,
    pub(super) reports: Reports,
    pub(super) metrics: EventMetrics,
    pub(super) journal: Journal,
    pub(super) guests: Guests,
    pub(super) hung_guests: HungGuests,
    pub(super) handovers: Handovers,
    pub(super) source_checks: SourceChecks,
    /// Held while a replica in sync is being replaced to add snapshots.
    pub(super) replacement_slot: Arc<Semaphore>,
    pub(super) start_order: StartOrder,
    pub(super) templates: Templates,
    pub(super) lease: Lease,
    pub(super) protection: ProtectionChecks,
    pub(super) findings: Findings,
    pub(super) backup_views: ViewRequests,
    pub(super) host_shutdown: HostShutdown,
    /// Cancelled when this process stops managing its guests. The guests keep running.
    pub(super) shutdown: CancellationToken,
    pub(super) backups: Targets,
    pub(super) claims: Claims,
    pub(super) transfers: TransferSlots,
    pub(super) usage: NodeUsage,
}

/// The context in which a step executes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Job<'a> {
    pub(super) id: Uuid,
    pub(super) services: &'a NodeServices,
    pub(super) instance: Option<&'a Arc<Instance>>,
    pub(super) observed: &'a ObservedState,
    pub(super) guest: Option<&'a Guest>,
    pub(super) transfers: &'a SnapshotTransfers,
    /// The latest desired state, which may be newer than `instance`.
    pub(super) desired: &'a watch::Receiver<Option<Arc<Instance>>>,
}

impl<'a> Job<'a> {
    /// Executes `step` and returns its output.
    pub(super) async fn execute(self, step: Step) -> Result<StepOutput, Failure> {
        match step {
            Step::Find => self.adopt_guest().await,
            Step::Disk(id) => self.prepare_disk(id).await,
            Step::Kernel(image) => self.prepare_kernel(image).await,
            Step::Port(id) => self.plug_port(id).await,
            Step::Seed => self.build_seed().await,
            Step::SettleLease => self.sync_lease_mode().await,
            Step::Start => self.start().await,
            Step::PressPowerButton | Step::SwitchOff if Box::pin(self.rescue_deleted_disks()).await? => {
                Ok(StepOutput::Done)
            }
            Step::PressPowerButton => self.press_power_button().await,
            Step::SwitchOff => without_output(self.guest()?.power_off().await),
            Step::Pause => without_output(self.guest()?.pause().await),
            Step::Resume => self.resume().await,
            Step::AddDisk(id) => {
                let disk = self.observed.disks.get(&id).ok_or_else(state_changed)?;
                // Mark the replica out of sync first, because the guest can write to the disk immediately.
                self.set_in_sync_replica(id, None).await?;
                match without_output(self.guest()?.add_disk(disk).await) {
                    Err(failure) if failure.is_permanent => {
                        self.guest()?.remove_disk(id).await?;
                        self.roll_back(FailedChange::Attach(id), &failure.reason).await
                    }
                    result => result,
                }
            }
            Step::RemoveDisk(id) => without_output(self.guest()?.remove_disk(id).await),
            Step::GrowDisk(id) => self.grow_disk(id).await,
            Step::JoinCopy(id) => Box::pin(self.join_replica(id)).await,
            Step::PartCopy(id) => self.detach_replica(id).await,
            Step::FillCopy(id) => Box::pin(self.start_replica_sync(id)).await,
            Step::CountCopy(id) => self.finish_replica_sync(id).await,
            Step::LimitIo => self.limit_io().await,
            Step::AddNic(id) => self.add_nic(id).await,
            Step::ReleasePort(id) => Box::pin(self.release_port(id)).await,
            Step::RemoveNic(id) => without_output(self.guest()?.remove_nic(id).await),
            Step::Unplug(id) => {
                without_output(self.services.networks.unplug(self.instance()?.project(), id).await)
            }
            Step::TakeSnapshot(id) => Ok(StepOutput::Snapshot(Box::pin(self.take_snapshot(id)).await)),
            Step::EndSnapshot(id) => self.record_snapshot_outcome(id).await,
            Step::DropSnapshot(id) => Box::pin(self.drop_snapshot(id)).await,
            Step::ForgetSnapshot(id) => self.forget_snapshot(id).await,
            Step::CheckRestore(snapshot) => self.check_restore(snapshot).await,
            Step::Restore(snapshot) => Box::pin(self.restore(snapshot)).await,
            Step::FetchForRebuild(volume) => Box::pin(self.fetch_for_rebuild(volume)).await,
            Step::Rebuild(volume) => Box::pin(self.rebuild(volume)).await,
            Step::Iso(image) => {
                let cached = self.fetch_image(image).await?;
                Ok(StepOutput::Iso(image, cached.disk.unwrap_or_default()))
            }
            Step::ChangeCdrom(image) => self.change_cdrom(CdDrive::Boot, image).await,
            Step::ChangeDriverCdrom(image) => self.change_cdrom(CdDrive::Drivers, image).await,
            Step::ReleaseVolume(volume) => self.release_volume(volume).await,
            Step::SendSnapshots(id) => Box::pin(self.send_snapshots(id)).await,
            Step::CommitSnapshots(id) => Box::pin(self.commit_snapshots(id)).await,
            Step::RedirectCopies => Box::pin(self.redirect_replicas()).await,
            Step::Migrate => Box::pin(self.migrate()).await,
            Step::SettleMigration => self.roll_back(FailedChange::Move, "the move was interrupted").await,
            Step::Activate => self.activate().await,
            Step::Arrive => self.finish_offline_move().await,
            Step::DeletePorts => self.delete_ports().await,
            Step::LeaveDisk(id) => self.clean_up_disk(id).await,
            Step::ForgetGuest => self.forget_guest().await,
            Step::ForgetInstance => self.forget_instance().await,
        }
    }

    fn instance(&self) -> Result<&'a Arc<Instance>, Failure> {
        self.instance.ok_or_else(state_changed)
    }

    fn guest(&self) -> Result<&'a Guest, Failure> {
        self.guest.ok_or_else(state_changed)
    }

    fn nic(&self, port: Uuid) -> Result<&'a NicRecord, Failure> {
        let mut nics = self.instance()?.record().nics.iter();
        nics.find(|nic| nic.port == port).ok_or_else(state_changed)
    }

    /// Adopts the guest that an earlier process started, if there is one.
    async fn adopt_guest(self) -> Result<StepOutput, Failure> {
        self.services.hung_guests.begin_adoption(self.id);
        let adoption = self.services.hypervisor.adopt(self.id).await;
        if !matches!(adoption, Err(HypervisorError::MonitorTimeout(_))) {
            self.services.hung_guests.end_adoption(self.id);
        }
        let should_kill = |record: &InstanceRecord| {
            record.is_going || (record.power == Power::Off && record.patience_s == 0)
        };
        // A guest that cannot be controlled through its monitor has to be killed.
        if matches!(adoption, Err(HypervisorError::MonitorTimeout(_) | HypervisorError::IncompatibleVersion))
            && self.instance.is_some_and(|instance| should_kill(instance.record()))
        {
            self.services.hypervisor.kill(self.id).await?;
            self.services.hung_guests.end_adoption(self.id);
            return Ok(StepOutput::Done);
        }
        if let Ok(Some(guest)) = &adoption
            && !guest.has_exited()
            && !guest.is_departing()
            && guest.awaited_migration().is_none()
        {
            guest.cancel_migration().await?;
            guest.thaw().await;
        }
        Ok(adoption?.map_or(StepOutput::Done, StepOutput::Guest))
    }

    /// Reverts a requested change in the records. If the instance turns out to stay on this node, cancels its
    /// guest's migration.
    async fn roll_back(self, operation: FailedChange, reason: &str) -> Result<StepOutput, Failure> {
        let instance = self.instance()?;
        let InstanceRecord { epoch, generation, .. } = *instance.record();
        let change = RollBack { id: self.id, epoch, generation, failed: operation, reason };
        let (is_local, _) =
            self.services.editor.edit(instance.project(), &self.services.author, &change).await?;
        if let Some(guest) =
            self.guest.filter(|guest| is_local && !guest.has_exited() && guest.is_departing())
        {
            guest.cancel_migration().await?;
        }
        self.wait_for_record_change().await;
        Ok(StepOutput::RolledBack)
    }

    async fn release_volume(self, volume: Uuid) -> Result<StepOutput, Failure> {
        if self.observed.run.is_some() {
            self.guest()?.remove_disk(volume).await?;
        }
        let project = self.instance()?.project();
        let change = ReleaseVolume { id: self.id, volume };
        self.services.editor.edit(project, &self.services.author, &change).await?;
        self.wait_for_record_change().await;
        Ok(StepOutput::Done)
    }

    /// Waits briefly for the cached records to reflect a commit, so that the step is not repeated.
    async fn wait_for_record_change(self) {
        let previous = self.instance.map(|instance| instance.record());
        self.wait_for_cache(|latest| Some(latest.record()) != previous).await;
    }

    /// Waits briefly until the cached records satisfy a condition, or the instance has left them.
    async fn wait_for_cache(self, is_current: impl Fn(&Instance) -> bool + Send) {
        let mut desired = self.desired.clone();
        let updated = desired.wait_for(move |latest| latest.as_deref().is_none_or(&is_current));
        drop(timeout(Duration::from_secs(1), updated).await);
    }

    async fn change_cdrom(self, drive: CdDrive, image: Option<Uuid>) -> Result<StepOutput, Failure> {
        without_output(self.guest()?.change_cdrom(drive, self.observed.medium(image)).await)
    }

    async fn limit_io(self) -> Result<StepOutput, Failure> {
        let result = self.guest()?.limit_io(self.instance()?.io_limits).await;
        // The limits are valid, but the guest can eject a disk at any time.
        without_output(result).map_err(|failure| Failure::transient(failure.reason))
    }

    /// Resumes a paused guest.
    async fn resume(self) -> Result<StepOutput, Failure> {
        // The guest writes immediately, and the cached records may not show yet that a replica is in sync.
        self.verify_replica_status().await?;
        self.guest()?.resume().await?;
        self.guest()?.set_clock().await;
        Ok(StepOutput::Done)
    }

    /// Requests a graceful shutdown. A failed button press is only logged, because the shutdown timeout
    /// powers the guest off eventually.
    async fn press_power_button(self) -> Result<StepOutput, Failure> {
        let guest = self.guest()?;
        let is_paused = self.observed.run.as_ref().is_some_and(|run| run.is_paused);
        if is_paused {
            self.verify_replica_status().await?;
        }
        let resume_result = if is_paused { guest.resume().await } else { Ok(()) };
        let press_result = match resume_result {
            Ok(()) => guest.press_power_button().await,
            Err(error) => Err(error),
        };
        if let Err(error) = press_result {
            tracing::debug!(instance = %self.id, error = %chain(&error), "cannot press the guest's power button");
        }
        Ok(StepOutput::Done)
    }
}

/// Converts the result of a step that has no output.
fn without_output<E: Into<Failure>>(result: Result<(), E>) -> Result<StepOutput, Failure> {
    result.map(|()| StepOutput::Done).map_err(Into::into)
}

/// The failure of a step whose preconditions no longer hold. The next pass plans from the new state.
fn state_changed() -> Failure {
    Failure::transient("the desired state has changed")
}
