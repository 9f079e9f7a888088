//! A transaction on one project's resources, and the operations that changes share.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use fiberlb_proto::v1::{ListenerSpec, MemberSpec, PoolSpec};
use metadata_store::{Entity, MetadataStore as _, StoreError, Version};
use photon_records::{CommitError, Scheduled};
use uuid::Uuid;

use super::{
    Author, EditError, Editor, certificates::SNI_CERTIFICATES_MAX, policies::POLICIES_MAX,
    pools::with_monitor_id, site_policies::follow_site_policies, vips::PendingVip,
};
use crate::{
    certificates::Vault,
    cloud::Cloud,
    metadata::{
        keys::{self, Kind},
        records::{ListenerRecord, MemberRecord, PoolRecord, Stamp},
        sharing::BudgetsRecord,
        sites::SiteRecord,
        tls::CertificateRefs,
    },
    quota::QuotaUsage,
    spec::{self, Privileges},
};

/// The most operations that one resource adds to a commit: a listener with all its certificate and pool
/// references.
const RESOURCE_OPERATIONS_MAX: usize = 15 + SNI_CERTIFICATES_MAX + POLICIES_MAX;

/// The staged changes to one project's resources.
#[derive(Debug)]
pub(crate) struct Transaction<'a, 's> {
    pub(super) records: &'a mut photon_records::Transaction<'s>,
    pub(super) project: &'a str,
    pub(super) editor: &'a Editor,
    /// The resources whose host names this change may alter.
    pub(super) name_users: Vec<(Kind, Uuid)>,
    /// The host names of each certificate that this change orders.
    pub(super) orders: Vec<Vec<String>>,
    /// The updated budgets and their stored version, if this change modifies them.
    pub(super) staged_budgets: Option<(Version, BudgetsRecord)>,
    /// The version at which the address pools were read.
    pub(super) pools_version: Version,
    author: &'a Author,
    /// True for changes made through Octavia's API.
    pub(super) allows_duplicate_names: bool,
    pub(super) privileges: Privileges<'a>,
    pub(super) vault: &'a Vault,
    pub(super) is_acme_enabled: bool,
    pub(super) cloud: &'a Cloud,
    pub(super) vip: &'a PendingVip,
    /// The nodes' own addresses, loaded when the first member is checked against them.
    pub(super) node_addresses: Option<BTreeSet<IpAddr>>,
    /// The members that this change adds, each with its pool and address.
    pub(super) new_members: Vec<(Uuid, SocketAddr, MemberRecord)>,
    /// The listeners that this change points at another pool, each with that pool.
    pub(super) attached_pools: Vec<(Uuid, Uuid)>,
    /// The project's usage after the change.
    pub(super) usage: QuotaUsage,
    /// The version and content of the usage record before the change.
    stored_usage: (Version, QuotaUsage),
    /// Whether the commit must fail if a resource is added to or removed from the project meanwhile.
    pub(super) guards_usage: bool,
    pub(super) scheduled: Vec<Scheduled>,
}

/// A new listener's load balancer, address and default pool.
#[derive(Debug, Clone, Copy)]
pub(super) struct Frontend {
    pub(super) balancer: Uuid,
    /// The load balancer's address.
    pub(super) address: Option<IpAddr>,
    pub(super) pool: Option<Uuid>,
}

impl<'a, 's> Transaction<'a, 's> {
    /// Starts a transaction by reading the project's usage record. While that record is unchanged, no
    /// resource has been added or removed.
    pub(super) async fn new(
        editor: &'a Editor,
        (project, author): (&'a str, &'a Author),
        vip: &'a PendingVip,
        records: &'a mut photon_records::Transaction<'s>,
    ) -> Result<Self, StoreError> {
        let stored_usage: (Version, QuotaUsage) =
            records.read(&keys::project(project)).await?.unwrap_or_default();
        Ok(Self {
            records,
            project,
            author,
            allows_duplicate_names: editor.allows_duplicate_names,
            privileges: Privileges {
                is_operator: author.is_operator,
                reserved_ports: &editor.reserved_ports,
            },
            vault: &editor.vault,
            is_acme_enabled: editor.is_acme_enabled,
            cloud: &editor.cloud,
            vip,
            node_addresses: None,
            editor,
            name_users: Vec::new(),
            orders: Vec::new(),
            staged_budgets: None,
            pools_version: Version::ABSENT,
            new_members: Vec::new(),
            attached_pools: Vec::new(),
            usage: stored_usage.1.clone(),
            stored_usage,
            guards_usage: false,
            scheduled: Vec::new(),
        })
    }

    /// Stages the project's budgets and usage, if they changed. Returns the tasks that follow the commit.
    pub(super) fn finish(self) -> Result<Vec<Scheduled>, CommitError> {
        if let Some((version, budgets)) = self.staged_budgets {
            self.records.replace(keys::budgets(self.project), version, &budgets)?;
        }
        if self.usage != self.stored_usage.1 {
            self.records.replace(keys::project(self.project), self.stored_usage.0, &self.usage)?;
        } else if self.guards_usage {
            self.records.require_unchanged(keys::project(self.project), self.stored_usage.0);
        }
        Ok(self.scheduled)
    }

