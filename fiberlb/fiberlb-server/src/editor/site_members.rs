//! Changes the pool of a site, and replaces all its members in the same commit.

use std::collections::{BTreeMap, BTreeSet};

use fiberlb_proto::v1::{MemberGroup, MemberHost, PoolSpec, SiteDefinition, SiteMembers};
use metadata_store::Version;
use uuid::Uuid;

use super::{Change as _, EditError, UpdatePool, sites::precondition, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        networks::HostRecord,
        records::{MemberRecord, PoolRecord},
    },
    resolver, spec,
};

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
        if let Some(members) = members {
            spec = with_differences(spec, &previous, members);
        }
        let record = Box::pin(UpdatePool { id, spec: &spec, expected: Version::ABSENT }.decide(self)).await?;
        if let Some(members) = members {
            let new_hosts =
                record.hosts.iter().filter(|host| previous.hosts.iter().all(|old| !old.is_same(host)));
            self.replace_single_members(id, members, new_hosts.collect()).await?;
            self.ensure_no_new_loops(record.balancer).await?;
        }
        Ok(previous.bucket.is_none() && record.bucket.is_some())
    }

    /// An address that the pool has already keeps its member, with its settings and its health.
    async fn replace_single_members(
        &mut self,
        pool: Uuid,
        members: &SiteMembers,
        new_hosts: Vec<&HostRecord>,
    ) -> Result<(), EditError> {
        self.guards_usage = true;
        let current = self.editor.members(self.project, pool).await?;
        let mut desired = BTreeSet::new();
        for (index, spec) in members.members.iter().enumerate() {
            let resolved = Box::pin(self.resolve_member(pool, spec, self.privileges)).await;
            let (address, record) = resolved.map_err(|error| error.within("members", index))?;
            if !desired.insert(address) {
                return Err(EditError::MemberExists { address });
            }
            if current.iter().all(|(other, ..)| *other != address) {
                self.insert_member(pool, address, record)?;
            } else if self.records.writes(&keys::member(self.project, pool, address)) {
                return Err(precondition(format!(
                    "{address} is a member through a group or a host name that this change removes; keep that"
                )));
            }
        }
        let mut hosts_by_address = BTreeMap::new();
        for host in new_hosts {
            let addresses = resolver::resolve(self.project, host).await.unwrap_or_default();
            hosts_by_address.extend(addresses.into_iter().map(|address| (address, &host.name)));
        }
        for (address, version, member) in current {
            let key = keys::member(self.project, pool, address);
            if !is_single(&member) || desired.contains(&address) || self.records.writes(&key) {
                continue;
            }
            if let Some(host) = hosts_by_address.get(&address) {
                self.records.replace(
                    key,
                    version,
                    &MemberRecord { host: Some((*host).clone()), ..member },
                )?;
            } else {
                self.usage.release(Kind::Member, 1);
                self.records.delete(key, version);
            }
        }
        Ok(())
    }
}
