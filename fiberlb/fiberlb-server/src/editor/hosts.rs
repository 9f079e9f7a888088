//! Members given by host name. Each resolved address becomes an ordinary member, and passes the same checks
//! as an address that the author entered.

use std::{collections::BTreeSet, mem, net::SocketAddr};

use fiberlb_proto::v1::{MemberHost, MemberSpec, PoolSpec};
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        networks::HostRecord,
        records::{MemberRecord, PoolRecord},
    },
    resolver,
    spec::{self, InvalidField, quoted},
};

const HOSTS_MAX: usize = 16;

/// Updates the members of a host name. Addresses that the project may not use are left out.
#[derive(Debug)]
pub(crate) struct SyncHost<'a> {
    pub(crate) pool: Uuid,
    pub(crate) host: &'a HostRecord,
    pub(crate) addresses: BTreeSet<SocketAddr>,
}

impl Change for SyncHost<'_> {
    /// Why an address was left out.
    type Output = Option<InvalidField>;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, record): (_, PoolRecord) = transaction.object(Kind::Pool, self.pool).await?;
        if !record.hosts.contains(self.host) {
            return Ok(None);
        }
        let rejection = transaction.sync_host(&record, self).await?;
        // Rewritten, so that a concurrent removal of the host name conflicts and sees the new members.
        if !transaction.new_members.is_empty() {
            transaction.records.replace(
                keys::object(Kind::Pool, transaction.project, self.pool),
                version,
                &record,
            )?;
        }
        Ok(rejection)
    }
}

impl HostRecord {
    pub(crate) fn owns(&self, address: SocketAddr, member: &MemberRecord) -> bool {
        member.host.as_ref() == Some(&self.name) && address.port() == self.port
    }
}

fn parse(field: &str, spec: &MemberHost) -> Result<(String, u16), InvalidField> {
    let name = spec.host.strip_suffix('.').unwrap_or(&spec.host).to_ascii_lowercase();
    if !spec::is_host_name(&name.replace('_', "a")) {
        return Err(InvalidField::new(
            field,
            quoted(&spec.host),
            "an ASCII host name, such as app.example.org",
        ));
    }
    Ok((name, spec::port("protocol_port", spec.protocol_port)?))
}

impl Transaction<'_, '_> {
    /// Edits a pool's list of host names.
    pub(super) fn change_hosts(&self, spec: &PoolSpec, hosts: &mut Vec<HostRecord>) -> Result<(), EditError> {
        for removed in &spec.remove_hosts {
            let (name, port) = parse("remove_hosts", removed)?;
            let index = hosts.iter().position(|host| host.name == name && host.port == port);
            let missing = || EditError::NotFound { kind: Kind::Member, named: format!("{name}:{port}") };
            hosts.remove(index.ok_or_else(missing)?);
        }
        for added in &spec.add_hosts {
            let (name, port) = parse("add_hosts", added)?;
            if hosts.len() == HOSTS_MAX || hosts.iter().any(|host| host.name == name && host.port == port) {
                return Err(InvalidField::new(
                    "add_hosts",
                    quoted(&name),
                    format!("at most {HOSTS_MAX} host names, each once"),
                )
                .into());
            }
            hosts.push(HostRecord { name, port, is_restricted: !self.privileges.is_operator });
        }
        Ok(())
    }

    /// Deletes the members of removed host names and adds those of new ones, which must resolve to permitted
    /// addresses only.
    pub(super) async fn apply_hosts(
        &mut self,
        pool: Uuid,
        record: &PoolRecord,
        previous: &[HostRecord],
    ) -> Result<(), EditError> {
        for host in previous.iter().filter(|host| !record.hosts.contains(host)) {
            self.sync_host(record, &SyncHost { pool, host, addresses: BTreeSet::new() }).await?;
        }
        for host in record.hosts.iter().filter(|host| !previous.contains(host)) {
            let addresses = resolver::resolve(self.project, host).await.map_err(|error| {
                InvalidField::new(
                    "add_hosts",
                    quoted(&host.name),
                    format!("a host name that the nodes can resolve ({error})"),
                )
            })?;
            if let Some(rejection) = self.sync_host(record, &SyncHost { pool, host, addresses }).await? {
                return Err(rejection.into());
            }
        }
        Ok(())
    }

    async fn sync_host(
        &mut self,
        record: &PoolRecord,
        sync: &SyncHost<'_>,
    ) -> Result<Option<InvalidField>, EditError> {
        self.ensure_pool_not_deleting(sync.pool, record)?;
        let (members, versions) = self.stored_members(sync.pool).await?;
        let owned = || members.iter().filter(|(address, member)| sync.host.owns(**address, member));
        for (address, _) in owned().filter(|(address, _)| !sync.addresses.contains(address)) {
            self.usage.release(Kind::Member, 1);
            self.records.delete(keys::member(self.project, sync.pool, *address), versions[address]);
        }
        // New addresses inherit the existing members' settings, so a drained or backup host stays so when its
        // address changes.
        let template =
            owned().map(|(_, member)| member).max_by_key(|member| (member.is_enabled, member.weight));
        let mut rejection = None;
        for &address in sync.addresses.iter().filter(|address| !members.contains_key(address)) {
            if self.records.writes(&keys::member(self.project, sync.pool, address)) {
                continue;
            }
            match self.host_member(record, sync, address).await {
                Ok(new_member) => {
                    let member = MemberRecord {
                        guest: new_member.guest,
                        monitor_address: None,
                        ..template.cloned().unwrap_or(new_member)
                    };
                    self.insert_member(sync.pool, address, member)?;
                }
                Err(EditError::Invalid(invalid)) => rejection = Some(invalid),
                Err(error) => return Err(error),
            }
        }
        Ok(rejection)
    }

    /// Builds the member for an address, checked with the permissions of the user who added the host name.
    async fn host_member(
        &mut self,
        record: &PoolRecord,
        sync: &SyncHost<'_>,
        address: SocketAddr,
    ) -> Result<MemberRecord, EditError> {
        let spec = MemberSpec {
            name: Some(sync.host.name.clone()),
            address: Some(address.ip().to_string()),
            protocol_port: Some(address.port().into()),
            ..MemberSpec::default()
        };
        let is_operator = mem::replace(&mut self.privileges.is_operator, !sync.host.is_restricted);
        let resolved = Box::pin(self.resolve_member(sync.pool, &spec)).await;
        self.privileges.is_operator = is_operator;
        let (_, member) = resolved?;
        self.ensure_no_loop(record.balancer, sync.pool, address, &member).await?;
        Ok(MemberRecord { host: spec.name, ..member })
    }
}