    /// True if another resource might not fit in this commit, so a deletion must continue in the next one.
    pub(super) fn is_full(&self) -> bool {
        !self.records.has_capacity_for(RESOURCE_OPERATIONS_MAX)
    }

    /// Reads one of the project's resources.
    pub(super) async fn object<E: Entity>(
        &mut self,
        kind: Kind,
        id: Uuid,
    ) -> Result<(Version, E), EditError> {
        let stored = self.records.read(&keys::object(kind, self.project, id)).await?;
        stored.ok_or_else(|| EditError::NotFound { kind, named: id.to_string() })
    }

    /// Reads a record, including the writes staged so far.
    pub(super) async fn current<E: Entity>(&self, key: &str) -> Result<Option<E>, StoreError> {
        if self.records.writes(key) {
            return self.records.written(key);
        }
        Ok(self.records.peek(key).await?.map(|(_, record)| record))
    }

    /// Like [`Self::object`], but fails unless the resource has the `expected` version. 0 matches any
    /// version.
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

    /// Returns the stamp for a new record.
    pub(super) fn stamp(&self) -> Stamp {
        Stamp::now(&self.author.name)
    }

    /// Returns the stamp for an updated record.
    pub(super) fn restamp(&self, previous: &Stamp) -> Stamp {
        Stamp { created_unix_ms: previous.created_unix_ms, ..self.stamp() }
    }

    /// Updates the name index. `from` is empty for a new resource, and `to` is empty for a deleted one.
    pub(super) async fn rename(
        &mut self,
        kind: Kind,
        id: Uuid,
        from: &str,
        to: &str,
    ) -> Result<(), EditError> {
        let is_taken =
            self.records.rename(id, (from, to), |name| keys::name(kind, self.project, name)).await?;
        if is_taken && !self.allows_duplicate_names {
            return Err(EditError::Exists { kind, name: to.to_owned() });
        }
        Ok(())
    }

    /// Returns the ids of the resources with this name, including the changes staged so far.
    pub(super) async fn ids_by_name(&self, kind: Kind, name: &str) -> Result<Vec<Uuid>, StoreError> {
        self.records.named(&keys::name(kind, self.project, name)).await
    }

    /// Adds a listener, with the access rules and policies of its site.
    pub(super) async fn add_listener(
        &mut self,
        frontend: Frontend,
        spec: &ListenerSpec,
        site: Option<&SiteRecord>,
    ) -> Result<(Uuid, ListenerRecord), EditError> {
        let Frontend { balancer, address, pool } = frontend;
        self.usage.ensure_not_deleting(Kind::Balancer, balancer)?;
        let record = spec::listener(spec, None, self.privileges)?;
        let certificates = self.resolve_listener_certificates(spec, &record).await?;
        let mut record = ListenerRecord { balancer, pool, certificates, stamp: self.stamp(), ..record };
        record.handling.policies = self.build_policies(balancer, &spec.policies).await?;
        let id = Uuid::now_v7();
        self.usage.allocate(Kind::Listener, 1)?;
        self.rename(Kind::Listener, id, "", &record.name).await?;
        record.handling.checks_owners = true;
        if let Some(site) = site {
            record.handling.access_rules.clone_from(&site.access_rules);
            follow_site_policies(&[], &site.policies, &mut record.handling.policies);
            super::policies::ensure_policies_fit(&record.handling)?;
        }
        self.require_features(None, &record).await?;
        self.track_listener(id, None, &record);
        Box::pin(self.take_port(address, &record, id)).await?;
        self.records.create(keys::object(Kind::Listener, self.project, id), &record)?;
        self.update_listener_certificate_refs(id, None, record.certificates.as_ref()).await?;
        self.set_dependency(balancer, Kind::Listener, id, true)?;
        self.update_pool_refs(id, &BTreeSet::new(), &record.pools())?;
        Ok((id, record))
    }

    /// Removes a listener that has no dependents. `address` is its load balancer's address.
    pub(super) async fn remove_listener(
        &mut self,
        id: Uuid,
        address: Option<IpAddr>,
        (version, record): (Version, ListenerRecord),
    ) -> Result<(), EditError> {
        self.ensure_unused(Kind::Listener, id).await?;
        self.usage.release(Kind::Listener, 1);
        self.rename(Kind::Listener, id, &record.name, "").await?;
        self.records.delete(keys::object(Kind::Listener, self.project, id), version);
        self.records.delete_unchecked(self.port_key(address, &record, id));
        self.update_listener_certificate_refs(id, record.certificates.as_ref(), None).await?;
        self.set_dependency(record.balancer, Kind::Listener, id, false)?;
        self.update_pool_refs(id, &record.pools(), &BTreeSet::new())
    }

