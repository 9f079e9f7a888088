//! Read-only queries and name resolution.

use metadata_store::{Entity, MetadataStore as _, Record, Scan, StoreError, Version};
use photon_records::{MetadataQuota, NameRecord, read};
pub(super) use photon_records::{resources as all, scan_keys as keyed};
use uuid::Uuid;

use super::{EditError, Editor, Stored, transaction::Transaction};
use crate::{
    metadata::{
        ServiceStore,
        keys::{self, Kind},
        records::{ImageRecord, OwnerRecord},
    },
    quota::QuotaUsage,
    spec::{Invalid, TEXT_BYTES_MAX},
};

impl Editor {
    /// Where everything is.
    pub(crate) fn store(&self) -> &ServiceStore {
        self.runner.store()
    }

    /// What a project has, and may have.
    pub(crate) async fn held(&self, project: &str) -> Result<QuotaUsage, StoreError> {
        let found = read::<QuotaUsage>(self.store(), &keys::project(project)).await?;
        Ok(found.map(|(_, held)| held).unwrap_or_default())
    }

    /// Measures the number and size of a project's records.
    pub(crate) async fn metadata_quotas(
        &self,
        project: &str,
        usage: &QuotaUsage,
    ) -> Result<[MetadataQuota; 2], EditError> {
        Ok(self.metadata.quotas(self.store(), project, usage).await?)
    }

    /// The id of something that is given by id or name. Whether there is one of this id is not known yet. Images that are for all projects are found
    /// by their names as well.
    pub(crate) async fn id(&self, kind: Kind, project: &str, named: &str) -> Result<Uuid, EditError> {
        id(self.store(), kind, project, named).await
    }

    /// The project that has something. For who may know of all projects.
    pub(crate) async fn home(&self, id: Uuid) -> Result<Option<String>, StoreError> {
        home(self.store(), id).await
    }

    /// Something in whichever project, also a deleted image that is still in use. For nodes.
    pub(crate) async fn find<E: Entity>(&self, kind: Kind, id: Uuid) -> Result<Stored<E>, EditError> {
        let missing = || EditError::Missing { kind, named: id.to_string() };
        let key = keys::object(kind, &self.home(id).await?.ok_or_else(missing)?, id);
        Ok(Stored::read(&self.store().get(&key, Version::ABSENT).await?.ok_or_else(missing)?)?)
    }

    /// Something of a project, or an image that is for all projects.
    pub(crate) async fn get<E: Entity>(
        &self,
        kind: Kind,
        project: &str,
        id: Uuid,
    ) -> Result<Stored<E>, EditError> {
        let found = match kind {
            Kind::Image => image(self.store(), project, id).await?,
            _ => self.store().get(&keys::object(kind, project, id), Version::ABSENT).await?,
        };
        let found = found.ok_or_else(|| EditError::Missing { kind, named: id.to_string() })?;
        Ok(Stored::read(&found)?)
    }
}

impl Transaction<'_, '_> {
    /// The id of something that is given by id or name.
    pub(super) async fn id(&self, kind: Kind, named: &str) -> Result<Uuid, EditError> {
        id(self.records.store(), kind, self.project, named).await
    }

    /// An image that the project may use, by its id. If it is changed or deleted meanwhile, the change is decided again.
    pub(super) async fn image(&mut self, id: Uuid) -> Result<ImageRecord, EditError> {
        let missing = || EditError::Missing { kind: Kind::Image, named: id.to_string() };
        let found = image(self.records.store(), self.project, id).await?.ok_or_else(missing)?;
        let record = found.decode()?;
        self.records.keep(found.key, found.version);
        Ok(record)
    }
}

async fn id(store: &ServiceStore, kind: Kind, project: &str, named: &str) -> Result<Uuid, EditError> {
    if named.is_empty() {
        let field = kind.word().replace(' ', "_");
        return Err(Invalid::new(&field, "nothing", "an id or a name").into());
    }
    if let Ok(id) = named.parse() {
        return Ok(id);
    }
    if named.len() > TEXT_BYTES_MAX {
        // Nothing has such a name, and no key holds one that is longer still.
        return Err(EditError::Missing { kind, named: named.to_owned() });
    }
    // Instances are called as hosts are, for which capitals make no difference.
    let name = if kind == Kind::Instance { named.to_ascii_lowercase() } else { named.to_owned() };
    let names = read::<NameRecord>(store, &keys::name(kind, project, &name)).await?;
    let mut ids = names.map(|(_, names)| names.ids).unwrap_or_default();
    if ids.is_empty() && kind == Kind::Image {
        let prefix = keys::publics(named);
        let public = keyed(store, Scan::under(prefix.as_str())).await?;
        ids = public.iter().filter_map(|key| key.strip_prefix(prefix.as_str())?.parse().ok()).collect();
    }
    match ids[..] {
        [] => Err(EditError::Missing { kind, named: named.to_owned() }),
        [id] => Ok(id),
        _ => Err(EditError::Ambiguous { name: named.to_owned() }),
    }
}

/// The project that has something.
pub(super) async fn home(store: &ServiceStore, id: Uuid) -> Result<Option<String>, StoreError> {
    let found = read::<OwnerRecord>(store, &keys::home(id)).await?;
    Ok(found.map(|(_, owner)| owner.project))
}

/// An image of a project, or one that is for all of them.
async fn image(store: &ServiceStore, project: &str, id: Uuid) -> Result<Option<Record>, StoreError> {
    let key = |project: &str| keys::object(Kind::Image, project, id);
    let mut found = store.get(&key(project), Version::ABSENT).await?;
    let is_own = found.is_some();
    if !is_own && let Some(other) = home(store, id).await? {
        found = store.get(&key(&other), Version::ABSENT).await?;
    }
    let Some(found) = found else { return Ok(None) };
    let ImageRecord { is_public, is_gone, .. } = found.decode()?;
    Ok(Some(found).filter(|_| (is_own || is_public) && !is_gone))
}
