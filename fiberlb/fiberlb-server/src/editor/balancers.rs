//! Creates, updates and deletes load balancers.

use std::collections::BTreeMap;

use fiberlb_proto::v1::{ListenerSpec, LoadBalancerSpec, SiteDefinition};
use metadata_store::Version;
use photon_records::declarations::dry_run;
use uuid::Uuid;

use super::{
    Change, EditError,
    transaction::{Frontend, Transaction},
    vips,
};
use crate::{
    metadata::{
        cleanups::Cleanup,
        keys::{self, Kind},
        records::{BalancerRecord, ListenerRecord, PoolRecord},
        sites::DnsNameRecord,
    },
    spec::{self, InvalidField, quoted},
};

/// Creates a load balancer with its listeners, pools and members, and certificates for them.
#[derive(Debug)]
pub(crate) struct CreateBalancer<'a> {
    pub(crate) spec: &'a LoadBalancerSpec,
}

/// A new load balancer, and the ids of the listeners and certificates created with it.
#[derive(Debug)]
pub(crate) struct CreatedBalancer {
    pub(crate) record: BalancerRecord,
    pub(crate) listeners: Vec<Uuid>,
    pub(crate) certificates: Vec<Uuid>,
}

impl Change for CreateBalancer<'_> {
    type Output = (Uuid, CreatedBalancer);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        self.create(transaction, None).await
    }
}

impl CreateBalancer<'_> {
    /// `definition` has the settings and the redirect of the site that the spec describes.
    pub(super) async fn create(
        &self,
        transaction: &mut Transaction<'_, '_>,
        definition: Option<&SiteDefinition>,
    ) -> Result<(Uuid, CreatedBalancer), EditError> {
        let replaces = self.spec.replace_dns_records;
        let (id, mut record) = match transaction.create_vip_in_subnet(self.spec).await? {
            Some(balancer) => balancer,
            None => {
                let id = Uuid::now_v7();
                let record = spec::balancer(self.spec, None, transaction.privileges)?;
                let listeners = &self.spec.listeners;
                let can_share =
                    definition.is_some() || (!listeners.is_empty() && listeners.iter().all(has_host_names));
                let address = transaction
                    .reserve_address(id, record.address, &self.spec.address_pool, can_share)
                    .await?;
                (id, BalancerRecord { address, ..record })
            }
        };
        record.stamp = transaction.stamp();
        if !self.spec.dns_name().is_empty() {
            transaction.set_dns_name(id, &mut record, self.spec.dns_name(), replaces).await?;
        }
        transaction.usage.allocate(Kind::Balancer, 1)?;
        transaction.rename(Kind::Balancer, id, "", &record.name).await?;
        let certificates = transaction.add_certificates(self.spec).await?;
        if let Some(spec) = &self.spec.site {
            record.site = Box::pin(transaction.new_site(id, spec, &self.spec.listeners, replaces)).await?;
        }
        if let Some((site, definition)) = record.site.as_mut().zip(definition) {
            let has_bucket = self.spec.pools.iter().any(|pool| !pool.bucket.is_empty());
            Box::pin(transaction.define_site(id, site, definition, has_bucket)).await?;
        }
        note_replacing_names(None, &mut record, replaces);
        transaction.records.create(keys::object(Kind::Balancer, transaction.project, id), &record)?;
        let mut listeners = Vec::new();
        let mut pools = BTreeMap::new();
        for (index, spec) in self.spec.pools.iter().enumerate() {
            let result = transaction.add_pool(id, spec).await;
            let (pool, record) = result.map_err(|error| error.within("pools", index))?;
            pools.insert(record.name, (pool, record.protocol));
        }
        for (index, spec) in self.spec.listeners.iter().enumerate() {
            let within = |error: EditError| error.within("listeners", index);
            let pool_name = spec.default_pool.as_deref().filter(|name| !name.is_empty());
            let pool =
                pool_name.map(|name| pools.get(name).copied().ok_or_else(|| unknown_default_pool(name)));
            let pool = pool.transpose().map_err(within)?;
            let frontend =
                Frontend { balancer: id, address: record.address, pool: pool.map(|(pool, _)| pool) };
            let (listener, listener_record) =
                transaction.add_site_listener(frontend, spec, record.site.as_ref()).await.map_err(within)?;
            listeners.push(listener);
            let used_pools = listener_record.pools();
            for (name, (pool, pool_protocol)) in
                pools.iter().filter(|(_, (pool, _))| used_pools.contains(pool))
            {
                let field =
                    if listener_record.pool == Some(*pool) { "default_pool" } else { "redirect_pool" };
                let compatibility =
                    spec::ensure_compatible(field, name, *pool_protocol, listener_record.protocol);
                compatibility.map_err(|error| within(error.into()))?;
            }
        }
        transaction.ensure_no_new_loops(id).await?;
        Ok((id, CreatedBalancer { record, listeners, certificates }))
    }
}

