//! Images, whose data is in object storage before their records are there.
//!
//! Machines need to know what an image is for as long as anything is made of it. So one that is deleted is hidden from everybody else
//! first, and goes with the last of that.

use std::collections::BTreeSet;

use metadata_store::{MetadataStore as _, Version};
use plasmavmc_proto::v1::ImageSpec;
use uuid::Uuid;

use super::{Change, EditError, read::home, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{ImageRecord, OwnerRecord, UseRecord},
    },
    quota::{Quota, gib},
    spec,
};

/// Creates an image whose data is there, under its id.
#[derive(Debug)]
pub(crate) struct CreateImage {
    pub(crate) id: Uuid,
    pub(crate) record: ImageRecord,
}

impl Change for CreateImage {
    type Made = ImageRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<ImageRecord, EditError> {
        let (id, record) = (self.id, ImageRecord { stamp: transaction.stamp(), ..self.record.clone() });
        spec::image(&said(&record))?;
        transaction.held.gain(Quota::Images, 1)?;
        transaction.held.gain(Quota::ImageGib, gib(record.stored_bytes))?;
        transaction.rename(Kind::Image, id, "", &record.name).await?;
        transaction.add(Kind::Image, id, &record)?;
        if record.is_public {
            let owner = OwnerRecord { project: transaction.project.to_owned(), id };
            transaction.records.put_along(keys::public(&record.name, id), &owner)?;
        }
        Ok(record)
    }
}

/// What people have said of an image.
fn said(record: &ImageRecord) -> ImageSpec {
    ImageSpec {
        name: record.name.clone(),
        description: record.description.clone(),
        memory_mib_min: record.memory_mib_min,
        kernel_arguments: record.kernel_arguments.clone(),
        tags: record.tags.clone().into_iter().collect(),
        ..ImageSpec::default()
    }
}

/// Deletes an image. Nobody begins with it any more.
#[derive(Debug)]
pub(crate) struct DeleteImage {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteImage {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let id = self.id;
        let (version, record): (_, ImageRecord) =
            transaction.expected(Kind::Image, id, self.expected).await?;
        if record.is_gone {
            return Err(EditError::Missing { kind: Kind::Image, named: id.to_string() });
        }
        transaction.held.lose(Quota::Images, 1);
        transaction.held.lose(Quota::ImageGib, gib(record.stored_bytes));
        transaction.rename(Kind::Image, id, &record.name, "").await?;
        if record.is_public {
            transaction.records.delete_along(keys::public(&record.name, id));
        }
        let uses = transaction.records.store().scan(&keys::uses(id), 1, None).await?;
        if let Some(user) = uses.records.into_iter().next() {
            // When that goes, the record is looked at again.
            transaction.records.keep(user.key, user.version);
            return transaction.replace((Kind::Image, id), version, &ImageRecord { is_gone: true, ..record });
        }
        transaction.records.keep_empty(keys::uses(id));
        transaction.remove(Kind::Image, id, version);
        Ok(())
    }
}

impl Transaction<'_, '_> {
    /// Notes that something is made of an image, which was read by this change.
    pub(super) fn bind(&mut self, image: Uuid, user: Uuid) -> Result<(), EditError> {
        Ok(self.records.put_along(keys::used_by(image, user), &UseRecord {})?)
    }

    /// Notes that it goes.
    pub(super) fn release(&mut self, image: Uuid, user: Uuid) {
        self.released.entry(image).or_default().insert(user);
    }

    /// Takes an image away that was deleted, if nothing is made of it but these, which go.
    pub(super) async fn settle_image(&mut self, id: Uuid, users: &BTreeSet<Uuid>) -> Result<(), EditError> {
        users.iter().for_each(|user| self.records.delete_along(keys::used_by(id, *user)));
        let store = self.records.store();
        let Some(project) = home(store, id).await? else { return Ok(()) };
        let key = keys::object(Kind::Image, &project, id);
        let Some((version, record)) = self.records.read::<ImageRecord>(&key).await? else { return Ok(()) };
        if !record.is_gone {
            self.records.keep(key, version);
            return Ok(());
        }
        let uses = store.scan(&keys::uses(id), users.len() + 1, None).await?;
        let is_other = |key: &String| keys::id_of(key).is_none_or(|user| !users.contains(&user));
        if uses.records.iter().any(|found| is_other(&found.key)) {
            // Written anew, lest two that go at the same time each take the other for the last.
            return Ok(self.records.replace(key, version, &record)?);
        }
        self.records.delete(key, version);
        self.records.delete_along(keys::home(id));
        Ok(())
    }
}
