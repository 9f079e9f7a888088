//! Snapshot records. The instance's node creates and deletes the actual snapshots in its disks.

use metadata_store::Version;
use plasmavmc_proto::v1::CreateSnapshotRequest;
use uuid::Uuid;

use super::{
    Change, CopiedSnapshot, EditError, Stored,
    attachments::ensure_disks_settled,
    read::list_resources,
    transaction::{Transaction, check_version},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{
            GuestRecord, InstanceRecord, RestoreProgress, RestoreRecord, SnapshotRecord, SnapshotState,
            VolumeRecord,
        },
    },
    quota::{Quota, gib},
    spec::{self, InvalidField},
};

/// The limit per instance, chosen so that an instance and its snapshots can be removed in one commit.
pub(crate) const SNAPSHOTS_MAX: usize = 100;

/// Requests a snapshot of all disks of an instance.
#[derive(Debug)]
pub(crate) struct CreateSnapshot<'a> {
    pub(crate) instance: Uuid,
    pub(crate) request: &'a CreateSnapshotRequest,
}

impl Change for CreateSnapshot<'_> {
    type Output = (Uuid, SnapshotRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        transaction.add_snapshot(Uuid::now_v7(), self.instance, spec::new_snapshot(self.request)?).await
    }
}

/// Requests a snapshot for a backup or an export. Its size is not charged to the quota.
#[derive(Debug)]
pub(crate) struct CreateTemporarySnapshot {
    pub(crate) id: Uuid,
    pub(crate) instance: Uuid,
}

impl Change for CreateTemporarySnapshot {
    type Output = (Uuid, SnapshotRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let request = CreateSnapshotRequest {
            description: "for a backup or an export".to_owned(),
            ..Default::default()
        };
        let record = SnapshotRecord { is_temporary: true, ..spec::new_snapshot(&request)? };
        transaction.add_snapshot(self.id, self.instance, record).await
    }
}

impl Transaction<'_, '_> {
    /// Returns the latest generation of an instance that a node has reported as applied, or 0.
    pub(super) async fn applied_generation(&self, instance: Uuid, node: &str) -> Result<u64, EditError> {
        let report = self.records.peek::<GuestRecord>(&keys::guest(node, instance)).await?;
        Ok(report.map_or(0, |(_, guest)| guest.generation))
    }

    async fn add_snapshot(
        &mut self,
        id: Uuid,
        instance: Uuid,
        mut record: SnapshotRecord,
    ) -> Result<(Uuid, SnapshotRecord), EditError> {
        let (version, owner) = self.instance(instance).await?;
        ensure_disks_settled(&owner)?;
        let disks = owner.disks;
        if disks.is_empty() {
            return Err(
                InvalidField::new("instance", "one without a disk", "one with at least one disk").into()
            );
        }
        if self.snapshots_of(instance).await?.len() >= SNAPSHOTS_MAX {
            let found = format!("one with {SNAPSHOTS_MAX} snapshots");
            return Err(InvalidField::new("instance", found, "one with fewer; delete some").into());
        }
        record.instance = instance;
        record.stamp = self.stamp();
        record.volumes = disks.iter().map(|disk| disk.volume).collect();
        self.usage.allocate(Quota::Snapshots, 1)?;
        if !record.is_temporary {
            // A snapshot can grow to the full size of the disks.
            let mut size_gib = 0;
            for volume in &record.volumes {
                let (_, volume) = self.object::<VolumeRecord>(Kind::Volume, *volume).await?;
                size_gib += gib(volume.size_bytes);
            }
            record.quota_gib = Some(size_gib);
            self.usage.allocate(Quota::VolumeGib, size_gib)?;
        }
        self.rename(Kind::Snapshot, id, "", &record.name).await?;
        self.add(Kind::Snapshot, id, &record)?;
        // Retry if the instance is deleted or its disks change before the commit.
        self.records.require_unchanged(keys::object(Kind::Instance, self.project, instance), version);
        Ok((id, record))
    }
}

/// Records the outcome of a requested snapshot. Does nothing if the snapshot is no longer pending.
#[derive(Debug)]
pub(crate) struct FinishSnapshot {
    pub(crate) id: Uuid,
    /// Success, or the error message.
    pub(crate) outcome: Result<(), String>,
    /// The replicas that have taken the snapshot too.
    pub(crate) copies: Vec<CopiedSnapshot>,
}

impl Change for FinishSnapshot {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Some((version, record)) = transaction.snapshot(self.id).await? else { return Ok(()) };
        if record.state != SnapshotState::Wanted {
            return Ok(());
        }
        transaction.add_snapshot_copies(self.id, &self.copies).await?;
        let (state, error) = match &self.outcome {
            Ok(()) => (SnapshotState::Ready, String::new()),
            Err(error) => (SnapshotState::Failed, error.clone()),
        };
        transaction.replace((Kind::Snapshot, self.id), version, &SnapshotRecord { state, error, ..record })
    }
}

