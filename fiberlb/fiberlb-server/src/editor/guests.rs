//! Members in PrismNET's networks: addresses in subnets, ports, instances, and groups of instances.

use std::{collections::BTreeMap, net::SocketAddr};

use fiberlb_proto::v1::{MemberSpec, PoolSpec};
use metadata_store::{MetadataStore as _, Version};
use prismnet_proto::v1::MemberQuery;
use tonic::Code;
use uuid::Uuid;

use super::{Change, EditError, decode_member, transaction::Transaction};
use crate::{
    cloud::{
        self,
        instance_members::{self, Move},
        membership,
    },
    metadata::{
        instances::Origin,
        keys::{self, Kind},
        networks::GroupRecord,
        records::{BalancerRecord, MemberRecord, PoolRecord},
    },
    spec::{self, InvalidField, Privileges, quoted},
};

const GROUPS_MAX: usize = 16;

/// Brings the members of a pool in line with the instances, ports and groups that they follow.
#[derive(Debug)]
pub(crate) struct SyncGuests(pub(crate) Uuid);

impl Change for SyncGuests {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, PoolRecord) = transaction.object(Kind::Pool, self.0).await?;
        transaction.ensure_pool_not_deleting(self.0, &record)?;
        transaction.records.require_unchanged(keys::object(Kind::Pool, transaction.project, self.0), version);
        // A commit of its own, which no quota can refuse. The reconciler comes back for the rest.
        if Box::pin(transaction.sync_instances(self.0)).await? {
            return Ok(());
        }
        transaction.sync_guests(self.0, &record.groups).await
    }
}

impl Transaction<'_, '_> {
    /// Resolves and validates a new member, for a user with `privileges`.
    pub(super) async fn resolve_member(
        &mut self,
        pool: Uuid,
        requested: &MemberSpec,
        privileges: Privileges<'_>,
    ) -> Result<(SocketAddr, MemberRecord), EditError> {
        let mut spec = requested.clone();
        let mut guest = None;
        let mut origin = None;
        let has_subnet = !spec.subnet.is_empty();
        let has_port = !spec.port.is_empty();
        let has_instance = !spec.instance.is_empty();
        let selectors = [has_subnet || spec.address.is_some(), has_port, has_instance];
        if selectors.iter().filter(|is_set| **is_set).count() > 1 {
            return Err(
                InvalidField::new("address", "more than one", "an address, a port or an instance").into()
            );
        }
        if !spec.instance.is_empty() {
            let first_port =
                self.cloud.ports(self.project, &spec.instance, "").await?.instances.into_iter().next();
            let (port, name) = first_port.ok_or_else(|| {
                InvalidField::new("instance", quoted(&spec.instance), "an instance that is in a network")
            })?;
            spec.port = port;
            spec.name = spec.name.or(Some(name));
        }
        let is_implied = !(has_subnet || has_port || has_instance);
        if is_implied {
            spec::member(&spec, None, privileges)?;
            spec.subnet = self.implied_subnet(pool, &spec).await?.unwrap_or_default();
        }
        if !is_implied || !spec.subnet.is_empty() {
            let query = MemberQuery {
                port: spec.port.clone(),
                subnet: spec.subnet.clone(),
                address: spec.address().to_owned(),
                ..MemberQuery::default()
            };
            let resolution = self.cloud.resolve(self.project, &[query]).await?.pop().unwrap_or_default();
            if resolution.error.is_empty() {
                guest = cloud::guest(&resolution);
                if has_instance {
                    let instance = instance_members::identify(self.cloud, self.project, &resolution).await?;
                    origin = instance.map(Origin::Instance);
                } else if has_port {
                    origin = Some(Origin::Port);
                }
                spec.address = Some(resolution.address);
                spec.name = spec.name.or(Some(resolution.name));
            } else if !(is_implied && resolution.is_missing) {
                let code = if resolution.is_missing { Code::NotFound } else { Code::InvalidArgument };
                return Err(EditError::Service(code, format!("PrismNET: {}", resolution.error)));
            }
        }
        let (address, record) = spec::member(&spec, None, privileges)?;
        if guest.is_none() {
            self.ensure_reachable("address", address.ip(), privileges).await?;
        }
        let record = MemberRecord { guest, origin, is_restricted: !privileges.is_operator, ..record };
        self.ensure_monitor_allowed(&spec, &record, privileges).await?;
        Ok((address, record))
    }

