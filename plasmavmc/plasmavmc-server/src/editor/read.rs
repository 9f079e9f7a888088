//! Read-only queries and name resolution.

use metadata_store::{Entity, MetadataStore as _, Record, Scan, StoreError, Version};
use photon_records::{MetadataQuota, NameRecord, read};
pub(super) use photon_records::{resources as list_resources, scan_keys};
use uuid::Uuid;

use super::{EditError, Editor, Stored, transaction::Transaction};
use crate::{
    metadata::{
        ServiceStore,
        keys::{self, Kind},
        records::{ImageRecord, OwnerRecord},
    },
    quota::QuotaUsage,
    spec::{InvalidField, TEXT_BYTES_MAX},
};

impl Editor {
    pub(crate) fn store(&self) -> &ServiceStore {
        self.runner.store()
    }

    /// Returns a project's usage and quotas.
    pub(crate) async fn quota_usage(&self, project: &str) -> Result<QuotaUsage, StoreError> {
        let entry = read::<QuotaUsage>(self.store(), &keys::project(project)).await?;
        Ok(entry.map(|(_, usage)| usage).unwrap_or_default())
    }

    /// Measures the number and size of a project's records.
    pub(crate) async fn metadata_quotas(
        &self,
        project: &str,
        usage: &QuotaUsage,
    ) -> Result<[MetadataQuota; 2], EditError> {
        Ok(self.metadata.quotas(self.store(), project, usage).await?)
    }

    /// Resolves an ID or name to an ID, without checking that a given ID exists. Public images are also found
    /// by name.
    pub(crate) async fn resolve_id(
        &self,
        kind: Kind,
        project: &str,
        id_or_name: &str,
    ) -> Result<Uuid, EditError> {
        resolve_id(self.store(), kind, project, id_or_name).await
    }

    /// Returns the project that owns a resource. Performs no access check.
    pub(crate) async fn owning_project(&self, id: Uuid) -> Result<Option<String>, StoreError> {
        owning_project(self.store(), id).await
    }

    /// Reads a resource of any project, including a deleted image that is still in use. For use by nodes.
    pub(crate) async fn find<E: Entity>(&self, kind: Kind, id: Uuid) -> Result<Stored<E>, EditError> {
        let not_found = || EditError::Missing { kind, id_or_name: id.to_string() };
        let project = self.owning_project(id).await?.ok_or_else(not_found)?;
        let key = keys::object(kind, &project, id);
        let entry = self.store().get(&key, Version::ABSENT).await?.ok_or_else(not_found)?;
        Ok(Stored::read(&entry)?)
    }

    /// Reads a project's resource, or a public image.
    pub(crate) async fn get<E: Entity>(
        &self,
        kind: Kind,
        project: &str,
        id: Uuid,
    ) -> Result<Stored<E>, EditError> {
        let entry = match kind {
            Kind::Image => visible_image(self.store(), project, id).await?,
            _ => self.store().get(&keys::object(kind, project, id), Version::ABSENT).await?,
        };
        let entry = entry.ok_or_else(|| EditError::Missing { kind, id_or_name: id.to_string() })?;
        Ok(Stored::read(&entry)?)
    }
}

impl Transaction<'_, '_> {
    /// Resolves an ID or name within the transaction's project.
    pub(super) async fn resolve_id(&self, kind: Kind, id_or_name: &str) -> Result<Uuid, EditError> {
        resolve_id(self.records.store(), kind, self.project, id_or_name).await
    }

    /// Reads an image that the project may use. The transaction is retried if the image changes before the
    /// commit.
    pub(super) async fn image(&mut self, id: Uuid) -> Result<ImageRecord, EditError> {
        let not_found = || EditError::Missing { kind: Kind::Image, id_or_name: id.to_string() };
        let entry = visible_image(self.records.store(), self.project, id).await?.ok_or_else(not_found)?;
        let record = entry.decode()?;
        self.records.require_unchanged(entry.key, entry.version);
        Ok(record)
    }
}

async fn resolve_id(
    store: &ServiceStore,
    kind: Kind,
    project: &str,
    id_or_name: &str,
) -> Result<Uuid, EditError> {
    if id_or_name.is_empty() {
        let field = kind.display_name().replace(' ', "_");
        return Err(InvalidField::new(&field, "nothing", "an id or a name").into());
    }
    if let Ok(id) = id_or_name.parse() {
        return Ok(id);
    }
    if id_or_name.len() > TEXT_BYTES_MAX {
        // No resource has such a long name, and it might not fit in a key.
        return Err(EditError::Missing { kind, id_or_name: id_or_name.to_owned() });
    }
    // Instance names are host names, which are case-insensitive.
    let name = if kind == Kind::Instance { id_or_name.to_ascii_lowercase() } else { id_or_name.to_owned() };
    let names = read::<NameRecord>(store, &keys::name(kind, project, &name)).await?;
    let mut ids = names.map(|(_, names)| names.ids).unwrap_or_default();
    if ids.is_empty() && kind == Kind::Image {
        let prefix = keys::public_images(id_or_name);
        let public = scan_keys(store, Scan::under(prefix.as_str())).await?;
        ids = public.iter().filter_map(|key| key.strip_prefix(prefix.as_str())?.parse().ok()).collect();
    }
    match ids[..] {
        [] => Err(EditError::Missing { kind, id_or_name: id_or_name.to_owned() }),
        [id] => Ok(id),
        _ => Err(EditError::Ambiguous { name: id_or_name.to_owned() }),
    }
}

/// Returns the project that owns a resource.
pub(super) async fn owning_project(store: &ServiceStore, id: Uuid) -> Result<Option<String>, StoreError> {
    let entry = read::<OwnerRecord>(store, &keys::project_index(id)).await?;
    Ok(entry.map(|(_, owner)| owner.project))
}

/// Reads an image that belongs to the project or is public, unless it is deleted.
async fn visible_image(store: &ServiceStore, project: &str, id: Uuid) -> Result<Option<Record>, StoreError> {
    let key = |project: &str| keys::object(Kind::Image, project, id);
    let mut entry = store.get(&key(project), Version::ABSENT).await?;
    let is_own = entry.is_some();
    if !is_own && let Some(other) = owning_project(store, id).await? {
        entry = store.get(&key(&other), Version::ABSENT).await?;
    }
    let Some(entry) = entry else { return Ok(None) };
    let ImageRecord { is_public, is_gone, .. } = entry.decode()?;
    Ok(((is_own || is_public) && !is_gone).then_some(entry))
}
