//! Changes the pool of a site, and replaces all its members in the same commit.

use std::{collections::BTreeMap, net::SocketAddr};

use fiberlb_proto::v1::{MemberGroup, MemberHost, PoolSpec, SiteDefinition, SiteMembers};
use metadata_store::Version;
use uuid::Uuid;

use super::{Change as _, EditError, UpdatePool, sites::precondition, transaction::Transaction};
use crate::{
    cloud::membership,
    metadata::{
        keys::{self, Kind},
        records::{MemberRecord, PoolRecord},
    },
    resolver, spec,
};

type Members = BTreeMap<SocketAddr, MemberRecord>;

/// Adds the changes that give a pool exactly the groups, host names and bucket of `members`.
fn with_differences(mut spec: PoolSpec, pool: &PoolRecord, members: &SiteMembers) -> PoolSpec {
    spec.add_groups.clone_from(&members.groups);
    for group in &pool.groups {
        let is_same = |other: &MemberGroup| {
            other.protocol_port == u32::from(group.port)
                && (other.group == group.name || other.group == group.id.to_string())
        };
        if !members.groups.iter().any(is_same) {
            spec.remove_groups
                .push(MemberGroup { group: group.id.to_string(), protocol_port: group.port.into() });
        }
        spec.add_groups.retain(|other| !is_same(other));
    }
    spec.add_hosts.clone_from(&members.hosts);
    for host in &pool.hosts {
        let is_same = |other: &MemberHost| {
            other.protocol_port == u32::from(host.port)
                && other.host.trim_end_matches('.').eq_ignore_ascii_case(&host.name)
        };
        if !members.hosts.iter().any(is_same) {
            spec.remove_hosts.push(MemberHost { host: host.name.clone(), protocol_port: host.port.into() });
        }
        spec.add_hosts.retain(|other| !is_same(other));
    }
    spec.bucket.clone_from(&members.bucket);
    spec.remove_bucket = pool.bucket.clone().unwrap_or_default();
    spec
}

/// Whether a member was added by itself, and not through a group or a host name.
fn is_single(member: &MemberRecord) -> bool {
    member.host.is_none() && member.guest.is_none_or(|guest| guest.group.is_none())
}

impl Transaction<'_, '_> {
    /// Returns whether the pool gets a bucket instead of servers.
    pub(super) async fn change_site_pool(
        &mut self,
        pool: Option<Uuid>,
        definition: &SiteDefinition,
    ) -> Result<bool, EditError> {
        let members = spec::site::members(definition)?;
        if members.is_none() && definition.pool.is_none() {
            return Ok(false);
        }
        let id = pool.ok_or_else(|| precondition("the site's listener has no pool".to_owned()))?;
        let (_, previous): (_, PoolRecord) = self.object(Kind::Pool, id).await?;
        self.ensure_pool_not_deleting(id, &previous)?;
        let mut spec = spec::site::pool(definition)?;
        let mut singles = Members::new();
        if let Some(members) = members {
            spec = with_differences(spec, &previous, members);
            singles = self.resolve_single_members(id, members).await?;
            self.detach_members(id, &singles, &spec).await?;
        }
        let record = Box::pin(UpdatePool { id, spec: &spec, expected: Version::ABSENT }.decide(self)).await?;
        if members.is_some() {
            Box::pin(self.replace_single_members(id, singles, &previous, &record)).await?;
            self.ensure_no_new_loops(record.balancer).await?;
        }
        Ok(previous.bucket.is_none() && record.bucket.is_some())
    }

    async fn resolve_single_members(
        &mut self,
        pool: Uuid,
        members: &SiteMembers,
    ) -> Result<Members, EditError> {
        let mut singles = Members::new();
        for (index, spec) in members.members.iter().enumerate() {
            let resolved = Box::pin(self.resolve_member(pool, spec, self.privileges)).await;
            let (address, record) = resolved.map_err(|error| error.within("members", index))?;
            if singles.insert(address, record).is_some() {
                return Err(EditError::MemberExists { address });
            }
        }
        Ok(singles)
    }

    /// Takes the members that stay as `singles` out of the groups and host names that `spec` removes.
    async fn detach_members(
        &mut self,
        pool: Uuid,
        singles: &Members,
        spec: &PoolSpec,
    ) -> Result<(), EditError> {
        for (address, version, member) in self.editor.members(self.project, pool).await? {
            let Some(single) = singles.get(&address) else { continue };
            let port = u32::from(address.port());
            let group = member.guest.and_then(|guest| guest.group).map(|id| id.to_string());
            let mut groups = spec.remove_groups.iter().filter(|removed| removed.protocol_port == port);
            let mut hosts = spec.remove_hosts.iter().filter(|removed| removed.protocol_port == port);
            if groups.any(|removed| Some(&removed.group) == group.as_ref())
                || hosts.any(|removed| Some(&removed.host) == member.host.as_ref())
            {
                let MemberRecord { guest, origin, is_restricted, .. } = single.clone();
                let member = MemberRecord { guest, origin, is_restricted, host: None, ..member };
                self.records.replace(keys::member(self.project, pool, address), version, &member)?;
            }
        }
        Ok(())
    }

    /// An address that the pool has already keeps its member, with its settings and its health.
    async fn replace_single_members(
        &mut self,
        pool: Uuid,
        singles: Members,
        previous: &PoolRecord,
        record: &PoolRecord,
    ) -> Result<(), EditError> {
        self.guards_usage = true;
        let (current, versions) = self.stored_members(pool).await?;
        let (leaving, staying): (Members, Members) = current
            .into_iter()
            .partition(|(address, member)| is_single(member) && !singles.contains_key(address));
        for (address, member) in singles.into_iter().filter(|(address, _)| !staying.contains_key(address)) {
            self.insert_member(pool, address, member)?;
        }
        let mut hosts_by_address = BTreeMap::new();
        for host in record.hosts.iter().filter(|host| previous.hosts.iter().all(|old| !old.is_same(host))) {
            let addresses = resolver::resolve(self.project, host).await.unwrap_or_default();
            hosts_by_address.extend(addresses.into_iter().map(|address| (address, &host.name)));
        }
        let mut grouped = BTreeMap::new();
        if !leaving.is_empty() && !record.groups.is_empty() {
            grouped = membership::changes(self.cloud, self.project, &record.groups, &staying).await?;
        }
        for (address, member) in leaving {
            let key = keys::member(self.project, pool, address);
            if self.records.writes(&key) {
                continue;
            }
            let successor = match (hosts_by_address.get(&address), grouped.remove(&address).flatten()) {
                (Some(host), _) => MemberRecord { host: Some((*host).clone()), ..member },
                (None, Some(follower)) => MemberRecord { guest: follower.guest, origin: None, ..member },
                (None, None) => {
                    self.usage.release(Kind::Member, 1);
                    self.records.delete(key, versions[&address]);
                    continue;
                }
            };
            self.records.replace(key, versions[&address], &successor)?;
        }
        Ok(())
    }
}