    /// Returns the subnet to try for a member given only by address: Octavia's `subnet_id`, or else the load
    /// balancer's subnet.
    async fn implied_subnet(&self, pool: Uuid, spec: &MemberSpec) -> Result<Option<String>, EditError> {
        let from_notes = self.subnet_from_notes(spec.notes.as_ref(), "subnet_id");
        if from_notes.is_some() || !self.cloud.has_networks() {
            return Ok(from_notes);
        }
        let Some(pool) = self.current::<PoolRecord>(&keys::object(Kind::Pool, self.project, pool)).await?
        else {
            return Ok(None);
        };
        let balancer_key = keys::object(Kind::Balancer, self.project, pool.balancer);
        let balancer = self.current::<BalancerRecord>(&balancer_key).await?;
        Ok(balancer.and_then(|balancer| balancer.vip).map(|vip| vip.subnet.to_string()))
    }

    pub(super) async fn change_groups(
        &self,
        spec: &PoolSpec,
        groups: &mut Vec<GroupRecord>,
    ) -> Result<(), EditError> {
        for removed in &spec.remove_groups {
            let is_match = |group: &GroupRecord| {
                u32::from(group.port) == removed.protocol_port
                    && (group.name == removed.group || removed.group.parse() == Ok(group.id))
            };
            let missing = || EditError::NotFound {
                kind: Kind::Member,
                named: format!("group:{}:{}", removed.group, removed.protocol_port),
            };
            let index = groups.iter().position(is_match).ok_or_else(missing)?;
            groups.remove(index);
        }
        for added in &spec.add_groups {
            let port = spec::port("protocol_port", added.protocol_port)?;
            let response = Box::pin(self.cloud.ports(self.project, "", &added.group)).await?;
            let group =
                GroupRecord { id: cloud::parse(&response.group_id)?, name: response.group_name, port };
            if groups.contains(&group) || groups.len() == GROUPS_MAX {
                return Err(InvalidField::new(
                    "add_groups",
                    quoted(&added.group),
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
        let mut members = BTreeMap::new();
        let mut versions = BTreeMap::new();
        let mut entries = self.records.store().stream_under(&keys::members(self.project, pool));
        while let Some(entry) = entries.try_next().await? {
            let (address, version, record) = decode_member(&entry)?;
            members.insert(address, record);
            versions.insert(address, version);
        }
        Ok((members, versions))
    }

    /// Moves the members that follow instances, up to the size of one commit. Returns whether any had to.
    async fn sync_instances(&mut self, pool: Uuid) -> Result<bool, EditError> {
        let (current, versions) = self.stored_members(pool).await?;
        let moves = instance_members::compare(self.cloud, self.project, &current).await?.moves;
        let has_moves = !moves.is_empty();
        for Move { from, to } in moves {
            if self.is_full() {
                break;
            }
            let key = keys::member(self.project, pool, from);
            let Some((address, mut member)) = to else {
                self.usage.release(Kind::Member, 1);
                self.records.delete(key, versions[&from]);
                continue;
            };
            // The data plane keeps connections and health by ID, and neither holds for another destination.
            if !member.is_broken() && (address != from || member.guest != current[&from].guest) {
                member.id = Uuid::now_v7();
            }
            member.stamp = self.restamp(&member.stamp);
            if address == from {
                self.records.replace(key, versions[&from], &member)?;
            } else {
                self.records.delete(key, versions[&from]);
                self.records.create(keys::member(self.project, pool, address), &member)?;
            }
        }
        Ok(has_moves)
    }

    /// Removes the broken members of earlier instances with this name, whose place a new member takes.
    pub(super) async fn remove_broken_members(
        &mut self,
        pool: Uuid,
        name: &str,
        port: u16,
    ) -> Result<(), EditError> {
        let (members, versions) = self.stored_members(pool).await?;
        for (address, member) in members {
            let has_name = member.instance().is_some_and(|instance| instance.name == name);
            if has_name && member.is_broken() && address.port() == port {
                self.usage.release(Kind::Member, 1);
                self.records.delete(keys::member(self.project, pool, address), versions[&address]);
            }
        }
        Ok(())
    }

    /// Adds, moves and removes the members that follow ports, up to the size of one commit.
    pub(super) async fn sync_guests(&mut self, pool: Uuid, groups: &[GroupRecord]) -> Result<(), EditError> {
        let (current, versions) = self.stored_members(pool).await?;
        let mut changes =
            Vec::from_iter(membership::changes(self.cloud, self.project, groups, &current).await?);
        // Apply removals first, to free quota for the additions.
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
                    self.usage.release(Kind::Member, 1);
                    self.records.delete(key, version.copied().unwrap_or_default());
                }
            }
        }
        Ok(())
    }
}
