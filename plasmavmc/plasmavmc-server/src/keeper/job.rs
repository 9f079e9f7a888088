//! Carries out one step for an instance. What is decided elsewhere is done here, and nothing is tried twice.

mod begin;
mod copies;
mod lease;
mod leave;
mod prepare;
mod snapshots;

use std::sync::Arc;

use photon_runtime::errors::chain;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    figures::Tally,
    guests::Guests,
    host_shutdown::HostShutdown,
    lease::Lease,
    past::Diary,
    setbacks::Failure,
    steps::Step,
    templates::Templates,
    there::{Made, There},
};
use crate::{
    copies::{Copies, Ways},
    editor::{Author, Editor},
    hypervisor::{Guest, Hypervisor, Trouble},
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
    pub(super) ways: Ways,
    pub(super) images: Images,
    pub(super) networks: Networks,
    pub(super) editor: Editor,
    pub(super) reports: Reports,
    pub(super) tally: Tally,
    pub(super) diary: Diary,
    pub(super) guests: Guests,
    pub(super) templates: Templates,
    pub(super) lease: Lease,
    pub(super) host_shutdown: HostShutdown,
    /// The process gives its guests up, and they go on.
    pub(super) leaving: CancellationToken,
}

/// All that a step is done with.
#[derive(Debug, Clone, Copy)]
pub(super) struct Job<'a> {
    pub(super) id: Uuid,
    pub(super) tools: &'a Tools,
    pub(super) instance: Option<&'a Arc<Instance>>,
    pub(super) there: &'a There,
    pub(super) guest: Option<&'a Guest>,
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
                let disk = self.there.disks.get(&id).ok_or_else(changed)?;
                // The guest writes to it at once.
                self.count(id, None).await?;
                done(self.guest()?.add_disk(disk).await)
            }
            Step::RemoveDisk(id) => done(self.guest()?.remove_disk(id).await),
            Step::GrowDisk(id) => self.grow_disk(id).await,
            Step::JoinCopy(id) => self.join_copy(id).await,
            Step::PartCopy(id) => self.part_copy(id).await,
            Step::FillCopy(id) => self.fill_copy(id).await,
            Step::CountCopy(id) => self.count_copy(id).await,
            Step::AddNic(id) => {
                let nic = self.there.nics.get(&id).ok_or_else(changed)?;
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
        if matches!(found, Err(Trouble::Silent(_) | Trouble::Foreign))
            && self.instance.is_some_and(|instance| is_to_end(instance.record()))
        {
            self.tools.hypervisor.end(self.id).await?;
            return Ok(Made::Done);
        }
        Ok(found?.map_or(Made::Done, Made::Guest))
    }

    /// Lets a guest go on that stands.
    async fn resume(self) -> Result<Made, Failure> {
        // It writes at once, and a copy may count that the records here do not know of yet.
        self.ensure_counts_are_known().await?;
        done(self.guest()?.resume().await)
    }

    /// Asks the guest to switch itself off. If that does not work, its time is over all the same some day.
    async fn press_power_button(self) -> Result<Made, Failure> {
        let guest = self.guest()?;
        let is_paused = self.there.run.as_ref().is_some_and(|run| run.is_paused);
        if is_paused {
            self.ensure_counts_are_known().await?;
        }
        let resumed = if is_paused { guest.resume().await } else { Ok(()) };
        let pressed = match resumed {
            Ok(()) => guest.press_power_button().await,
            Err(trouble) => Err(trouble),
        };
        if let Err(trouble) = pressed {
            tracing::debug!(instance = %self.id, error = %chain(&trouble), "a guest cannot be asked to switch itself off");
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
    Failure::passing("something else is wanted by now")
}
