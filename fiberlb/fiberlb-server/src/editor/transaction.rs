//! A FiberLB transaction, with its caller and node.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::OnceLock,
};

use fiberlb_proto::v1::{ListenerSpec, MemberSpec, PoolSpec};
use metadata_store::{Entity, MetadataStore as _, Page, StoreError, Version};
use photon_records::CommitError;
use uuid::Uuid;

use super::{
    Author, EditError, Editor, certificates::BY_HOST_MAX, policies::POLICIES_MAX, pools::identified,
};
use crate::{
    certificates::Vault,
    cloud::Cloud,
    metadata::{
        keys::{self, Kind},
        records::{ListenerRecord, MemberRecord, PoolRecord, Stamp},
        sharing::BudgetsRecord,
        tls::Needs,
    },
    quota::QuotaUsage,
    spec::{self, Reach},
};

/// What one thing adds to a commit, at most: a listener with all its certificates, and pools that its policies choose.
const OPERATIONS_OF_ONE: usize = 15 + BY_HOST_MAX + POLICIES_MAX;

/// A commit that changes what a project has.
#[derive(Debug)]
pub(crate) struct Transaction<'a, 's> {
    pub(super) records: &'a mut photon_records::Transaction<'s>,
    pub(super) project: &'a str,
    pub(super) editor: &'a Editor,
    /// The resources whose host names this change may alter.
    pub(super) name_users: Vec<(Kind, Uuid)>,
    /// The host names of each certificate that this change orders.
    pub(super) orders: Vec<Vec<String>>,
    /// The budgets with their version, once this change has charged them.
    pub(super) charged: Option<(Version, BudgetsRecord)>,
    author: &'a Author,
    /// The change comes by Octavia's API.
    pub(super) shares_names: bool,
    pub(super) reach: Reach<'a>,
    pub(super) vault: &'a Vault,
    pub(super) takes_orders: bool,
    pub(super) cloud: &'a Cloud,
    pub(super) vip: &'a OnceLock<Uuid>,
    /// Read when the first member needs them.
    pub(super) nodes: Option<BTreeSet<IpAddr>>,
    /// With their pools.
    pub(super) new_members: Vec<(Uuid, SocketAddr, MemberRecord)>,
    /// What the project has after the change.
    pub(super) held: QuotaUsage,
    /// What it has before, and the version of that.
    before: (Version, QuotaUsage),
}

/// Where a listener listens, and who answers there.
#[derive(Debug, Clone, Copy)]
pub(super) struct Frontend {
    pub(super) balancer: Uuid,
    /// The load balancer's.
    pub(super) address: Option<IpAddr>,
    pub(super) pool: Option<Uuid>,
}

impl<'a, 's> Transaction<'a, 's> {
    /// The project's record is read before everything else: while it stays as it is, so does what there is in the project.
    pub(super) async fn new(
        editor: &'a Editor,
        (project, author): (&'a str, &'a Author),
        vip: &'a OnceLock<Uuid>,
        records: &'a mut photon_records::Transaction<'s>,
    ) -> Result<Self, StoreError> {
        let before: (Version, QuotaUsage) = records.read(&keys::project(project)).await?.unwrap_or_default();
        Ok(Self {
            records,
            project,
            author,
            shares_names: editor.shares_names,
            reach: Reach { is_operator: author.is_operator, reserved: &editor.reserved },
            vault: &editor.vault,
            takes_orders: editor.takes_orders,
            cloud: &editor.cloud,
            vip,
            nodes: None,
            editor,
            name_users: Vec::new(),
            orders: Vec::new(),
            charged: None,
            new_members: Vec::new(),
            held: before.1.clone(),
            before,
        })
    }

    /// Writes down what the project has after the change.
    pub(super) fn finish(self) -> Result<(), CommitError> {
        if let Some((version, budgets)) = self.charged {
            self.records.replace(keys::budgets(self.project), version, &budgets)?;
        }
        if self.held == self.before.1 {
            return Ok(());
        }
        self.records.replace(keys::project(self.project), self.before.0, &self.held)
    }

