//! Watched caches of instance status from all nodes. Listing instances reads only their records, and waiting needs no polling.

use std::{collections::BTreeMap, sync::Arc};

use metadata_store::{Cache, CacheLimits, Snapshot, StoreError, Version};
use photon_records::until_known;
use photon_runtime::errors::chain;
use tokio::sync::watch;
use uuid::Uuid;

use super::InstanceStatus;
use crate::{
    hosts::{Host, Hosts},
    metadata::{
        ServiceStore, keys,
        records::{GuestRecord, InstanceRecord, MachineRecord},
    },
};

/// Some hundred bytes each.
const GUESTS: CacheLimits = CacheLimits { records_max: 500_000, bytes_max: 256 << 20 };

/// What machines say, as this process knows it. Clones share the copies.
#[derive(Clone)]
pub(crate) struct Guests {
    guests: Arc<Cache>,
    /// The machines whose processes run.
    machines: Arc<Cache>,
    hosts: Hosts,
}

/// What was known at one moment.
pub(crate) struct Observation {
    guests: Arc<Snapshot>,
    machines: Arc<Snapshot>,
    pub(crate) hosts: Arc<BTreeMap<String, Host>>,
}

impl Guests {
    /// Starts to follow the store. Needs a tokio runtime.
    pub(crate) fn follow(store: &ServiceStore, hosts: Hosts) -> Self {
        let follow = |prefix, limits| Arc::new(Cache::start(Arc::new(store.clone()), prefix, limits));
        let machines = follow(keys::MACHINES, CacheLimits::default());
        Self { guests: follow(keys::GUESTS, GUESTS), machines, hosts }
    }

    /// What is known now. Right after the start, it waits until something is.
    pub(crate) async fn sight(&self) -> Result<Observation, StoreError> {
        until_known(&self.guests).await?;
        until_known(&self.machines).await?;
        let hosts = self.hosts.all().await?;
        Ok(Observation { guests: self.guests.snapshot(), machines: self.machines.snapshot(), hosts })
    }

    /// Tells whenever a machine has said something new of an instance.
    pub(crate) fn changes(&self) -> watch::Receiver<Version> {
        self.guests.versions()
    }

    /// When the machine has said something of an instance the last time.
    pub(crate) fn version(&self, machine: &str, instance: Uuid) -> Version {
        let guests = self.guests.snapshot();
        guests.get(&keys::guest(machine, instance)).map_or(Version::ABSENT, |found| found.version)
    }
}

impl Observation {
    /// The same, as if no node had reported on its instances.
    pub(crate) fn without_reports(self) -> Self {
        Self { guests: Arc::default(), ..self }
    }

    /// What an instance does.
    pub(crate) fn standing(&self, id: Uuid, record: &InstanceRecord) -> InstanceStatus {
        let guest = self.guests.entity::<GuestRecord>(&keys::guest(&record.machine, id));
        let guest = guest.unwrap_or_else(|error| {
            // Its machine is newer than this process.
            tracing::debug!(error = %chain(&error), "what a machine says of an instance is passed over");
            None
        });
        InstanceStatus::new(record, guest, self.has(&record.machine))
    }

    /// Whether a machine is there: it lives, and its process runs.
    pub(crate) fn has(&self, machine: &str) -> bool {
        let lives = self.hosts.get(machine).is_some_and(|host| !host.is_dead);
        lives && self.machines.get(&keys::machine(machine)).is_some()
    }

    /// When a machine has told the last time by which records it works; 0: its process does not run.
    pub(crate) fn reported_unix_ms(&self, machine: &str) -> u64 {
        let found = self.machines.entity::<MachineRecord>(&keys::machine(machine));
        found.ok().flatten().map_or(0, |record| record.reported_unix_ms)
    }
}