    /// Adds a pool with its members.
    pub(super) async fn add_pool(
        &mut self,
        balancer: Uuid,
        spec: &PoolSpec,
    ) -> Result<(Uuid, PoolRecord), EditError> {
        self.usage.ensure_not_deleting(Kind::Balancer, balancer)?;
        let record = with_monitor_id(spec::pool(spec, None)?, None);
        let mut record = PoolRecord { balancer, stamp: self.stamp(), ..record };
        let id = Uuid::now_v7();
        record.tls = self.member_tls(spec.tls.as_ref(), record.protocol, record.tls).await?;
        self.update_certificate_refs(
            (Kind::Pool, id),
            &CertificateRefs::new(),
            &record.tls.certificate_refs(),
        )
        .await?;
        Box::pin(self.check_bucket(None, &record)).await?;
        self.change_groups(spec, &mut record.groups).await?;
        self.change_hosts(spec, &mut record.hosts)?;
        Box::pin(self.update_hosts(id, &spec.update_hosts, &mut record.hosts)).await?;
        self.usage.allocate(Kind::Pool, 1)?;
        self.rename(Kind::Pool, id, "", &record.name).await?;
        self.records.create(keys::object(Kind::Pool, self.project, id), &record)?;
        self.set_dependency(balancer, Kind::Pool, id, true)?;
        for (index, member) in spec.members.iter().enumerate() {
            self.add_member(id, member).await.map_err(|error| error.within("members", index))?;
        }
        Box::pin(self.apply_hosts(id, &record, &[])).await?;
        if !record.groups.is_empty() {
            Box::pin(self.sync_guests(id, &record.groups)).await?;
            self.report_groups(id, &record.groups)?;
        }
        Ok((id, record))
    }

    /// Removes a pool whose members have already been removed.
    pub(super) async fn remove_pool(
        &mut self,
        id: Uuid,
        (version, record): (Version, PoolRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Kind::Pool, 1);
        self.usage.finish_deletion(id);
        self.report_groups(id, &record.groups)?;
        self.rename(Kind::Pool, id, &record.name, "").await?;
        self.records.delete(keys::object(Kind::Pool, self.project, id), version);
        self.update_certificate_refs(
            (Kind::Pool, id),
            &record.tls.certificate_refs(),
            &CertificateRefs::new(),
        )
        .await?;
        self.set_dependency(record.balancer, Kind::Pool, id, false)
    }

    /// Fails if the pool or its load balancer is being deleted.
    pub(super) fn ensure_pool_not_deleting(&self, id: Uuid, record: &PoolRecord) -> Result<(), EditError> {
        self.usage.ensure_not_deleting(Kind::Pool, id)?;
        Ok(self.usage.ensure_not_deleting(Kind::Balancer, record.balancer)?)
    }

    /// Adds a member. The commit fails if the pool has one at its address.
    pub(super) async fn add_member(
        &mut self,
        pool: Uuid,
        spec: &MemberSpec,
    ) -> Result<(SocketAddr, MemberRecord), EditError> {
        let (address, record) = Box::pin(self.resolve_member(pool, spec, self.privileges)).await?;
        if let Some(instance) = record.instance() {
            Box::pin(self.remove_broken_members(pool, &instance.name, address.port())).await?;
        }
        self.insert_member(pool, address, record)
    }

    /// Like [`Self::add_member`], for a member that is already validated.
    pub(super) fn insert_member(
        &mut self,
        pool: Uuid,
        address: SocketAddr,
        record: MemberRecord,
    ) -> Result<(SocketAddr, MemberRecord), EditError> {
        let record = MemberRecord { id: Uuid::now_v7(), stamp: self.stamp(), ..record };
        let key = keys::member(self.project, pool, address);
        if self.records.writes(&key) {
            return Err(EditError::MemberExists { address });
        }
        self.usage.allocate(Kind::Member, 1)?;
        self.new_members.push((pool, address, record.clone()));
        self.records.create(key, &record)?;
        Ok((address, record))
    }

    /// Removes a pool's members. Returns false if they do not all fit in this commit.
    pub(super) async fn remove_members(&mut self, pool: Uuid) -> Result<bool, EditError> {
        let prefix = keys::members(self.project, pool);
        let mut records = self.records.store().stream_under(&prefix);
        while let Some(record) = records.try_next().await? {
            if self.is_full() {
                return Ok(false);
            }
            self.usage.release(Kind::Member, 1);
            self.records.delete_unchecked(record.key);
        }
        Ok(true)
    }
}

/// Fails if the resource has changed since the author read it. An `expected` version of 0 skips the check.
pub(super) fn check_version(expected: Version, found: Version) -> Result<(), EditError> {
    match expected == Version::ABSENT || expected == found {
        true => Ok(()),
        false => Err(EditError::VersionMismatch { expected, found }),
    }
}
