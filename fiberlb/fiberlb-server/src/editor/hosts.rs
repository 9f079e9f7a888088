//! Members given by host name. Each resolved address becomes an ordinary member.
//!
//! An address passes the same checks as if the user who added the name had entered it. The author of the
//! transaction does not count: it is usually the reconciler, which resolves the names again periodically.
//!
//! A new address copies the settings of the name's other members. While the name has none, the pool's record
//! keeps them, so a drained or backup host stays so.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
};

use fiberlb_proto::v1::{MemberHost, MemberHostUpdate, MemberSpec, PoolSpec};
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        networks::HostRecord,
        records::{MemberRecord, PoolRecord},
    },
    resolver,
    spec::{self, InvalidField, Privileges, quoted},
};

const HOSTS_MAX: usize = 16;

/// Updates the members of a host name. Addresses that the project may not use are left out.
#[derive(Debug)]
pub(crate) struct SyncHost<'a> {
    pub(crate) pool: Uuid,
    pub(crate) host: &'a HostRecord,
    pub(crate) addresses: BTreeSet<SocketAddr>,
}

struct SyncOutcome {
    /// The settings for later addresses.
    template: Option<MemberRecord>,
    /// Why an address was left out.
    rejection: Option<InvalidField>,
}

impl Change for SyncHost<'_> {
    /// Why an address was left out.
    type Output = Option<InvalidField>;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, mut record): (_, PoolRecord) = transaction.object(Kind::Pool, self.pool).await?;
        let Some(index) = record.hosts.iter().position(|host| host.is_same(self.host)) else {
            return Ok(None);
        };
        let host = record.hosts[index].clone();
        let sync = SyncHost { pool: self.pool, host: &host, addresses: self.addresses.clone() };
        let SyncOutcome { template, rejection } = transaction.sync_host(&record, &sync).await?;
        record.hosts[index].template = template.map(Box::new);
        // Rewritten, so that a concurrent change of the host name conflicts and sees the new members.
        if !transaction.new_members.is_empty() || record.hosts[index] != host {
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
    /// Whether a member was created for an address of this host name.
    pub(crate) fn owns(&self, address: SocketAddr, member: &MemberRecord) -> bool {
        member.host.as_ref() == Some(&self.name) && address.port() == self.port
    }

    /// Compares everything but the template.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.name == other.name && self.port == other.port && self.is_restricted == other.is_restricted
    }

    /// The member whose settings a new address gets: the most active one, or else the stored template.
    fn template_in(&self, members: &BTreeMap<SocketAddr, MemberRecord>) -> Option<MemberRecord> {
        let owned = members.iter().filter(|(address, member)| self.owns(**address, member));
        let most_active =
            owned.map(|(_, member)| member).max_by_key(|member| (member.is_enabled, member.weight));
        most_active.or(self.template.as_deref()).cloned()
    }
}

/// Returns the normalized name and the port.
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