    /// Whether it may not take anything more, so that the rest of what is deleted needs another commit.
    pub(super) fn is_full(&self) -> bool {
        !self.records.has_room_for(OPERATIONS_OF_ONE)
    }

    /// A load balancer, a listener or a pool of the project.
    pub(super) async fn object<E: Entity>(
        &mut self,
        kind: Kind,
        id: Uuid,
    ) -> Result<(Version, E), EditError> {
        let found = self.records.read(&keys::object(kind, self.project, id)).await?;
        found.ok_or_else(|| EditError::Missing { kind, named: id.to_string() })
    }

    /// A record as it is after the change, as far as that is decided.
    pub(super) async fn current<E: Entity>(&self, key: &str) -> Result<Option<E>, StoreError> {
        if self.records.writes(key) {
            return self.records.written(key);
        }
        Ok(self.records.look(key).await?.map(|(_, record)| record))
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
        if is_taken && !self.shares_names {
            return Err(EditError::Exists { kind, name: to.to_owned() });
        }
        Ok(())
    }

    /// Who has a name after the change, as far as that is decided.
    pub(super) async fn holders(&self, kind: Kind, name: &str) -> Result<Vec<Uuid>, StoreError> {
        self.records.named(&keys::name(kind, self.project, name)).await
    }

    /// Adds a listener.
    pub(super) async fn add_listener(
        &mut self,
        at: Frontend,
        spec: &ListenerSpec,
    ) -> Result<(Uuid, ListenerRecord), EditError> {
        let Frontend { balancer, address, pool } = at;
        self.held.ensure_stays(Kind::Balancer, balancer)?;
        let record = spec::listener(spec, None, self.reach)?;
        let certificates = self.certificates(spec, &record).await?;
        let mut record = ListenerRecord { balancer, pool, certificates, stamp: self.stamp(), ..record };
        record.handling.policies = self.policies(balancer, &spec.policies).await?;
        let id = Uuid::now_v7();
        self.held.gain(Kind::Listener, 1)?;
        self.rename(Kind::Listener, id, "", &record.name).await?;
        record.handling.checks_owners = true;
        self.require_features(None, &record).await?;
        self.track_listener(id, None, &record);
        Box::pin(self.take_port(address, &record, id)).await?;
        self.records.create(keys::object(Kind::Listener, self.project, id), &record)?;
        self.show(id, None, record.certificates.as_ref()).await?;
        self.bind(balancer, Kind::Listener, id, true)?;
        self.bind_pools(id, &BTreeSet::new(), &record.pools())?;
        Ok((id, record))
    }

    /// Takes a listener away that nothing needs; `address` is its load balancer's.
    pub(super) async fn remove_listener(
        &mut self,
        id: Uuid,
        address: Option<IpAddr>,
        (version, record): (Version, ListenerRecord),
    ) -> Result<(), EditError> {
        self.ensure_unused(Kind::Listener, id).await?;
        self.held.lose(Kind::Listener, 1);
        self.rename(Kind::Listener, id, &record.name, "").await?;
        self.records.delete(keys::object(Kind::Listener, self.project, id), version);
        self.records.delete_along(self.port_key(address, &record, id));
        self.show(id, record.certificates.as_ref(), None).await?;
        self.bind(record.balancer, Kind::Listener, id, false)?;
        self.bind_pools(id, &record.pools(), &BTreeSet::new())
    }

