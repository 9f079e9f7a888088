//! Members in PrismNET's networks: addresses in subnets, ports, instances, and groups of instances.

use std::{collections::BTreeMap, net::SocketAddr};

use fiberlb_proto::v1::{MemberSpec, PoolSpec};
use metadata_store::{MetadataStore as _, Page, Version};
use prismnet_proto::v1::MemberQuery;
use tonic::Code;
use uuid::Uuid;

use super::{Change, EditError, member_of, transaction::Transaction};
use crate::{
    cloud::{self, membership},
    metadata::{
        keys::{self, Kind},
        networks::GroupRecord,
        records::{BalancerRecord, MemberRecord, PoolRecord},
    },
    spec::{self, Invalid, quoted},
};

const GROUPS_MAX: usize = 16;

/// Brings the members of a pool in line with the ports and groups that they follow.
#[derive(Debug)]
pub(crate) struct SyncGuests(pub(crate) Uuid);

impl Change for SyncGuests {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, PoolRecord) = transaction.object(Kind::Pool, self.0).await?;
        transaction.ensure_pool_stays(self.0, &record)?;
        transaction.records.keep(keys::object(Kind::Pool, transaction.project, self.0), version);
        transaction.sync_guests(self.0, &record.groups).await
    }
}

impl Transaction<'_, '_> {
    /// Finds and checks a new member.
    pub(super) async fn resolve_member(
        &mut self,
        pool: Uuid,
        wanted: &MemberSpec,
    ) -> Result<(SocketAddr, MemberRecord), EditError> {
        let (mut spec, mut guest) = (wanted.clone(), None);
        let is_named = [&spec.subnet, &spec.port, &spec.instance].map(|named| !named.is_empty());
        if [is_named[0] || spec.address.is_some(), is_named[1], is_named[2]].iter().filter(|is| **is).count()
            > 1
        {
            return Err(Invalid::new("address", "more than one", "an address, a port or an instance").into());
        }
        if !spec.instance.is_empty() {
            let found =
                self.cloud.ports(self.project, &spec.instance, "").await?.instances.into_iter().next();
            let (port, name) = found.ok_or_else(|| {
                Invalid::new("instance", quoted(&spec.instance), "an instance that is in a network")
            })?;
            (spec.port, spec.name) = (port, spec.name.or(Some(name)));
        }
        let is_implied = !is_named.contains(&true);
        if is_implied {
            spec::member(&spec, None, self.reach)?;
            spec.subnet = self.implied_subnet(pool, &spec).await?.unwrap_or_default();
        }
        if !is_implied || !spec.subnet.is_empty() {
            let query = MemberQuery {
                port: spec.port.clone(),
                subnet: spec.subnet.clone(),
                address: spec.address().to_owned(),
                ..MemberQuery::default()
            };
            let found = self.cloud.resolve(self.project, &[query]).await?.pop().unwrap_or_default();
            if found.error.is_empty() {
                guest = cloud::guest(&found);
                (spec.address, spec.name) = (Some(found.address), spec.name.or(Some(found.name)));
            } else if !(is_implied && found.is_missing) {
                let code = if found.is_missing { Code::NotFound } else { Code::InvalidArgument };
                return Err(EditError::Service(code, format!("PrismNET: {}", found.error)));
            }
        }
        let (address, record) = spec::member(&spec, None, self.reach)?;
        if guest.is_none() {
            self.ensure_reachable("address", address.ip()).await?;
        }
        let record = MemberRecord { guest, is_restricted: !self.reach.is_operator, ..record };
        self.ensure_monitor_allowed(&spec, &record).await?;
        Ok((address, record))
    }

    /// The subnet that a bare address is in, if it fits there: Octavia's `subnet_id`, or that of the load balancer.
    async fn implied_subnet(&self, pool: Uuid, spec: &MemberSpec) -> Result<Option<String>, EditError> {
        let noted = self.noted_subnet(spec.notes.as_ref(), "subnet_id");
        if noted.is_some() || !self.cloud.has_networks() {
            return Ok(noted);
        }
        let Some(pool) = self.current::<PoolRecord>(&keys::object(Kind::Pool, self.project, pool)).await?
        else {
            return Ok(None);
        };
        let balancer = self
            .current::<BalancerRecord>(&keys::object(Kind::Balancer, self.project, pool.balancer))
            .await?;
        Ok(balancer.and_then(|balancer| balancer.vip).map(|vip| vip.subnet.to_string()))
    }

    pub(super) async fn change_groups(
        &self,
        spec: &PoolSpec,
        groups: &mut Vec<GroupRecord>,
    ) -> Result<(), EditError> {
        for gone in &spec.remove_groups {
            let is_meant = |group: &GroupRecord| {
                u32::from(group.port) == gone.protocol_port
                    && (group.name == gone.group || gone.group.parse() == Ok(group.id))
            };
            let missing = || EditError::Missing {
                kind: Kind::Member,
                named: format!("group:{}:{}", gone.group, gone.protocol_port),
            };
            groups.remove(groups.iter().position(is_meant).ok_or_else(missing)?);
        }
        for new in &spec.add_groups {
            let port = spec::port("protocol_port", new.protocol_port)?;
            let found = Box::pin(self.cloud.ports(self.project, "", &new.group)).await?;
            let group = GroupRecord { id: cloud::parse(&found.group_id)?, name: found.group_name, port };
            if groups.contains(&group) || groups.len() == GROUPS_MAX {
                return Err(Invalid::new(
                    "add_groups",
                    quoted(&new.group),
                    format!("at most {GROUPS_MAX} groups, each once"),
                )
                .into());
            }
            groups.push(group);
        }
        Ok(())
    }

    /// The members of a pool before this transaction, and their versions.
    pub(super) async fn stored_members(
        &self,
        pool: Uuid,
    ) -> Result<(BTreeMap<SocketAddr, MemberRecord>, BTreeMap<SocketAddr, Version>), EditError> {
        let (mut members, mut versions, mut token) = (BTreeMap::new(), BTreeMap::new(), None);
        loop {
            let Page { records, next, .. } =
                self.records.store().scan(&keys::members(self.project, pool), 0, token.as_ref()).await?;
            for found in &records {
                let (address, version, record) = member_of(found)?;
                members.insert(address, record);
                versions.insert(address, version);
            }
            token = next;
            if token.is_none() {
                return Ok((members, versions));
            }
        }
    }

    /// Adds, moves and removes the members that follow ports, as far as one commit holds that.
    pub(super) async fn sync_guests(&mut self, pool: Uuid, groups: &[GroupRecord]) -> Result<(), EditError> {
        let (before, versions) = self.stored_members(pool).await?;
        let mut changes =
            Vec::from_iter(membership::changes(self.cloud, self.project, groups, &before).await?);
        // Removals free the quota for the rest.
        changes.sort_by_key(|(_, member)| member.is_some());
        for (address, member) in changes {
            let key = keys::member(self.project, pool, address);
            match (member, versions.get(&address)) {
                _ if self.is_full() || self.records.writes(&key) => {}
                (Some(member), Some(version)) => self.records.replace(
                    key,
                    *version,
                    &MemberRecord { id: Uuid::now_v7(), stamp: self.stamp(), ..member },
                )?,
                (Some(member), None) => drop(self.insert_member(pool, address, member)?),
                (None, version) => {
                    self.held.lose(Kind::Member, 1);
                    self.records.delete(key, version.copied().unwrap_or_default());
                }
            }
        }
        Ok(())
    }
}
