//! A PlasmaVMC transaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use metadata_store::{Entity, Version};
use photon_records::{Cleanups, Pending, unix_ms};
use photon_runtime::feature_level::FeatureGate;
use uuid::Uuid;

use super::{Author, EditError, Editor};
use crate::{
    hosts::Hosts,
    metadata::{
        cleanups::Cleanup,
        keys::{self, Kind},
        records::{InstanceRecord, OwnerRecord, Stamp},
    },
    quota::{Quota, QuotaUsage},
};

/// A transaction on one project's resources.
#[derive(Debug)]
pub(crate) struct Transaction<'a, 's> {
    /// The underlying store transaction.
    pub(super) records: &'a mut photon_records::Transaction<'s>,
    pub(super) project: &'a str,
    pub(super) hosts: &'a Hosts,
    pub(super) features: &'a FeatureGate,
    pub(super) lifecycle_features: &'a FeatureGate,
    pub(super) restore_features: &'a FeatureGate,
    cleanups: &'a Cleanups<Cleanup>,
    /// The creation that the commit completes.
    pub(super) pending: Option<&'a Pending<Cleanup>>,
    author: &'a Author,
    /// The project's usage and quotas, including this change.
    pub(super) usage: QuotaUsage,
    /// The project's record as it was read, with its version.
    before: (Version, QuotaUsage),
    /// The image references to drop: the IDs of the referring resources, by image.
    pub(super) released_images: BTreeMap<Uuid, BTreeSet<Uuid>>,
}

impl<'a, 's> Transaction<'a, 's> {
    /// Reads the project's record first: while that is unchanged, no resource has been added or removed.
    pub(super) async fn new(
        editor: &'a Editor,
        (project, author): (&'a str, &'a Author),
        records: &'a mut photon_records::Transaction<'s>,
    ) -> Result<Self, EditError> {
        let before: (Version, QuotaUsage) = records.read(&keys::project(project)).await?.unwrap_or_default();
        let hosts = &editor.hosts;
        let features = &editor.features;
        let usage = before.1.clone();
        Ok(Self {
            records,
            project,
            hosts,
            features,
            lifecycle_features: &editor.lifecycle_features,
            restore_features: &editor.restore_features,
            cleanups: &editor.cleanups,
            pending: editor.pending.as_deref(),
            author,
            usage,
            before,
            released_images: BTreeMap::new(),
        })
    }

    /// Stages the implied writes: the project's usage, and the removal of deleted images that are no longer
    /// referenced.
    pub(super) async fn finish(mut self) -> Result<(), EditError> {
        for (image, users) in mem::take(&mut self.released_images) {
            self.drop_image_references(image, &users).await?;
        }
        if let Some(pending) = self.pending {
            pending.complete(self.records).await?;
        }
        if self.usage == self.before.1 {
            return Ok(());
        }
        Ok(self.records.replace(keys::project(self.project), self.before.0, &self.usage)?)
    }

    /// Stores a task for another service with this commit.
    pub(super) fn schedule_cleanup(&mut self, subject: &str, task: Cleanup) -> Result<(), EditError> {
        self.cleanups.schedule(self.records, self.project, subject, task)?;
        Ok(())
    }

    /// Makes the commit fail if the project's usage has changed. For changes that depend on the set of
    /// resources without altering it.
    pub(super) fn require_project_unchanged(&mut self) {
        self.records.require_unchanged(keys::project(self.project), self.before.0);
    }

    /// Fails if a node does not support `feature` yet.
    pub(super) async fn require_feature(&self, feature: &str) -> Result<(), EditError> {
        let result = self.features.require(feature).await;
        result.map_err(|status| EditError::NotUpgraded(status.message().to_owned()))
    }

    /// Like [`Self::require_feature`], for level `FAILOVER_CAPACITY`.
    pub(super) async fn require_lifecycle_feature(&self, feature: &str) -> Result<(), EditError> {
        let result = self.lifecycle_features.require(feature).await;
        result.map_err(|status| EditError::NotUpgraded(status.message().to_owned()))
    }

    /// Like [`Self::require_feature`], for level `RELEASE_0_5`.
    pub(super) async fn require_restore_feature(&self, feature: &str) -> Result<(), EditError> {
        let result = self.restore_features.require(feature).await;
        result.map_err(|status| EditError::NotUpgraded(status.message().to_owned()))
    }