    /// Adds a pool with its members.
    pub(super) async fn add_pool(
        &mut self,
        balancer: Uuid,
        spec: &PoolSpec,
    ) -> Result<(Uuid, PoolRecord), EditError> {
        self.held.ensure_stays(Kind::Balancer, balancer)?;
        let mut record =
            PoolRecord { balancer, stamp: self.stamp(), ..identified(spec::pool(spec, None)?, None) };
        let id = Uuid::now_v7();
        record.tls = self.member_tls(spec.tls.as_ref(), record.protocol, record.tls).await?;
        self.need((Kind::Pool, id), &Needs::new(), &record.tls.needs()).await?;
        self.change_groups(spec, &mut record.groups).await?;
        self.change_hosts(spec, &mut record.hosts)?;
        self.held.gain(Kind::Pool, 1)?;
        self.rename(Kind::Pool, id, "", &record.name).await?;
        self.records.create(keys::object(Kind::Pool, self.project, id), &record)?;
        self.bind(balancer, Kind::Pool, id, true)?;
        for (index, member) in spec.members.iter().enumerate() {
            self.add_member(id, member).await.map_err(|error| error.within("members", index))?;
        }
        Box::pin(self.apply_hosts(id, &record, &[])).await?;
        if !record.groups.is_empty() {
            Box::pin(self.sync_guests(id, &record.groups)).await?;
        }
        Ok((id, record))
    }

    /// Takes away a pool that has no members any more.
    pub(super) async fn remove_pool(
        &mut self,
        id: Uuid,
        (version, record): (Version, PoolRecord),
    ) -> Result<(), EditError> {
        self.held.lose(Kind::Pool, 1);
        self.held.has_lost(id);
        self.rename(Kind::Pool, id, &record.name, "").await?;
        self.records.delete(keys::object(Kind::Pool, self.project, id), version);
        self.need((Kind::Pool, id), &record.tls.needs(), &Needs::new()).await?;
        self.bind(record.balancer, Kind::Pool, id, false)
    }

    /// Makes sure that something new may come to a pool.
    pub(super) fn ensure_pool_stays(&self, id: Uuid, record: &PoolRecord) -> Result<(), EditError> {
        self.held.ensure_stays(Kind::Pool, id)?;
        Ok(self.held.ensure_stays(Kind::Balancer, record.balancer)?)
    }

    /// Adds a member. The commit fails if the pool has one at its address.
    pub(super) async fn add_member(
        &mut self,
        pool: Uuid,
        spec: &MemberSpec,
    ) -> Result<(SocketAddr, MemberRecord), EditError> {
        let (address, record) = Box::pin(self.resolve_member(pool, spec)).await?;
        self.insert_member(pool, address, record)
    }

    /// The same for one that has been checked.
    pub(super) fn insert_member(
        &mut self,
        pool: Uuid,
        address: SocketAddr,
        record: MemberRecord,
    ) -> Result<(SocketAddr, MemberRecord), EditError> {
        let record = MemberRecord { id: Uuid::now_v7(), stamp: self.stamp(), ..record };
        let key = keys::member(self.project, pool, address);
        if self.records.writes(&key) {
            return Err(EditError::Seated { address });
        }
        self.held.gain(Kind::Member, 1)?;
        self.new_members.push((pool, address, record.clone()));
        self.records.create(key, &record)?;
        Ok((address, record))
    }

    /// Takes away the members of a pool; false if there are more than fit into one commit.
    pub(super) async fn remove_members(&mut self, pool: Uuid) -> Result<bool, EditError> {
        let (prefix, mut token) = (keys::members(self.project, pool), None);
        loop {
            let Page { records, next, .. } = self.records.store().scan(&prefix, 0, token.as_ref()).await?;
            for found in records {
                if self.is_full() {
                    return Ok(false);
                }
                self.held.lose(Kind::Member, 1);
                self.records.delete_along(found.key);
            }
            token = next;
            if token.is_none() {
                return Ok(true);
            }
        }
    }
}

/// Refuses a change of what has changed since its author has seen it.
pub(super) fn expect(expected: Version, found: Version) -> Result<(), EditError> {
    match expected == Version::ABSENT || expected == found {
        true => Ok(()),
        false => Err(EditError::Changed { expected, found }),
    }
}
