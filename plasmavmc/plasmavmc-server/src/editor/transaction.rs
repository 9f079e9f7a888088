//! A PlasmaVMC transaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use metadata_store::{Entity, Version};
use photon_records::unix_ms;
use uuid::Uuid;

use super::{Author, EditError, Editor};
use crate::{
    hosts::Hosts,
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, OwnerRecord, Stamp},
    },
    quota::{Quota, QuotaUsage},
};

/// A commit that changes what a project has.
#[derive(Debug)]
pub(crate) struct Transaction<'a, 's> {
    /// The commit itself.
    pub(super) records: &'a mut photon_records::Transaction<'s>,
    pub(super) project: &'a str,
    pub(super) hosts: &'a Hosts,
    author: &'a Author,
    /// What the project has after the change.
    pub(super) held: QuotaUsage,
    /// What it has before, and the version of that.
    before: (Version, QuotaUsage),
    /// What was made of images, by these, and goes.
    pub(super) released: BTreeMap<Uuid, BTreeSet<Uuid>>,
}

impl<'a, 's> Transaction<'a, 's> {
    /// The project's record is read before everything else: while it stays as it is, so does what there is in the project.
    pub(super) async fn new(
        editor: &'a Editor,
        (project, author): (&'a str, &'a Author),
        records: &'a mut photon_records::Transaction<'s>,
    ) -> Result<Self, EditError> {
        let before: (Version, QuotaUsage) = records.read(&keys::project(project)).await?.unwrap_or_default();
        let (hosts, held) = (&editor.hosts, before.1.clone());
        Ok(Self { records, project, hosts, author, held, before, released: BTreeMap::new() })
    }

    /// Puts into the commit what follows from the change: the project's record, and images that nothing is made of any more.
    pub(super) async fn finish(mut self) -> Result<(), EditError> {
        for (image, users) in mem::take(&mut self.released) {
            self.settle_image(image, &users).await?;
        }
        if self.held == self.before.1 {
            return Ok(());
        }
        Ok(self.records.replace(keys::project(self.project), self.before.0, &self.held)?)
    }

    /// Makes sure that nothing of what counts has come to the project since, or has gone. For who decides by that, and changes no number of it.
    pub(super) fn keep_project(&mut self) {
        self.records.keep(keys::project(self.project), self.before.0);
    }

    /// Something of the project.
    pub(super) async fn object<E: Entity>(
        &mut self,
        kind: Kind,
        id: Uuid,
    ) -> Result<(Version, E), EditError> {
        let found = self.records.read(&keys::object(kind, self.project, id)).await?;
        found.ok_or_else(|| EditError::Missing { kind, named: id.to_string() })
    }

    /// The same, at the version that is expected; 0: whichever it has.
    pub(super) async fn expected<E: Entity>(
        &mut self,
        kind: Kind,
        id: Uuid,
        expected: Version,
    ) -> Result<(Version, E), EditError> {
        let (found, record) = self.object(kind, id).await?;
        expect(expected, found)?;
        Ok((found, record))
    }

    /// An instance of the project that nobody deletes.
    pub(super) async fn instance(&mut self, id: Uuid) -> Result<(Version, InstanceRecord), EditError> {
        let (version, record): (_, InstanceRecord) = self.object(Kind::Instance, id).await?;
        if record.is_going { Err(EditError::Going(Kind::Instance)) } else { Ok((version, record)) }
    }

    /// Adds something to the project. It is found by its id alone then.
    pub(super) fn add<E: Entity>(&mut self, kind: Kind, id: Uuid, record: &E) -> Result<(), EditError> {
        self.records.create(keys::object(kind, self.project, id), record)?;
        let owner = OwnerRecord { project: self.project.to_owned(), id };
        Ok(self.records.put_along(keys::home(id), &owner)?)
    }

    /// Makes another record of the one that was read.
    pub(super) fn replace<E: Entity>(
        &mut self,
        (kind, id): (Kind, Uuid),
        version: Version,
        record: &E,
    ) -> Result<(), EditError> {
        Ok(self.records.replace(keys::object(kind, self.project, id), version, record)?)
    }

    /// The same for an instance whose machine has something to do then. `change` says what, in a word or two.
    pub(super) fn order(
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

    /// Takes something away from the project, as it was read.
    pub(super) fn remove(&mut self, kind: Kind, id: Uuid, version: Version) {
        self.records.delete(keys::object(kind, self.project, id), version);
        self.records.delete_along(keys::home(id));
    }

    /// The project has so much of something in place of what it had.
    pub(super) fn exchange(&mut self, quota: Quota, before: u64, after: u64) -> Result<(), EditError> {
        match after.checked_sub(before) {
            Some(0) => {}
            Some(more) => self.held.gain(quota, more)?,
            None => self.held.lose(quota, before - after),
        }
        Ok(())
    }

    /// For a record that is new.
    pub(super) fn stamp(&self) -> Stamp {
        Stamp::now(&self.author.name)
    }

    /// For a record that is changed.
    pub(super) fn restamp(&self, before: &Stamp) -> Stamp {
        Stamp { created_unix_ms: before.created_unix_ms, ..self.stamp() }
    }

    /// Gives something another name; it had none before it was there, and has none when it is gone.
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

/// Refuses to change what somebody else has changed since it was looked at.
pub(super) fn expect(expected: Version, found: Version) -> Result<(), EditError> {
    match expected == Version::ABSENT || expected == found {
        true => Ok(()),
        false => Err(EditError::Changed { expected, found }),
    }
}
