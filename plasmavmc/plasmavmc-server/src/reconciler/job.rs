//! Carries out one step for an instance. What is decided elsewhere is done here, and nothing is tried twice.

mod begin;
mod copies;
mod lease;
mod leave;
mod migration;
mod prepare;
mod snapshots;

use std::{sync::Arc, time::Duration};

use photon_runtime::errors::chain;
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    backoff::Failure,
    claims::Claims,
    guests::Guests,
    host_shutdown::HostShutdown,
    journal::Journal,
    lease::Lease,
    metrics::Tally,
    observed::{Made, ObservedState},
    steps::Step,
    templates::Templates,
    transfer_slots::TransferSlots,
};
use crate::{
    backups::Targets,
    copies::{Copies, Tunnels},
    editor::{Author, Editor, Failed, ReleaseVolume, RollBack},
    hypervisor::{Guest, Hypervisor, HypervisorError},
    images::Images,
    metadata::records::{InstanceRecord, NicRecord, Power},
    networks::Networks,
    plan::Instance,
    reports::Reports,
    volumes::Volumes,
};

/// What everybody works with who looks after an instance.
#[derive(Debug)]
pub(super) struct Tools {
    pub(super) machine: String,
    /// As whom the machine changes records.
    pub(super) author: Author,
    pub(super) hypervisor: Hypervisor,
    pub(super) volumes: Volumes,
    /// Those that other machines have here, and the ways to this machine's own elsewhere.
    pub(super) copies: Copies,
    pub(super) ways: Tunnels,
    pub(super) images: Images,
    pub(super) networks: Networks,
    pub(super) editor: Editor,
    pub(super) reports: Reports,
    pub(super) tally: Tally,
    pub(super) diary: Journal,
    pub(super) guests: Guests,
    pub(super) templates: Templates,
    pub(super) lease: Lease,
    pub(super) host_shutdown: HostShutdown,
    /// The process gives its guests up, and they go on.
    pub(super) leaving: CancellationToken,
    pub(super) backups: Targets,
    pub(super) claims: Claims,
    pub(super) transfers: TransferSlots,
}

/// All that a step is done with.
#[derive(Debug, Clone, Copy)]
pub(super) struct Job<'a> {
    pub(super) id: Uuid,
    pub(super) tools: &'a Tools,
    pub(super) instance: Option<&'a Arc<Instance>>,
    pub(super) observed: &'a ObservedState,
    pub(super) guest: Option<&'a Guest>,
    /// What is wanted by now.
    pub(super) wishes: &'a watch::Receiver<Option<Arc<Instance>>>,
}

impl<'a> Job<'a> {
    /// Does a step, and returns what it has made.
    pub(super) async fn carry_out(self, step: Step) -> Result<Made, Failure> {
        match step {
            Step::Find => self.find().await,
            Step::Disk(id) => self.disk(id).await,
            Step::Kernel(image) => self.kernel(image).await,
            Step::Port(id) => self.port(id).await,
            Step::Seed => self.seed().await,
            Step::SettleLease => self.settle_lease().await,
            Step::Start => self.start().await,
            Step::PressPowerButton => self.press_power_button().await,
            Step::SwitchOff => done(self.guest()?.switch_off().await),
            Step::Pause => done(self.guest()?.pause().await),
            Step::Resume => self.resume().await,
            Step::AddDisk(id) => {
                let disk = self.observed.disks.get(&id).ok_or_else(changed)?;
                // The guest writes to it at once.
                self.count(id, None).await?;
                match done(self.guest()?.add_disk(disk).await) {
                    Err(failure) if failure.is_lasting => {
                        self.guest()?.remove_disk(id).await?;
                        self.roll_back(Failed::Attach(id), &failure.why).await
                    }
                    added => added,
                }
            }
            Step::RemoveDisk(id) => done(self.guest()?.remove_disk(id).await),
            Step::GrowDisk(id) => self.grow_disk(id).await,
            Step::JoinCopy(id) => self.join_copy(id).await,
            Step::PartCopy(id) => self.part_copy(id).await,
            Step::FillCopy(id) => self.fill_copy(id).await,
            Step::CountCopy(id) => self.count_copy(id).await,
            Step::AddNic(id) => {
                let nic = self.observed.nics.get(&id).ok_or_else(changed)?;
                done(self.guest()?.add_nic(nic).await)
            }
            Step::RemoveNic(id) => done(self.guest()?.remove_nic(id).await),
            Step::Unplug(id) => done(self.tools.networks.unplug(self.instance()?.project(), id).await),
            Step::TakeSnapshot(id) => Ok(Made::Snapshot(self.take_snapshot(id).await)),
            Step::EndSnapshot(id) => self.end_snapshot(id).await,
            Step::DropSnapshot(id) => self.drop_snapshot(id).await,
            Step::ForgetSnapshot(id) => self.forget_snapshot(id).await,
            Step::CheckRestore(snapshot) => self.check_restore(snapshot).await,
            Step::Restore(snapshot) => self.restore(snapshot).await,
            Step::Iso(image) => Ok(Made::Iso(image, self.image(image).await?.disk.unwrap_or_default())),
            Step::ChangeCdrom(_) => {
                done(self.guest()?.change_cdrom(self.observed.cdrom(self.instance()?.record())).await)
            }
            Step::ReleaseVolume(volume) => self.release_volume(volume).await,
            Step::SendSnapshots(id, _) => Box::pin(self.send_snapshots(id)).await,
            Step::Migrate => Box::pin(self.migrate()).await,
            Step::SettleMigration => self.roll_back(Failed::Move, "the move was interrupted").await,
            Step::Activate => self.activate().await,
            Step::Arrive => self.arrive().await,
            Step::DeletePorts => self.delete_ports().await,
            Step::LeaveDisk(id) => self.leave_disk(id).await,
            Step::ForgetGuest => self.forget_guest().await,
            Step::ForgetInstance => self.forget_instance().await,
        }
    }

