//! Failover.
//!
//! Watches the leases of other machines. When one is not written any more, its instances that recover are started elsewhere.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use metadata_store::{
    Commit, Event, Follow, MetadataStore as _, Page, Record, Revision, StoreError, Update, Version, decode,
    encode,
};
use photon_runtime::errors::chain;
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep},
};

use super::{backoff::Failure, job::Tools};
use crate::{
    editor::{EndLease, RecoverInstance, Recovery},
    hypervisor::since_boot,
    leases::{Observations, WRITE_EVERY},
    metadata::{
        keys,
        records::{LeaseRecord, ReservedRecord},
    },
};

/// Between two looks at who is silent.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Watches the leases of other machines.
#[derive(Debug)]
pub(super) struct FailoverController {
    tools: Arc<Tools>,
    sightings: Observations,
    /// The leases of a list that is not complete.
    listing: Vec<Record>,
    /// The machines whose leases this one has taken. Somebody looks after each.
    taken: BTreeSet<String>,
    rescues: JoinSet<String>,
}

impl FailoverController {
    pub(super) fn new(tools: Arc<Tools>) -> Self {
        let (sightings, listing, taken) = (Observations::default(), Vec::new(), BTreeSet::new());
        Self { tools, sightings, listing, taken, rescues: JoinSet::new() }
    }

    /// Goes on for as long as it is polled.
    pub(super) async fn run(mut self) {
        let mut follow = Follow::new(Arc::new(self.tools.editor.store().clone()), keys::LEASES);
        let mut ticks = interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                update = follow.next() => self.take(update),
                _ = ticks.tick() => self.look().await,
                Some(Ok(machine)) = self.rescues.join_next() => {
                    self.taken.remove(&machine);
                }
            }
        }
    }

    fn take(&mut self, update: Update) {
        // Without a clock, nobody is taken for silent.
        let Ok(now) = since_boot() else { return };
        match update {
            Update::Page(Page { records, next, .. }) => {
                self.listing.extend(records);
                if next.is_none() {
                    self.sightings = Observations::default();
                    for Record { key, value, version } in mem::take(&mut self.listing) {
                        self.see(&key, Some(&value), version, now);
                    }
                }
            }
            Update::Revision(Revision { version, events }) => {
                for Event { key, value, .. } in events {
                    self.see(&key, value.as_deref(), version, now);
                }
            }
            Update::Lost(_why) => {
                self.listing.clear();
                self.sightings.begin_anew(now);
            }
        }
    }

    /// A lease is so from now on; `None`: it is gone. One that only newer programs can read is left to them.
    fn see(&mut self, key: &str, value: Option<&[u8]>, version: Version, now: Duration) {
        let machine = key.rsplit('/').next().unwrap_or_default();
        let lease = value.and_then(|value| decode::<LeaseRecord>(key, value).ok());
        let owner = lease.map(|lease| lease.owner).filter(|_| machine != self.tools.machine);
        if owner.as_ref().is_some_and(|owner| *owner != self.tools.machine) {
            self.sightings.see(machine, version, now);
            return;
        }
        self.sightings.forget(machine);
        if owner.is_some() && self.taken.insert(machine.to_owned()) {
            self.rescues.spawn(rescue(Arc::clone(&self.tools), machine.to_owned(), version));
        }
    }

    /// Asks the store for the leases that were not written for some time, and takes those that it is time for.
    async fn look(&mut self) {
        let Ok(now) = since_boot() else { return };
        for machine in self.sightings.doubtful(now) {
            let found = self.tools.lease_of(&machine).await.ok().map(|(version, _)| version);
            if self.sightings.confirm(&machine, found, now)
                && let Some(version) = found
                // When that has worked, the store tells of it, and the rescue begins.
                && let Err(error) = self.tools.take_lease(&machine, version).await
            {
                tracing::debug!(machine, error = %chain(&error), "the lease of a silent machine is not taken yet");
            }
        }
    }
}

/// Has the instances of a lost machine started elsewhere, until nothing is left to do or the machine is back. Returns which one it was.
async fn rescue(tools: Arc<Tools>, lost: String, mut version: Version) -> String {
    tracing::warn!(machine = lost, "a node has failed; restarting its recoverable instances elsewhere");
    let mut known = String::new();
    loop {
        match tools.empty(&lost).await {
            Ok(true) => return lost,
            Ok(false) => {}
            Err(Failure { why, .. }) if why == known => {}
            Err(Failure { why, .. }) => {
                tracing::warn!(
                    machine = lost,
                    why,
                    "an instance of a lost node is not started elsewhere yet"
                );
                known = why;
            }
        }
        sleep(WRITE_EVERY).await;
        // Others would take the lease from a machine that does not write it.
        version = match tools.take_lease(&lost, version).await {
            Ok(version) => version,
            Err(_unknown) => match tools.lease_of(&lost).await {
                Ok((version, Some(owner))) if owner == tools.machine => version,
                Ok(_others) => return lost,
                Err(_away) => version,
            },
        };
    }
}

impl Tools {
    /// The version of a machine's lease, and who has it.
    async fn lease_of(&self, machine: &str) -> Result<(Version, Option<String>), StoreError> {
        let found = photon_records::read::<LeaseRecord>(self.editor.store(), &keys::lease(machine)).await?;
        Ok(found.map_or((Version::ABSENT, None), |(version, lease)| (version, Some(lease.owner))))
    }

    /// Takes the lease of another machine, or keeps it, if it is at this version still.
    async fn take_lease(&self, machine: &str, version: Version) -> Result<Version, StoreError> {
        let value = encode(&LeaseRecord::new(&self.machine))?;
        self.editor.store().commit(Commit::put(&keys::lease(machine), value, version)).await
    }

    /// Puts the instances of a lost machine elsewhere. Returns whether there is nothing more to do.
    async fn empty(&self, lost: &str) -> Result<bool, Failure> {
        let found =
            photon_records::read::<ReservedRecord>(self.editor.store(), &keys::reserved(lost)).await?;
        let ((reserved, record), mut failed) = (found.unwrap_or_default(), None);
        for id in record.instances.keys().copied() {
            let Some(project) = self.editor.home(id).await? else { continue };
            let change = RecoverInstance { id, lost, owner: &self.machine };
            match self.editor.edit(&project, &self.author, &change).await {
                Ok((Recovery::At(machine), _)) => {
                    tracing::info!(instance = %id, lost, machine, "an instance of a lost machine is started elsewhere");
                }
                Ok((Recovery::Stays, _)) => {}
                Ok((Recovery::NotOurs, _)) => return Ok(true),
                Err(error) => failed = Some(Failure::from(error)),
            }
        }
        match failed {
            Some(failure) => Err(failure),
            None => {
                let change = EndLease { machine: lost, owner: &self.machine, reserved };
                Ok(self.editor.edit("", &self.author, &change).await?.0)
            }
        }
    }
}