/// The settings of an update, if they can apply to all addresses of a name.
fn host_settings(update: &MemberHostUpdate) -> Result<MemberSpec, InvalidField> {
    let requested = update.settings.clone().unwrap_or_default();
    let settings = MemberSpec {
        weight: requested.weight,
        backup: requested.backup,
        admin_state_up: requested.admin_state_up,
        tls_server_name: requested.tls_server_name.clone(),
        ..MemberSpec::default()
    };
    if settings != requested {
        let accepted = "for a host name, only the weight, the backup role, the state and the TLS server name";
        return Err(InvalidField::new("update_hosts", "another setting", accepted));
    }
    Ok(settings)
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
            hosts.push(HostRecord {
                name,
                port,
                is_restricted: !self.privileges.is_operator,
                template: None,
            });
        }
        Ok(())
    }

    /// Changes the settings of host names and of their members.
    pub(super) async fn update_hosts(
        &mut self,
        pool: Uuid,
        updates: &[MemberHostUpdate],
        hosts: &mut [HostRecord],
    ) -> Result<(), EditError> {
        if updates.is_empty() {
            return Ok(());
        }
        self.editor.applications_gate.require("a setting of a member's host name").await?;
        let (members, versions) = self.stored_members(pool).await?;
        let mut updated = BTreeSet::new();
        for update in updates {
            let target = MemberHost { host: update.host.clone(), protocol_port: update.protocol_port };
            let (name, port) = parse("update_hosts", &target)?;
            let settings = host_settings(update)?;
            let host = hosts.iter_mut().find(|host| host.name == name && host.port == port);
            let missing = || EditError::NotFound { kind: Kind::Member, named: format!("{name}:{port}") };
            let host = host.ok_or_else(missing)?;
            if !updated.insert((name.clone(), port)) {
                return Err(InvalidField::new("update_hosts", quoted(&name), "each host name once").into());
            }
            let privileges = self.privileges;
            let apply = |member: MemberRecord| {
                let any_address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
                spec::member(&settings, Some((any_address, member)), privileges).map(|(_, member)| member)
            };
            for (address, member) in members.iter().filter(|(address, member)| host.owns(**address, member)) {
                let member = MemberRecord { stamp: self.restamp(&member.stamp), ..apply(member.clone())? };
                self.records.replace(
                    keys::member(self.project, pool, *address),
                    versions[address],
                    &member,
                )?;
            }
            let default =
                || MemberRecord { name: name.clone(), host: Some(name.clone()), ..spec::new_member() };
            host.template = Some(Box::new(apply(host.template_in(&members).unwrap_or_else(default))?));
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
        let is_in = |hosts: &[HostRecord], host: &HostRecord| hosts.iter().any(|other| other.is_same(host));
        for host in previous.iter().filter(|host| !is_in(&record.hosts, host)) {
            self.sync_host(record, &SyncHost { pool, host, addresses: BTreeSet::new() }).await?;
        }
        for host in record.hosts.iter().filter(|host| !is_in(previous, host)) {
            let addresses = resolver::resolve(self.project, host).await.map_err(|error| {
                InvalidField::new(
                    "add_hosts",
                    quoted(&host.name),
                    format!("a host name that the nodes can resolve ({error})"),
                )
            })?;
            let outcome = self.sync_host(record, &SyncHost { pool, host, addresses }).await?;
            if let Some(rejection) = outcome.rejection {
                return Err(rejection.into());
            }
        }
        Ok(())
    }

    /// Deletes and adds members until the host name has exactly the permitted ones of `sync.addresses`.
    async fn sync_host(
        &mut self,
        record: &PoolRecord,
        sync: &SyncHost<'_>,
    ) -> Result<SyncOutcome, EditError> {
        self.ensure_pool_not_deleting(sync.pool, record)?;
        let (members, versions) = self.stored_members(sync.pool).await?;
        let owned = || members.iter().filter(|(address, member)| sync.host.owns(**address, member));
        for (address, _) in owned().filter(|(address, _)| !sync.addresses.contains(address)) {
            let key = keys::member(self.project, sync.pool, *address);
            // An update of a site may have made it a member of its own.
            if !self.records.writes(&key) {
                self.usage.release(Kind::Member, 1);
                self.records.delete(key, versions[address]);
            }
        }
        let template = sync.host.template_in(&members);
        let mut rejection = None;
        for &address in sync.addresses.iter().filter(|address| !members.contains_key(address)) {
            if self.records.writes(&keys::member(self.project, sync.pool, address)) {
                continue;
            }
            match self.host_member(record, sync, address).await {
                Ok(new_member) => {
                    let guest = new_member.guest;
                    let is_restricted = new_member.is_restricted;
                    let mut member = template.clone().unwrap_or(new_member);
                    member.guest = guest;
                    member.monitor_address = None;
                    member.is_restricted |= is_restricted;
                    self.insert_member(sync.pool, address, member)?;
                }
                Err(EditError::Invalid(invalid)) => rejection = Some(invalid),
                Err(error) => return Err(error),
            }
        }
        Ok(SyncOutcome { template, rejection })
    }

    /// Builds the member for an address, checked with the privileges of the user who added the host name.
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
        let privileges = Privileges { is_operator: !sync.host.is_restricted, ..self.privileges };
        let (_, member) = Box::pin(self.resolve_member(sync.pool, &spec, privileges)).await?;
        self.ensure_no_loop(record.balancer, sync.pool, address, &member).await?;
        Ok(MemberRecord { host: spec.name, ..member })
    }
}