    fn instance(&self) -> Result<&'a Arc<Instance>, Failure> {
        self.instance.ok_or_else(changed)
    }

    fn guest(&self) -> Result<&'a Guest, Failure> {
        self.guest.ok_or_else(changed)
    }

    fn nic(&self, port: Uuid) -> Result<&'a NicRecord, Failure> {
        let mut nics = self.instance()?.record().nics.iter();
        nics.find(|nic| nic.port == port).ok_or_else(changed)
    }

    /// Finds what an earlier process has started.
    async fn find(self) -> Result<Made, Failure> {
        let found = self.tools.hypervisor.adopt(self.id).await;
        let is_to_end = |record: &InstanceRecord| {
            record.is_going || (record.power == Power::Off && record.patience_s == 0)
        };
        // Nobody could ask it to.
        if matches!(found, Err(HypervisorError::Silent(_) | HypervisorError::Foreign))
            && self.instance.is_some_and(|instance| is_to_end(instance.record()))
        {
            self.tools.hypervisor.end(self.id).await?;
            return Ok(Made::Done);
        }
        if let Ok(Some(guest)) = &found
            && !guest.has_ended()
            && !guest.is_departing()
            && guest.awaited_migration().is_none()
        {
            guest.cancel_migration().await?;
            guest.thaw().await;
        }
        Ok(found?.map_or(Made::Done, Made::Guest))
    }

    /// Takes an order back in the records. A guest that turns out to stay here is no longer departing.
    async fn roll_back(self, failed: Failed, why: &str) -> Result<Made, Failure> {
        let instance = self.instance()?;
        let InstanceRecord { epoch, generation, .. } = *instance.record();
        let change = RollBack { id: self.id, epoch, generation, failed, why };
        let (is_here, _) = self.tools.editor.edit(instance.project(), &self.tools.author, &change).await?;
        if let Some(guest) = self.guest.filter(|guest| is_here && !guest.has_ended() && guest.is_departing())
        {
            guest.cancel_migration().await?;
        }
        self.until_record_changes().await;
        Ok(Made::RolledBack)
    }

    async fn release_volume(self, volume: Uuid) -> Result<Made, Failure> {
        if self.observed.run.is_some() {
            self.guest()?.remove_disk(volume).await?;
        }
        self.tools
            .editor
            .edit(self.instance()?.project(), &self.tools.author, &ReleaseVolume { id: self.id, volume })
            .await?;
        self.until_record_changes().await;
        Ok(Made::Done)
    }

    /// Gives the copy of the records time to learn of a commit, so that the step is not repeated.
    async fn until_record_changes(self) {
        let before = self.instance.map(|instance| instance.record());
        let mut wishes = self.wishes.clone();
        drop(
            timeout(
                Duration::from_secs(1),
                wishes.wait_for(|now| now.as_ref().map(|instance| instance.record()) != before),
            )
            .await,
        );
    }

    /// Lets a guest go on that stands.
    async fn resume(self) -> Result<Made, Failure> {
        // It writes at once, and a copy may count that the records here do not know of yet.
        self.ensure_counts_are_known().await?;
        self.guest()?.resume().await?;
        self.guest()?.set_clock().await;
        Ok(Made::Done)
    }

    /// Asks the guest to switch itself off. If that does not work, its time is over all the same some day.
    async fn press_power_button(self) -> Result<Made, Failure> {
        let guest = self.guest()?;
        let is_paused = self.observed.run.as_ref().is_some_and(|run| run.is_paused);
        if is_paused {
            self.ensure_counts_are_known().await?;
        }
        let resumed = if is_paused { guest.resume().await } else { Ok(()) };
        let pressed = match resumed {
            Ok(()) => guest.press_power_button().await,
            Err(problem) => Err(problem),
        };
        if let Err(problem) = pressed {
            tracing::debug!(instance = %self.id, error = %chain(&problem), "a guest cannot be asked to switch itself off");
        }
        Ok(Made::Done)
    }
}

/// A step that makes nothing of its own.
fn done<E: Into<Failure>>(done: Result<(), E>) -> Result<Made, Failure> {
    done.map(|()| Made::Done).map_err(Into::into)
}

/// What a step was decided by is not so any more. The next look knows.
fn changed() -> Failure {
    Failure::passing("the desired state has changed")
}
