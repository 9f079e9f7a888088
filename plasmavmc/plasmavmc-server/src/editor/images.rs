//! Image records, which are created after the data is in object storage.
//!
//! Nodes need an image's record as long as any resource is based on it. A deleted image is therefore only
//! hidden from users at first, and removed with its last reference. That commit schedules the deletion of
//! the data.

use std::collections::BTreeSet;

use metadata_store::{MetadataStore as _, Version};
use plasmavmc_proto::v1::ImageSpec;
use uuid::Uuid;

use super::{Change, EditError, read::owning_project, transaction::Transaction};
use crate::{
    metadata::{
        cleanups::Cleanup,
        keys::{self, Kind},
        records::{ImageRecord, OwnerRecord, UseRecord},
    },
    quota::{Quota, gib},
    spec,
};

/// Creates the record of an image whose data is already stored under `id`.
#[derive(Debug)]
pub(crate) struct CreateImage {
    pub(crate) id: Uuid,
    pub(crate) record: ImageRecord,
}

impl Change for CreateImage {
    type Output = ImageRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<ImageRecord, EditError> {
        let id = self.id;
        let record = ImageRecord { stamp: transaction.stamp(), ..self.record.clone() };
        spec::validate_image(&to_spec(&record))?;
        transaction.usage.allocate(Quota::Images, 1)?;
        transaction.usage.allocate(Quota::ImageGib, gib(record.stored_bytes))?;
        transaction.rename(Kind::Image, id, "", &record.name).await?;
        transaction.add(Kind::Image, id, &record)?;
        if record.is_public {
            let owner = OwnerRecord { project: transaction.project.to_owned(), id };
            transaction.records.put_unchecked(keys::public_image(&record.name, id), &owner)?;
        }
        Ok(record)
    }
}

/// Extracts the user-supplied fields, for validation.
fn to_spec(record: &ImageRecord) -> ImageSpec {
    ImageSpec {
        name: record.name.clone(),
        description: record.description.clone(),
        memory_mib_min: record.memory_mib_min,
        kernel_arguments: record.kernel_arguments.clone(),
        tags: record.tags.clone().into_iter().collect(),
        ..ImageSpec::default()
    }
}

/// Deletes an image, so that no new resource can use it.
#[derive(Debug)]
pub(crate) struct DeleteImage {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteImage {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let id = self.id;
        let (version, record): (_, ImageRecord) =
            transaction.object_at_version(Kind::Image, id, self.expected).await?;
        if record.is_gone {
            return Err(EditError::Missing { kind: Kind::Image, id_or_name: id.to_string() });
        }
        transaction.usage.release(Quota::Images, 1);
        transaction.usage.release(Quota::ImageGib, gib(record.stored_bytes));
        transaction.rename(Kind::Image, id, &record.name, "").await?;
        if record.is_public {
            transaction.records.delete_unchecked(keys::public_image(&record.name, id));
        }
        let uses = transaction.records.store().scan(&keys::image_uses(id), 1, None).await?;
        if let Some(user) = uses.records.into_iter().next() {
            // This reference must still exist at commit, so that its release can remove the image later.
            transaction.records.require_unchanged(user.key, user.version);
            return transaction.replace((Kind::Image, id), version, &ImageRecord { is_gone: true, ..record });
        }
        transaction.records.require_empty_prefix(keys::image_uses(id));
        transaction.remove(Kind::Image, id, version);
        transaction.schedule_cleanup(&format!("image {}", record.name), Cleanup::ImageData { image: id })
    }
}

impl Transaction<'_, '_> {
    /// Records that `user` references an image. The transaction must have read the image.
    pub(super) fn add_image_reference(&mut self, image: Uuid, user: Uuid) -> Result<(), EditError> {
        Ok(self.records.put_unchecked(keys::image_use(image, user), &UseRecord::default())?)
    }

    /// Marks a reference to be dropped when the transaction finishes.
    pub(super) fn release_image_reference(&mut self, image: Uuid, user: Uuid) {
        self.released_images.entry(image).or_default().insert(user);
    }

    /// Drops the references of `users`, and removes the image if it is deleted and has no others.
    pub(super) async fn drop_image_references(
        &mut self,
        id: Uuid,
        users: &BTreeSet<Uuid>,
    ) -> Result<(), EditError> {
        users.iter().for_each(|user| self.records.delete_unchecked(keys::image_use(id, *user)));
        let store = self.records.store();
        let Some(project) = owning_project(store, id).await? else { return Ok(()) };
        let key = keys::object(Kind::Image, &project, id);
        let Some((version, record)) = self.records.read::<ImageRecord>(&key).await? else { return Ok(()) };
        if !record.is_gone {
            self.records.require_unchanged(key, version);
            return Ok(());
        }
        let uses = store.scan(&keys::image_uses(id), users.len() + 1, None).await?;
        let is_other = |key: &String| keys::id_of(key).is_none_or(|user| !users.contains(&user));
        if uses.records.iter().any(|reference| is_other(&reference.key)) {
            // Rewrite the record so that concurrent releases conflict. Otherwise, each could leave the
            // removal to the other.
            return Ok(self.records.replace(key, version, &record)?);
        }
        self.records.delete(key, version);
        self.records.delete_unchecked(keys::project_index(id));
        self.schedule_cleanup(&format!("image {}", record.name), Cleanup::ImageData { image: id })
    }
}
