//! Snapshots: the machine of an instance takes them, and takes them out of its disks again.

use metadata_store::Version;
use plasmavmc_proto::v1::CreateSnapshotRequest;
use uuid::Uuid;

use super::{
    Change, EditError, Stored,
    attachments::ensure_stays,
    read::all,
    transaction::{Transaction, expect},
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, RestoreRecord, SnapshotRecord, SnapshotState, VolumeRecord},
    },
    quota::{Quota, gib},
    spec::{self, Invalid},
};

/// Most snapshots of an instance: with them, it is forgotten in one commit.
const SNAPSHOTS_MAX: usize = 100;

/// Wants a snapshot of all disks of an instance.
#[derive(Debug)]
pub(crate) struct CreateSnapshot<'a> {
    pub(crate) instance: Uuid,
    pub(crate) request: &'a CreateSnapshotRequest,
}

impl Change for CreateSnapshot<'_> {
    type Made = (Uuid, SnapshotRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        transaction.add_snapshot(Uuid::now_v7(), self.instance, spec::snapshot(self.request)?).await
    }
}

/// Wants one for a backup or an export. Its size does not count.
#[derive(Debug)]
pub(crate) struct CreateTemporarySnapshot {
    pub(crate) id: Uuid,
    pub(crate) instance: Uuid,
}

impl Change for CreateTemporarySnapshot {
    type Made = (Uuid, SnapshotRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let request = CreateSnapshotRequest {
            description: "for a backup or an export".to_owned(),
            ..Default::default()
        };
        transaction
            .add_snapshot(
                self.id,
                self.instance,
                SnapshotRecord { is_temporary: true, ..spec::snapshot(&request)? },
            )
            .await
    }
}

impl Transaction<'_, '_> {
    async fn add_snapshot(
        &mut self,
        id: Uuid,
        instance: Uuid,
        mut record: SnapshotRecord,
    ) -> Result<(Uuid, SnapshotRecord), EditError> {
        let (version, InstanceRecord { disks, destination, .. }) = self.instance(instance).await?;
        if destination.is_some() {
            return Err(EditError::Moving);
        }
        if disks.is_empty() {
            return Err(
                Invalid::new("instance", "one without a disk", "one that has something to keep").into()
            );
        }
        if self.snapshots_of(instance).await?.len() >= SNAPSHOTS_MAX {
            let found = format!("one with {SNAPSHOTS_MAX} snapshots");
            return Err(Invalid::new("instance", found, "one with fewer; delete some").into());
        }
        (record.instance, record.stamp) = (instance, self.stamp());
        record.volumes = disks.iter().map(|disk| disk.volume).collect();
        self.held.gain(Quota::Snapshots, 1)?;
        if !record.is_temporary {
            // Each can come to hold as much as the disks themselves.
            let mut size_gib = 0;
            for volume in &record.volumes {
                size_gib += gib(self.object::<VolumeRecord>(Kind::Volume, *volume).await?.1.size_bytes);
            }
            self.held.gain(Quota::VolumeGib, *record.quota_gib.insert(size_gib))?;
        }
        self.rename(Kind::Snapshot, id, "", &record.name).await?;
        self.add(Kind::Snapshot, id, &record)?;
        // If the instance begins to go, or has other disks, this is decided again.
        self.records.keep(keys::object(Kind::Instance, self.project, instance), version);
        Ok((id, record))
    }
}

/// Notes what has become of a snapshot that was wanted. It may be one that nobody wants any more.
#[derive(Debug)]
pub(crate) struct EndSnapshot {
    pub(crate) id: Uuid,
    /// Or why it has failed.
    pub(crate) outcome: Result<(), String>,
}

impl Change for EndSnapshot {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Some((version, record)) = transaction.snapshot(self.id).await? else { return Ok(()) };
        if record.state != SnapshotState::Wanted {
            return Ok(());
        }
        let (state, error) = match &self.outcome {
            Ok(()) => (SnapshotState::Ready, String::new()),
            Err(error) => (SnapshotState::Failed, error.clone()),
        };
        transaction.replace((Kind::Snapshot, self.id), version, &SnapshotRecord { state, error, ..record })
    }
}

