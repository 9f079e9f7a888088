//! Example records for tests, and a fixture that builds plans from them.

use std::collections::BTreeSet;

use metadata_store::{Entity, encode};
use photon_records::{DesiredState as _, Plan as _};
use serde_json::json;

use super::*;
use crate::metadata::{
    keys::{self, Kind},
    records::{DiskRecord, FirstBootRecord, Format, NicRecord, Power, SnapshotState, Stamp},
};

/// The desired state as seen by node `host-1`, and that node's plan.
pub(crate) struct PlanFixture {
    pub(crate) desired: DesiredState,
    plan: Plan,
}

impl PlanFixture {
    pub(crate) fn new() -> Self {
        Self { desired: DesiredState::default(), plan: Plan::new("host-1".to_owned()) }
    }

    pub(crate) fn put<E: Entity>(&mut self, kind: Kind, id: Uuid, record: &E) {
        let version = self.desired.version.next();
        assert!(self.desired.put(&keys::object(kind, "shop", id), &encode(record).unwrap()));
        self.desired.set_version(version);
    }

    pub(crate) fn remove(&mut self, kind: Kind, id: Uuid) {
        assert!(self.desired.remove(&keys::object(kind, "shop", id)));
    }

    /// Rebuilds the plan from the current records.
    pub(crate) fn next_plan(&mut self) -> &Plan {
        self.plan = self.plan.next(&self.desired);
        &self.plan
    }

    pub(crate) fn instance(&mut self, id: Uuid) -> Arc<Instance> {
        Arc::clone(&self.next_plan().instances[&id])
    }
}

/// Returns an instance that should run on `host-1` with the given volumes and ports.
pub(crate) fn instance(volumes: &[Uuid], ports: &[Uuid]) -> InstanceRecord {
    let disk = |volume: &Uuid| DiskRecord { volume: *volume, ends_with_instance: true };
    InstanceRecord {
        hardware: None,
        cdrom: None,
        driver_cdrom: None,
        detaching_nics: Vec::new(),
        io_limits: IoLimits::default(),
        lifecycle: crate::lifecycle::Lifecycle::default(),
        live_move: None,
        migration: None,
        detaching: [].into(),
        devices: [].into(),
        rollback: None,
        backup_schedule: None,
        name: "web".to_owned(),
        description: String::new(),
        cpus: 1,
        memory_mib: 128,
        image: None,
        template: None,
        disks: volumes.iter().map(disk).collect(),
        nics: ports.iter().map(|port| nic(*port)).collect(),
        first_boot: FirstBootRecord::default(),
        power: Power::Running,
        restarts: 0,
        patience_s: 60,
        restore: None,
        machine: "host-1".to_owned(),
        destination: None,
        epoch: 1,
        group: None,
        recovers: false,
        is_leased: false,
        tags: BTreeMap::new(),
        generation: 1,
        change: "create".to_owned(),
        changed_unix_ms: 1_000,
        is_going: false,
        token: String::new(),
        stamp: Stamp::default(),
        handover: None,
        rebuild: None,
    }
}

pub(crate) fn nic(port: Uuid) -> NicRecord {
    NicRecord {
        port,
        network: Uuid::nil(),
        mac: "0a:50:4e:00:00:01".to_owned(),
        addresses: Vec::new(),
        mtu: 1_400,
        ends_with_instance: true,
    }
}

/// Returns a 1 GiB volume stored on `host-1`.
pub(crate) fn volume() -> VolumeRecord {
    VolumeRecord {
        backup: None,
        pool: String::new(),
        former_replicas: BTreeSet::new(),
        replica_snapshots: BTreeMap::new(),
        deletion_protection: false,
        volume_type: String::new(),
        zone: String::new(),
        name: String::new(),
        description: String::new(),
        size_bytes: 1 << 30,
        image: None,
        machine: Some("host-1".to_owned()),
        twin: None,
        copies: BTreeSet::new(),
        instance: None,
        tags: BTreeMap::new(),
        stamp: Stamp::default(),
    }
}

pub(crate) fn snapshot(instance: Uuid, volumes: &[Uuid], state: SnapshotState) -> SnapshotRecord {
    SnapshotRecord {
        is_temporary: false,
        keys: None,
        quota_gib: None,
        name: "before".to_owned(),
        description: String::new(),
        instance,
        volumes: volumes.iter().copied().collect(),
        state,
        error: String::new(),
        stamp: Stamp::default(),
    }
}

/// Returns an image record, decoded from its stored JSON form.
pub(crate) fn image(format: Format) -> ImageRecord {
    let stamp = json!({"created_unix_ms": 0, "updated_unix_ms": 0, "updated_by": "ada"});
    let record = json!({
        "name": "debian", "description": "", "format": format, "stored_bytes": 0, "disk_bytes": 0, "sha256": "",
        "parts": {}, "is_public": false, "memory_mib_min": 0, "stamp": stamp,
    });
    serde_json::from_value(record).unwrap()
}
