//! The node inventory, assembled from records.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use metadata_store::{Entity, Record, Version, decode};
use photon_runtime::errors::chain;
use plasmavmc_placement::{Machine, PlacementRequest, Refusals, Resources, place};

use super::Host;
use crate::metadata::{
    keys,
    records::{CordonRecord, HostRecord, ReservedRecord},
};

/// ChainFire takes seconds to find a machine dead, so nobody needs to ask for each instance.
const VERDICTS_HOLD: Duration = Duration::from_millis(100);

/// Records by the names of their machines, with their versions.
type Written<E> = BTreeMap<String, (Version, E)>;

pub(super) struct Inventory {
    hosts: Written<HostRecord>,
    cordons: Written<CordonRecord>,
    reserved: Written<ReservedRecord>,
    is_dead: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// Made of the records, as it is needed to place an instance.
    machines: BTreeMap<String, Machine>,
    /// The same for everybody else, for as long as nothing changes.
    all: Option<Arc<BTreeMap<String, Host>>>,
    judged_at: Option<Instant>,
}

/// A machine for an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) machine: String,
    /// Of its host record.
    pub(crate) version: Version,
    /// What is thought to be reserved there.
    pub(crate) reserved: Resources,
}

impl Inventory {
    pub(super) fn new(is_dead: Arc<dyn Fn(&str) -> bool + Send + Sync>) -> Self {
        Self {
            hosts: Written::new(),
            cordons: Written::new(),
            reserved: Written::new(),
            is_dead,
            machines: BTreeMap::new(),
            all: None,
            judged_at: None,
        }
    }

    /// Takes over what a revision says of a record; `None`: it was deleted.
    pub(super) fn take(&mut self, key: &str, version: Version, value: Option<&[u8]>) {
        let name = key.rsplit('/').next().unwrap_or_default();
        if key.starts_with(keys::HOSTS) {
            put(&mut self.hosts, (name, key), version, value);
        } else if key.starts_with(keys::CORDONS) {
            put(&mut self.cordons, (name, key), version, value);
        } else {
            put(&mut self.reserved, (name, key), version, value);
        }
        self.update(name);
    }

    /// Takes over all records under a prefix, as one revision has them.
    pub(super) fn list(&mut self, prefix: &str, revision: Version, records: &[Record]) {
        // After a restore, records have lower versions than the known ones. Only what was learned behind the listing stays.
        let names = self.hosts.keys().chain(self.cordons.keys()).chain(self.reserved.keys());
        let known: BTreeSet<String> = names.map(|name| format!("{prefix}{name}")).collect();
        for key in &known {
            self.take(key, revision, None);
        }
        for Record { key, value, version } in records {
            self.take(key, *version, Some(value));
        }
    }

    pub(super) fn learn(&mut self, machine: &str, version: Version, record: ReservedRecord) {
        // Of what is gone, no version says since when.
        if version == Version::ABSENT || !is_newer(&self.reserved, machine, version) {
            self.reserved.insert(machine.to_owned(), (version, record));
            self.update(machine);
        }
    }

    pub(super) fn find(&mut self, wish: &PlacementRequest<'_>, salt: u64) -> Result<Found, Refusals> {
        self.judge();
        let machine = place(&self.machines, wish, salt)?;
        let version = self.hosts.get(&machine).map_or(Version::ABSENT, |(version, _)| *version);
        let reserved = self.machines.get(&machine).map(|machine| machine.reserved).unwrap_or_default();
        Ok(Found { machine, version, reserved })
    }

    pub(super) fn all(&mut self) -> Arc<BTreeMap<String, Host>> {
        self.judge();
        if let Some(all) = &self.all {
            return Arc::clone(all);
        }
        let host = |(name, (_, record)): (&String, &(Version, HostRecord))| {
            let Machine { reserved, is_cordoned, is_dead, .. } = *self.machines.get(name)?;
            let instances = self.reserved.get(name).map_or(0, |(_, reserved)| reserved.instances.len());
            Some((name.clone(), Host { record: record.clone(), reserved, instances, is_cordoned, is_dead }))
        };
        let all = Arc::new(self.hosts.iter().filter_map(host).collect());
        self.all = Some(Arc::clone(&all));
        all
    }

    /// Puts a machine together anew.
    fn update(&mut self, name: &str) {
        self.all = None;
        let Some((_, host)) = self.hosts.get(name) else {
            self.machines.remove(name);
            return;
        };
        let machine = Machine {
            zone: host.zone.clone(),
            capacity: host.capacity,
            reserved: self.reserved.get(name).map(|(_, reserved)| total(reserved)).unwrap_or_default(),
            is_cordoned: self.cordons.contains_key(name),
            is_dead: (self.is_dead)(&host.node),
        };
        self.machines.insert(name.to_owned(), machine);
    }

    /// Asks which machines are dead, if that was long ago.
    fn judge(&mut self) {
        if self.judged_at.is_some_and(|at| at.elapsed() < VERDICTS_HOLD) {
            return;
        }
        self.judged_at = Some(Instant::now());
        for (name, machine) in &mut self.machines {
            let is_dead = self.hosts.get(name).is_some_and(|(_, host)| (self.is_dead)(&host.node));
            if machine.is_dead != is_dead {
                machine.is_dead = is_dead;
                self.all = None;
            }
        }
    }
}

/// Whether what is known of a machine is newer than this.
fn is_newer<E>(written: &Written<E>, name: &str, version: Version) -> bool {
    written.get(name).is_some_and(|(known, _)| *known > version)
}

fn put<E: Entity>(
    written: &mut Written<E>,
    (name, key): (&str, &str),
    version: Version,
    value: Option<&[u8]>,
) {
    if is_newer(written, name, version) {
        return;
    }
    match value.map(|value| decode(key, value)).transpose() {
        Ok(Some(record)) => {
            written.insert(name.to_owned(), (version, record));
        }
        Ok(None) => {
            written.remove(name);
        }
        Err(error) => {
            tracing::warn!(error = %chain(&error), "a node runs a newer version than this process, which places nothing on it");
            written.remove(name);
        }
    }
}

/// All that is reserved at a machine.
pub(crate) fn total(record: &ReservedRecord) -> Resources {
    let disks = Resources { disk_gib: record.volumes.values().sum(), ..Resources::default() };
    record.instances.values().fold(disks, |sum, own| Resources {
        cpus: sum.cpus.saturating_add(own.cpus),
        memory_mib: sum.memory_mib.saturating_add(own.memory_mib),
        disk_gib: sum.disk_gib.saturating_add(own.disk_gib),
    })
}