/// Has the machine take a snapshot out of the disks. Again, it changes nothing.
#[derive(Debug)]
pub(crate) struct DeleteSnapshot {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteSnapshot {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, SnapshotRecord) = transaction.object(Kind::Snapshot, self.id).await?;
        if record.state == SnapshotState::Going {
            return Ok(());
        }
        expect(self.expected, version)?;
        // It may have been copied to the destination already.
        let owner = transaction
            .records
            .read(&keys::object(Kind::Instance, transaction.project, record.instance))
            .await?;
        owner.map_or(Ok(()), |(_, instance)| ensure_stays(&instance))?;
        let stamp = transaction.restamp(&record.stamp);
        let record = SnapshotRecord { state: SnapshotState::Going, stamp, ..record };
        transaction.replace((Kind::Snapshot, self.id), version, &record)
    }
}

/// Takes away the record of a snapshot that is in no disk any more. Again, it changes nothing.
#[derive(Debug)]
pub(crate) struct ForgetSnapshot {
    pub(crate) id: Uuid,
}

impl Change for ForgetSnapshot {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        match transaction.snapshot(self.id).await? {
            Some((version, record)) => transaction.remove_snapshot(self.id, (version, &record)).await,
            None => Ok(()),
        }
    }
}

/// Takes all disks of an instance back to how they were.
#[derive(Debug)]
pub(crate) struct RestoreSnapshot {
    pub(crate) id: Uuid,
    pub(crate) snapshot: Uuid,
}

impl Change for RestoreSnapshot {
    type Made = InstanceRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<InstanceRecord, EditError> {
        let Self { id, snapshot } = *self;
        let (version, record) = transaction.instance(id).await?;
        ensure_stays(&record)?;
        let (found, known): (_, SnapshotRecord) = transaction.object(Kind::Snapshot, snapshot).await?;
        if known.instance != id {
            return Err(EditError::Missing { kind: Kind::Snapshot, named: snapshot.to_string() });
        }
        if known.state != SnapshotState::Ready {
            return Err(EditError::NotReady { snapshot, error: known.error });
        }
        // A disk that stayed as it is would not fit the others. One that is gone is missed by nobody.
        if let Some(disk) = record.disks.iter().find(|disk| !known.volumes.contains(&disk.volume)) {
            return Err(EditError::NotInSnapshot { volume: disk.volume });
        }
        transaction.records.keep(keys::object(Kind::Snapshot, transaction.project, snapshot), found);
        let count = record.restore.map_or(0, |restore| restore.count) + 1;
        let restore = Some(RestoreRecord { count, snapshot });
        transaction.order(id, version, InstanceRecord { restore, ..record }, "restore")
    }
}

impl Transaction<'_, '_> {
    /// A snapshot, if it is there.
    async fn snapshot(&mut self, id: Uuid) -> Result<Option<(Version, SnapshotRecord)>, EditError> {
        Ok(self.records.read(&keys::object(Kind::Snapshot, self.project, id)).await?)
    }

    /// All snapshots of an instance. They come and go with the project's record.
    pub(super) async fn snapshots_of(
        &self,
        instance: Uuid,
    ) -> Result<Vec<Stored<SnapshotRecord>>, EditError> {
        let prefix = keys::all(Kind::Snapshot, Some(self.project));
        let mut snapshots = all::<SnapshotRecord>(self.records.store(), &prefix).await?;
        snapshots.retain(|snapshot| snapshot.record.instance == instance);
        Ok(snapshots)
    }

    /// Takes away all snapshots of an instance that goes with its disks.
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
        self.held.lose(Quota::Snapshots, 1);
        self.held.lose(Quota::VolumeGib, record.quota_gib.unwrap_or_default());
        self.rename(Kind::Snapshot, id, &record.name, "").await?;
        self.remove(Kind::Snapshot, id, version);
        Ok(())
    }
}