    /// Lets a small update commit on a full database, because it is a step toward freeing space.
    pub(super) fn use_disk_reserve(&mut self) {
        self.records.delete_unchecked(keys::frees_space());
    }

    /// Reads a resource of the project.
    pub(super) async fn object<E: Entity>(
        &mut self,
        kind: Kind,
        id: Uuid,
    ) -> Result<(Version, E), EditError> {
        let entry = self.records.read(&keys::object(kind, self.project, id)).await?;
        entry.ok_or_else(|| EditError::Missing { kind, id_or_name: id.to_string() })
    }

    /// Reads a resource and checks its version. An expected version of 0 matches any.
    pub(super) async fn object_at_version<E: Entity>(
        &mut self,
        kind: Kind,
        id: Uuid,
        expected: Version,
    ) -> Result<(Version, E), EditError> {
        let (version, record) = self.object(kind, id).await?;
        check_version(expected, version)?;
        Ok((version, record))
    }

    /// Reads an instance, and fails if it is being deleted.
    pub(super) async fn instance(&mut self, id: Uuid) -> Result<(Version, InstanceRecord), EditError> {
        let (version, record): (_, InstanceRecord) = self.object(Kind::Instance, id).await?;
        if record.is_going { Err(EditError::Deleting(Kind::Instance)) } else { Ok((version, record)) }
    }

    /// Creates a resource and the index entry that maps its ID to the project.
    pub(super) fn add<E: Entity>(&mut self, kind: Kind, id: Uuid, record: &E) -> Result<(), EditError> {
        self.records.create(keys::object(kind, self.project, id), record)?;
        let owner = OwnerRecord { project: self.project.to_owned(), id };
        Ok(self.records.put_unchecked(keys::project_index(id), &owner)?)
    }

    /// Replaces a record that was read at `version`.
    pub(super) fn replace<E: Entity>(
        &mut self,
        (kind, id): (Kind, Uuid),
        version: Version,
        record: &E,
    ) -> Result<(), EditError> {
        Ok(self.records.replace(keys::object(kind, self.project, id), version, record)?)
    }

    /// Replaces an instance's record and increments its generation, so that its node acts on it. `change` is
    /// a short label for the operation.
    pub(super) fn bump_generation(
        &mut self,
        id: Uuid,
        version: Version,
        record: InstanceRecord,
        change: &str,
    ) -> Result<InstanceRecord, EditError> {
        let record = InstanceRecord {
            generation: record.generation + 1,
            change: change.to_owned(),
            changed_unix_ms: unix_ms(),
            stamp: self.restamp(&record.stamp),
            ..record
        };
        self.replace((Kind::Instance, id), version, &record)?;
        Ok(record)
    }

    /// Deletes a resource that was read at `version`.
    pub(super) fn remove(&mut self, kind: Kind, id: Uuid, version: Version) {
        self.records.delete(keys::object(kind, self.project, id), version);
        self.records.delete_unchecked(keys::project_index(id));
    }

    /// Adjusts the project's usage by the difference between `before` and `after`.
    pub(super) fn adjust_usage(&mut self, quota: Quota, before: u64, after: u64) -> Result<(), EditError> {
        match after.checked_sub(before) {
            Some(0) => {}
            Some(increase) => self.usage.allocate(quota, increase)?,
            None => self.usage.release(quota, before - after),
        }
        Ok(())
    }

    /// Returns the timestamps and author for a new record.
    pub(super) fn stamp(&self) -> Stamp {
        Stamp::now(&self.author.name)
    }

    /// Returns the timestamps and author for an updated record.
    pub(super) fn restamp(&self, before: &Stamp) -> Stamp {
        Stamp { created_unix_ms: before.created_unix_ms, ..self.stamp() }
    }

    /// Updates the name index. `from` is empty on creation, and `to` is empty on deletion.
    pub(super) async fn rename(
        &mut self,
        kind: Kind,
        id: Uuid,
        from: &str,
        to: &str,
    ) -> Result<(), EditError> {
        let is_taken =
            self.records.rename(id, (from, to), |name| keys::name(kind, self.project, name)).await?;
        if is_taken {
            return Err(EditError::Exists { kind, name: to.to_owned() });
        }
        Ok(())
    }
}

/// Checks a request's expected version. `Version::ABSENT` matches any.
pub(super) fn check_version(expected: Version, actual: Version) -> Result<(), EditError> {
    match expected == Version::ABSENT || expected == actual {
        true => Ok(()),
        false => Err(EditError::VersionMismatch { expected, found: actual }),
    }
}
