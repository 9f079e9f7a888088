//! Read-only queries and name resolution.

use std::net::SocketAddr;

use metadata_store::{Entity, MetadataStore as _, Page, Record, Scan, StoreError, Version};
use photon_records::{NameRecord, read};
use uuid::Uuid;

use super::{EditError, Editor, Seat, Stored};
use crate::{
    metadata::{
        ServiceStore,
        keys::{self, Kind},
        records::MemberRecord,
    },
    quota::QuotaUsage,
    spec::{Invalid, quoted},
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

    /// The id of a load balancer, a listener or a pool that is given by id or name. Whether there is one of this id is not known yet.
    pub(crate) async fn id(&self, kind: Kind, project: &str, named: &str) -> Result<Uuid, EditError> {
        if named.is_empty() {
            let field = kind.word().replace(' ', "_");
            return Err(Invalid::new(&field, "nothing", "an id or a name").into());
        }
        if let Ok(id) = named.parse() {
            return Ok(id);
        }
        let names = read::<NameRecord>(self.store(), &keys::name(kind, project, named)).await?;
        match names.map(|(_, names)| names.ids).unwrap_or_default()[..] {
            [] => Err(EditError::Missing { kind, named: named.to_owned() }),
            [id] => Ok(id),
            _ => Err(EditError::Ambiguous { name: named.to_owned() }),
        }
    }

    /// The project that has something. For who may know of all projects.
    pub(crate) async fn home(&self, kind: Kind, id: Uuid) -> Result<Option<String>, StoreError> {
        let scan = Scan { value_bytes_max: Some(0), ..Scan::under(keys::all(kind, None)) };
        let mut token = None;
        loop {
            let Page { records, next, .. } = self.store().page(&scan, token.as_ref()).await?;
            if let Some(found) = records.iter().find(|found| keys::id_of(&found.key) == Some(id)) {
                return Ok(Some(keys::project_of(&found.key).to_owned()));
            }
            token = next;
            if token.is_none() {
                return Ok(None);
            }
        }
    }

    /// A load balancer, a listener or a pool.
    pub(crate) async fn object<E: Entity>(
        &self,
        kind: Kind,
        project: &str,
        id: Uuid,
    ) -> Result<Stored<E>, EditError> {
        let found = read(self.store(), &keys::object(kind, project, id)).await?;
        let (version, record) = found.ok_or_else(|| EditError::Missing { kind, named: id.to_string() })?;
        Ok(Stored { project: project.to_owned(), id, version, record })
    }

    /// A member that is given by its address or its id.
    pub(crate) async fn member(
        &self,
        project: &str,
        pool: Uuid,
        named: &str,
    ) -> Result<(Seat, Version, MemberRecord), EditError> {
        let missing = || EditError::Missing { kind: Kind::Member, named: named.to_owned() };
        if let Ok(address) = named.parse::<SocketAddr>() {
            let found = read(self.store(), &keys::member(project, pool, address)).await?;
            let (version, record) = found.ok_or_else(missing)?;
            return Ok((Seat { pool, address }, version, record));
        }
        let Ok(id) = named.parse::<Uuid>() else {
            let accepted = "an id, or an address and port, such as 10.0.0.5:8080";
            return Err(Invalid::new("member", quoted(named), accepted).into());
        };
        let members = self.members(project, pool).await?;
        let found = members.into_iter().find(|(_, _, record)| record.id == id).ok_or_else(missing)?;
        let (address, version, record) = found;
        Ok((Seat { pool, address }, version, record))
    }

    /// All load balancers, listeners or pools of a project.
    pub(crate) async fn objects<E: Entity>(
        &self,
        kind: Kind,
        project: &str,
    ) -> Result<Vec<Stored<E>>, StoreError> {
        self.all(&keys::all(kind, Some(project)), Stored::read).await
    }

    /// All members of a pool, in the order of their keys.
    pub(crate) async fn members(
        &self,
        project: &str,
        pool: Uuid,
    ) -> Result<Vec<(SocketAddr, Version, MemberRecord)>, StoreError> {
        self.all(&keys::members(project, pool), member_of).await
    }

    /// All that is under a prefix, as `read` makes something of it.
    pub(super) async fn all<T>(
        &self,
        prefix: &str,
        read: fn(&Record) -> Result<T, StoreError>,
    ) -> Result<Vec<T>, StoreError> {
        photon_records::scan_all(self.store(), &Scan::under(prefix), read).await
    }
}

/// What the record of a member is.
pub(crate) fn member_of(found: &Record) -> Result<(SocketAddr, Version, MemberRecord), StoreError> {
    let address = found.key.rsplit('/').next().unwrap_or_default().parse::<SocketAddr>();
    let address = address.map_err(|error| StoreError::corrupt(&found.key, error))?;
    Ok((address, found.version, found.decode()?))
}
