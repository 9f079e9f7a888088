//! Read-only queries and name resolution.

use std::net::SocketAddr;

use metadata_store::{Entity, MetadataStore as _, Record, Scan, StoreError, Version};
use photon_records::{NameRecord, read};
use uuid::Uuid;

use super::{EditError, Editor, MemberKey, Stored};
use crate::{
    metadata::{
        ServiceStore,
        keys::{self, Kind},
        records::MemberRecord,
    },
    quota::QuotaUsage,
    spec::{InvalidField, quoted},
};

impl Editor {
    pub(crate) fn store(&self) -> &ServiceStore {
        self.runner.store()
    }

    /// Returns a project's resource usage and quotas.
    pub(crate) async fn quota_usage(&self, project: &str) -> Result<QuotaUsage, StoreError> {
        let stored = read::<QuotaUsage>(self.store(), &keys::project(project)).await?;
        Ok(stored.map(|(_, usage)| usage).unwrap_or_default())
    }

    /// Resolves a resource's name or id. An id is returned without checking that it exists.
    pub(crate) async fn resolve_id(
        &self,
        kind: Kind,
        project: &str,
        name_or_id: &str,
    ) -> Result<Uuid, EditError> {
        if name_or_id.is_empty() {
            let field = kind.display_name().replace(' ', "_");
            return Err(InvalidField::new(&field, "nothing", "an id or a name").into());
        }
        if let Ok(id) = name_or_id.parse() {
            return Ok(id);
        }
        let names = read::<NameRecord>(self.store(), &keys::name(kind, project, name_or_id)).await?;
        match names.map(|(_, names)| names.ids).unwrap_or_default()[..] {
            [] => Err(EditError::NotFound { kind, named: name_or_id.to_owned() }),
            [id] => Ok(id),
            _ => Err(EditError::Ambiguous { name: name_or_id.to_owned() }),
        }
    }

    /// Finds the project that owns a resource. Only for callers with access to all projects.
    pub(crate) async fn find_project(&self, kind: Kind, id: Uuid) -> Result<Option<String>, StoreError> {
        let scan = Scan { value_bytes_max: Some(0), ..Scan::under(keys::all(kind, None)) };
        let mut records = self.store().stream(scan);
        while let Some(record) = records.try_next().await? {
            if keys::id_of(&record.key) == Some(id) {
                return Ok(Some(keys::project_of(&record.key).to_owned()));
            }
        }
        Ok(None)
    }

    /// Reads one resource by id.
    pub(crate) async fn object<E: Entity>(
        &self,
        kind: Kind,
        project: &str,
        id: Uuid,
    ) -> Result<Stored<E>, EditError> {
        let stored = read(self.store(), &keys::object(kind, project, id)).await?;
        let (version, record) = stored.ok_or_else(|| EditError::NotFound { kind, named: id.to_string() })?;
        Ok(Stored { project: project.to_owned(), id, version, record })
    }

    /// Reads a member by address or id.
    pub(crate) async fn member(
        &self,
        project: &str,
        pool: Uuid,
        id_or_address: &str,
    ) -> Result<(MemberKey, Version, MemberRecord), EditError> {
        let missing = || EditError::NotFound { kind: Kind::Member, named: id_or_address.to_owned() };
        if let Ok(address) = id_or_address.parse::<SocketAddr>() {
            let stored = read(self.store(), &keys::member(project, pool, address)).await?;
            let (version, record) = stored.ok_or_else(missing)?;
            return Ok((MemberKey { pool, address }, version, record));
        }
        let Ok(id) = id_or_address.parse::<Uuid>() else {
            let accepted = "an id, or an address and port, such as 10.0.0.5:8080";
            return Err(InvalidField::new("member", quoted(id_or_address), accepted).into());
        };
        let members = self.members(project, pool).await?;
        let stored = members.into_iter().find(|(_, _, record)| record.id == id).ok_or_else(missing)?;
        let (address, version, record) = stored;
        Ok((MemberKey { pool, address }, version, record))
    }

    /// Reads all of a project's resources of one kind.
    pub(crate) async fn objects<E: Entity>(
        &self,
        kind: Kind,
        project: &str,
    ) -> Result<Vec<Stored<E>>, StoreError> {
        self.scan_all(&keys::all(kind, Some(project)), Stored::read).await
    }

    /// All members of a pool, in the order of their keys.
    pub(crate) async fn members(
        &self,
        project: &str,
        pool: Uuid,
    ) -> Result<Vec<(SocketAddr, Version, MemberRecord)>, StoreError> {
        self.scan_all(&keys::members(project, pool), decode_member).await
    }

    /// Reads all records under `prefix` and converts them with `decode`.
    pub(super) async fn scan_all<T>(
        &self,
        prefix: &str,
        decode: fn(&Record) -> Result<T, StoreError>,
    ) -> Result<Vec<T>, StoreError> {
        photon_records::scan_all(self.store(), &Scan::under(prefix), decode).await
    }
}

/// Decodes a member record, and parses the member's address from its key.
pub(crate) fn decode_member(stored: &Record) -> Result<(SocketAddr, Version, MemberRecord), StoreError> {
    let address = stored.key.rsplit('/').next().unwrap_or_default().parse::<SocketAddr>();
    let address = address.map_err(|error| StoreError::corrupt(&stored.key, error))?;
    Ok((address, stored.version, stored.decode()?))
}