impl Transaction<'_, '_> {
    async fn add_certificates(&mut self, spec: &LoadBalancerSpec) -> Result<Vec<Uuid>, EditError> {
        let mut ids = Vec::new();
        for (index, spec) in spec.certificates.iter().enumerate() {
            let result = self.add_certificate(spec).await;
            let (id, _) = result.map_err(|error| error.within("certificates", index))?;
            ids.push(id);
        }
        Ok(ids)
    }

    async fn set_dns_name(
        &mut self,
        id: Uuid,
        record: &mut BalancerRecord,
        name: &str,
        replaces_records: bool,
    ) -> Result<(), EditError> {
        let DnsNameRecord { name, is_restricted } = self.check_dns_name(id, name, replaces_records).await?;
        record.dns_name = name;
        record.is_dns_name_restricted = is_restricted;
        Ok(())
    }

    /// Checks that the author may give a load balancer this name in FlashDNS. An empty name stays empty.
    pub(super) async fn check_dns_name(
        &mut self,
        balancer: Uuid,
        name: &str,
        replaces_records: bool,
    ) -> Result<DnsNameRecord, EditError> {
        if replaces_records {
            Box::pin(self.editor.release_gate.require("replacing DNS records")).await?;
        }
        let is_restricted = !self.privileges.is_operator && !name.is_empty();
        if is_restricted {
            Box::pin(self.editor.owners_gate.require("a DNS name from a project's member")).await?;
        }
        let project = is_restricted.then_some(self.project);
        let result = Box::pin(self.cloud.dns.check_name(name, project, replaces_records)).await;
        let name = result.or_else(|refusal| dry_run::excuse_dns_name(name, refusal))?;
        self.name_users.push((Kind::Balancer, balancer));
        Ok(DnsNameRecord { name, is_restricted })
    }
}

fn has_host_names(listener: &ListenerSpec) -> bool {
    listener.host_names.as_ref().is_some_and(|list| !list.names.is_empty())
}

/// Forgets the names that are gone. With `replaces`, the names that `previous` lacks replace their records.
fn note_replacing_names(previous: Option<&BalancerRecord>, record: &mut BalancerRecord, replaces: bool) {
    let is_new =
        |name: &str| previous.is_none_or(|previous| previous.dns_names().all(|(old, _)| old != name));
    let names = record.dns_names().map(|(name, _)| name);
    let replacing =
        names.filter(|name| record.replacing_dns_names.contains(*name) || (replaces && is_new(name)));
    record.replacing_dns_names = replacing.map(str::to_owned).collect();
}

fn unknown_default_pool(name: &str) -> EditError {
    InvalidField::new("default_pool", quoted(name), "the name of a pool in the same request").into()
}

/// Changes a load balancer.
#[derive(Debug)]
pub(crate) struct UpdateBalancer<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a LoadBalancerSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateBalancer<'_> {
    type Output = BalancerRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        self.update(transaction, None).await
    }
}