/// Marks a snapshot for deletion by its node. Idempotent.
#[derive(Debug)]
pub(crate) struct DeleteSnapshot {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteSnapshot {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, SnapshotRecord) = transaction.object(Kind::Snapshot, self.id).await?;
        if record.state == SnapshotState::Going {
            return Ok(());
        }
        check_version(self.expected, version)?;
        // Not allowed during a move, which may already have copied the snapshot.
        let owner = transaction
            .records
            .read(&keys::object(Kind::Instance, transaction.project, record.instance))
            .await?;
        owner.map_or(Ok(()), |(_, instance)| ensure_disks_settled(&instance))?;
        transaction.use_disk_reserve();
        let stamp = transaction.restamp(&record.stamp);
        let record = SnapshotRecord { state: SnapshotState::Going, stamp, ..record };
        transaction.replace((Kind::Snapshot, self.id), version, &record)
    }
}

/// Removes a snapshot's record after its node has deleted it from all disks. Idempotent.
#[derive(Debug)]
pub(crate) struct PurgeSnapshot {
    pub(crate) id: Uuid,
}

impl Change for PurgeSnapshot {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        match transaction.snapshot(self.id).await? {
            Some((version, record)) => transaction.remove_snapshot(self.id, (version, &record)).await,
            None => Ok(()),
        }
    }
}

/// Reverts all disks of an instance to a snapshot.
#[derive(Debug)]
pub(crate) struct RestoreSnapshot {
    pub(crate) id: Uuid,
    pub(crate) snapshot: Uuid,
}

impl Change for RestoreSnapshot {
    type Output = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, snapshot } = *self;
        let (version, mut record) = transaction.instance(id).await?;
        ensure_disks_settled(&record)?;
        // A node takes the request that an instance arrives with for completed.
        if record.epoch > 1 && transaction.applied_generation(id, &record.machine).await? == 0 {
            return Err(EditError::Precondition(
                "the instance is still arriving on its node; restore it afterwards",
            ));
        }
        let (snapshot_version, snapshot_record): (_, SnapshotRecord) =
            transaction.object(Kind::Snapshot, snapshot).await?;
        if snapshot_record.instance != id {
            return Err(EditError::Missing { kind: Kind::Snapshot, id_or_name: snapshot.to_string() });
        }
        if snapshot_record.state != SnapshotState::Ready {
            return Err(EditError::NotReady { snapshot, error: snapshot_record.error });
        }
        // A disk that is not reverted would be inconsistent with the others. Disks detached since the
        // snapshot do not matter.
        if let Some(disk) = record.disks.iter().find(|disk| !snapshot_record.volumes.contains(&disk.volume)) {
            return Err(EditError::NotInSnapshot { volume: disk.volume });
        }
        transaction
            .records
            .require_unchanged(keys::object(Kind::Snapshot, transaction.project, snapshot), snapshot_version);
        if let Some(keys) = snapshot_record.keys {
            transaction.replace_keys(id, &mut record, keys).await?;
        }
        let count = record.restore.map_or(0, |restore| restore.count) + 1;
        let generation = record.generation + 1;
        let restore =
            Some(RestoreRecord { count, snapshot, generation, progress: RestoreProgress::Requested });
        transaction.bump_generation(id, version, InstanceRecord { restore, ..record }, "restore")
    }
}

impl Transaction<'_, '_> {
    async fn snapshot(&mut self, id: Uuid) -> Result<Option<(Version, SnapshotRecord)>, EditError> {
        Ok(self.records.read(&keys::object(Kind::Snapshot, self.project, id)).await?)
    }

    /// Lists an instance's snapshots. Creating or removing one also changes the project's record.
    pub(super) async fn snapshots_of(
        &self,
        instance: Uuid,
    ) -> Result<Vec<Stored<SnapshotRecord>>, EditError> {
        let prefix = keys::collection_prefix(Kind::Snapshot, Some(self.project));
        let mut snapshots = list_resources::<SnapshotRecord>(self.records.store(), &prefix).await?;
        snapshots.retain(|snapshot| snapshot.record.instance == instance);
        Ok(snapshots)
    }

    /// Removes the snapshot records of an instance that is being purged.
    pub(super) async fn remove_snapshots(&mut self, instance: Uuid) -> Result<(), EditError> {
        for Stored { id, version, record, .. } in self.snapshots_of(instance).await? {
            self.remove_snapshot(id, (version, &record)).await?;
        }
        Ok(())
    }

    async fn remove_snapshot(
        &mut self,
        id: Uuid,
        (version, record): (Version, &SnapshotRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Quota::Snapshots, 1);
        self.usage.release(Quota::VolumeGib, record.quota_gib.unwrap_or_default());
        self.rename(Kind::Snapshot, id, &record.name, "").await?;
        self.remove(Kind::Snapshot, id, version);
        Ok(())
    }
}
