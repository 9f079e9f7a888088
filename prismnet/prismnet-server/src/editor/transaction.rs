//! A PrismNET transaction.

use metadata_store::{Entity, Version};
use uuid::Uuid;

use super::{Author, EditError, Editor, Stored, address_cache::AddressCache, read};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{NetworkRecord, OwnerRecord, Stamp},
    },
    quota::QuotaUsage,
};

/// The security group of ports for which none is named. Each project has one at most.
pub(super) const USUAL_GROUP: &str = "default";

/// A commit that changes what a project has.
#[derive(Debug)]
pub(crate) struct Transaction<'a, 's> {
    /// The commit itself.
    pub(super) records: &'a mut photon_records::Transaction<'s>,
    pub(super) project: &'a str,
    pub(super) author: &'a Author,
    pub(super) known: &'a AddressCache,
    /// See [`Editor::as_neutron`].
    pub(super) is_neutrons: bool,
    /// An operator has the router of a single node share that node's address.
    pub(super) may_share_node_address: bool,
    /// False while the default budgets wait for all nodes to be upgraded.
    pub(super) has_default_budgets: bool,
    /// What the project has after the change.
    pub(super) held: QuotaUsage,
    /// What it has before, and the version of that.
    before: (Version, QuotaUsage),
    /// The change is right only for as long as nothing comes to the project and nothing goes.
    depends_on_held: bool,
}

impl<'a, 's> Transaction<'a, 's> {
    /// The project's record is read first, with what the change [wants](super::Change::wants): while it stays as it is, so does what there is in the
    /// project.
    pub(super) async fn new(
        editor: &'a Editor,
        (project, author): (&'a str, &'a Author),
        records: &'a mut photon_records::Transaction<'s>,
    ) -> Result<Self, EditError> {
        let before: (Version, QuotaUsage) = records.read(&keys::project(project)).await?.unwrap_or_default();
        Ok(Self {
            records,
            project,
            author,
            known: &editor.known,
            is_neutrons: editor.is_neutrons,
            may_share_node_address: false,
            has_default_budgets: editor.metadata.is_active(&before.1),
            held: before.1.clone(),
            before,
            depends_on_held: false,
        })
    }

    /// Puts the project's record into the commit, if that has to have it.
    pub(super) fn finish(self) -> Result<(), EditError> {
        let (key, (version, before)) = (keys::project(self.project), self.before);
        if self.held != before {
            self.records.replace(key, version, &self.held)?;
        } else if self.depends_on_held {
            self.records.keep(key, version);
        }
        Ok(())
    }

    /// Something of the project, but for rules.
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
        match expected == Version::ABSENT || expected == found {
            true => Ok((found, record)),
            false => Err(EditError::Changed { expected, found }),
        }
    }

    /// A network of the project, or one of another project that is open to it.
    pub(super) async fn network(
        &mut self,
        id: Uuid,
        is_open: fn(&NetworkRecord) -> bool,
    ) -> Result<Stored<NetworkRecord>, EditError> {
        let missing = || EditError::Missing { kind: Kind::Network, named: id.to_string() };
        if let Some((version, record)) =
            self.records.read(&keys::object(Kind::Network, self.project, id)).await?
        {
            return Ok(Stored { project: self.project.to_owned(), id, version, record });
        }
        let home = read::home(self.records.store(), id).await?.ok_or_else(missing)?;
        let found: Option<(Version, NetworkRecord)> =
            self.records.read(&keys::object(Kind::Network, &home, id)).await?;
        let (version, record) = found.filter(|(_, record)| is_open(record)).ok_or_else(missing)?;
        Ok(Stored { project: home, id, version, record })
    }

    /// The id of something of the project, or of an open network, that is given by id or name.
    pub(super) async fn id(&self, kind: Kind, named: &str) -> Result<Uuid, EditError> {
        if let Ok(id) = named.parse() {
            return Ok(id);
        }
        let ids = self.records.named(&keys::name(kind, self.project, named)).await?;
        read::only(self.records.store(), (kind, named), ids).await
    }

    /// Adds something but a rule to the project. It is found by its id alone then.
    pub(super) fn add<E: Entity>(&mut self, kind: Kind, id: Uuid, record: &E) -> Result<(), EditError> {
        self.records.create(keys::object(kind, self.project, id), record)?;
        let owner = OwnerRecord { project: self.project.to_owned(), id };
        Ok(self.records.put_along(keys::home(id), &owner)?)
    }

    /// Takes it away from the project, as it was read.
    pub(super) fn remove(&mut self, kind: Kind, id: Uuid, version: Version) {
        self.records.delete(keys::object(kind, self.project, id), version);
        self.records.delete_along(keys::home(id));
    }

    /// What was read stays as it is, or the change is decided again.
    pub(super) fn keep<E>(&mut self, kind: Kind, found: &Stored<E>) {
        let key = keys::object(kind, &found.project, found.id);
        if !self.records.keeps(&key) {
            self.records.keep(key, found.version);
        }
    }

    /// The same for something of the project.
    pub(super) fn keep_own(&mut self, kind: Kind, id: Uuid, version: Version) {
        self.keep(kind, &Stored { project: self.project.to_owned(), id, version, record: () });
    }

    /// Raises the revision of something whose rules or subnets change, as Neutron's clients expect.
    pub(super) async fn touch<E: Entity>(&mut self, kind: Kind, id: Uuid) -> Result<(), EditError> {
        if self.is_neutrons {
            let (version, record): (_, E) = self.object(kind, id).await?;
            self.records.replace(keys::object(kind, self.project, id), version, &record)?;
        }
        Ok(())
    }

    /// If anything comes to the project or goes meanwhile, the change is decided again.
    pub(super) fn depend_on_held(&mut self) {
        self.depends_on_held = true;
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
        if is_taken && !(self.is_neutrons && (kind, to) != (Kind::Group, USUAL_GROUP)) {
            return Err(EditError::Exists { kind, name: to.to_owned() });
        }
        Ok(())
    }
}