impl UpdateBalancer<'_> {
    /// `definition` has the other changes of the site that the spec describes.
    pub(super) async fn update(
        &self,
        transaction: &mut Transaction<'_, '_>,
        definition: Option<&SiteDefinition>,
    ) -> Result<BalancerRecord, EditError> {
        let replaces = self.spec.replace_dns_records;
        let (version, previous): (_, BalancerRecord) =
            transaction.object_at_version(Kind::Balancer, self.id, self.expected).await?;
        let record = spec::balancer(self.spec, Some(previous.clone()), transaction.privileges)?;
        let mut record = BalancerRecord { stamp: transaction.restamp(&previous.stamp), ..record };
        if let Some(name) = self.spec.dns_name.as_ref().filter(|name| **name != previous.dns_name) {
            transaction.set_dns_name(self.id, &mut record, name, replaces).await?;
        }
        if let Some(spec) = &self.spec.site {
            transaction.add_certificates(self.spec).await?;
            let mut draft =
                Box::pin(transaction.draft_site(self.id, previous.site.as_ref(), spec, replaces)).await?;
            if let Some(definition) = definition {
                Box::pin(transaction.redefine_site(self.id, &mut record, &mut draft, definition)).await?;
            }
            record.site = Some(Box::pin(transaction.finish_site(draft)).await?);
        }
        note_replacing_names(Some(&previous), &mut record, replaces);
        if record.vip.is_some() && record.name != previous.name {
            transaction.schedule("", Cleanup::VipHolder { balancer: self.id })?;
        }
        transaction.rename(Kind::Balancer, self.id, &previous.name, &record.name).await?;
        transaction.records.replace(
            keys::object(Kind::Balancer, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a load balancer.
#[derive(Debug)]
pub(crate) struct DeleteBalancer {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
    /// Whether to delete its listeners and pools too. Otherwise it must have none.
    pub(crate) cascades: bool,
}

impl Change for DeleteBalancer {
    /// True once the load balancer is deleted. False if another commit is needed.
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, record): (_, BalancerRecord) =
            transaction.object_at_version(Kind::Balancer, self.id, self.expected).await?;
        if !self.cascades {
            transaction.ensure_unused(Kind::Balancer, self.id).await?;
        } else if !self.remove_children(&record, transaction).await? || transaction.is_full() {
            transaction.usage.begin_deletion(self.id);
            return Ok(false);
        }
        if let Some(alias) = record.vip.and(record.address) {
            transaction.schedule(&vips::subject(&record), Cleanup::Vip { balancer: self.id })?;
            transaction.records.delete_unchecked(keys::alias(alias));
        }
        if let Some(certificate) = record.site.as_ref().and_then(|site| site.certificate) {
            transaction.schedule("", Cleanup::SiteCertificate { certificate })?;
        }
        for address in record.bound_addresses() {
            transaction.release_address(self.id, address).await?;
        }
        transaction.usage.release(Kind::Balancer, 1);
        transaction.usage.finish_deletion(self.id);
        transaction.rename(Kind::Balancer, self.id, &record.name, "").await?;
        transaction.records.delete(keys::object(Kind::Balancer, transaction.project, self.id), version);
        Ok(true)
    }
}

impl DeleteBalancer {
    /// Deletes the listeners and then the pools, so that clients never reach a partly deleted load balancer.
    /// Returns false if they do not fit in one commit.
    async fn remove_children(
        &self,
        record: &BalancerRecord,
        transaction: &mut Transaction<'_, '_>,
    ) -> Result<bool, EditError> {
        let [listeners, pools] =
            transaction.dependents(Kind::Balancer, self.id, [Kind::Listener, Kind::Pool]).await?;
        for pool in &pools {
            transaction.ensure_used_only_by(*pool, &listeners).await?;
        }
        // A missing child was deleted concurrently. Skip it: the commit will conflict and be retried.
        for id in listeners {
            if transaction.is_full() {
                return Ok(false);
            }
            let key = keys::object(Kind::Listener, transaction.project, id);
            let Some(listener): Option<(Version, ListenerRecord)> = transaction.records.read(&key).await?
            else {
                continue;
            };
            transaction.remove_listener(id, record.address, listener).await?;
        }
        for id in pools {
            let key = keys::object(Kind::Pool, transaction.project, id);
            let Some(pool): Option<(Version, PoolRecord)> = transaction.records.read(&key).await? else {
                continue;
            };
            if !transaction.remove_members(id).await? || transaction.is_full() {
                return Ok(false);
            }
            transaction.remove_pool(id, pool).await?;
        }
        Ok(true)
    }
}
