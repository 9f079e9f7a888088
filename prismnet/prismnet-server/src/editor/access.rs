//! Reads and changes the policy for guests' access to the nodes.

use std::{collections::BTreeSet, time::Duration};

use metadata_store::{MetadataStore as _, Scan, StoreError, Version};
use photon_records::{read, scan_all, scan_keys};
use photon_runtime::feature_level::FeatureGate;

use super::{Change, EditError, Editor, transaction::Transaction};
use crate::{
    access::AccessState,
    metadata::{
        ServiceStore,
        isolation::{AccessRecord, BackupServers},
        keys::{self, Kind},
    },
    quota::QuotaUsage,
    spec::{InvalidField, quoted},
};

/// The limit for exceptions, and for blocked prefixes.
pub(crate) const ACCESS_ENTRIES_MAX: usize = 256;
const ACTIVATION_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the stored policy. Without one, a cloud is open only if it has networks, whose guests may rely on
/// that.
async fn read_policy(store: &ServiceStore) -> Result<(Version, AccessRecord), StoreError> {
    if let Some(stored) = read(store, keys::ACCESS).await? {
        return Ok(stored);
    }
    let networks = store.scan(&keys::kind_prefix(Kind::Network, None), 1, None).await?;
    let is_new = networks.records.is_empty();
    Ok((
        Version::ABSENT,
        AccessRecord { is_closed: is_new, closes_storage: is_new, ..AccessRecord::default() },
    ))
}

/// The projects that have networks or ports.
async fn active_projects(store: &ServiceStore) -> Result<BTreeSet<String>, StoreError> {
    let prefix = keys::project("");
    let scan = Scan::under(prefix.clone());
    let projects: Vec<(String, QuotaUsage)> =
        scan_all(store, &scan, |record| Ok((record.key.clone(), record.decode()?))).await?;
    let is_active = |usage: &QuotaUsage| {
        let (networks, _) = usage.usage_and_limit(Kind::Network);
        let (ports, _) = usage.usage_and_limit(Kind::Port);
        networks + ports > 0
    };
    let active = projects.iter().filter(|(_, usage)| is_active(usage));
    Ok(active.filter_map(|(key, _)| key.strip_prefix(&prefix)).map(str::to_owned).collect())
}

impl Editor {
    /// Once all nodes are upgraded, records the existing projects, so that later ones get the default
    /// budgets.
    pub(crate) async fn activate_budgets(self, gate: FeatureGate) {
        gate.opened().await;
        while let Err(error) = self.store_legacy_projects().await {
            tracing::debug!(%error, "could not activate the default budgets yet");
            tokio::time::sleep(ACTIVATION_INTERVAL).await;
        }
    }

    async fn store_legacy_projects(&self) -> Result<(), StoreError> {
        let (version, mut policy) = read_policy(self.store()).await?;
        if version == Version::ABSENT && !policy.is_closed {
            policy.legacy_projects = Some(active_projects(self.store()).await?);
            self.store().compare_and_set(keys::ACCESS, version, metadata_store::encode(&policy)?).await?;
        }
        Ok(())
    }

    pub(crate) async fn is_legacy(&self, project: &str) -> Result<bool, StoreError> {
        let (_, policy) = read_policy(self.store()).await?;
        Ok(policy.is_legacy(project))
    }

    /// Replaces the backup servers that `service` has reported. Without a stored policy, nothing is written.
    pub(crate) async fn set_backup_servers(
        &self,
        service: &str,
        servers: BackupServers,
    ) -> Result<(), StoreError> {
        let Some(stored) = self.store().get(keys::ACCESS, Version::ABSENT).await? else { return Ok(()) };
        let mut policy: AccessRecord = stored.decode()?;
        policy.backup_servers.insert(service.to_owned(), servers);
        policy.backup_servers.retain(|_, servers| !servers.is_empty());
        let value = metadata_store::rewrite(keys::ACCESS, &policy, &stored.value)?;
        self.store().compare_and_set(keys::ACCESS, stored.version, value).await?;
        Ok(())
    }

    /// Reads the policy with its version, and the nodes. Load balancers are omitted.
    pub(crate) async fn access(&self) -> Result<(Version, AccessState), StoreError> {
        let (version, policy) = read_policy(self.store()).await?;
        let scan = Scan::under(keys::host(""));
        let hosts = scan_all(self.store(), &scan, |host| Ok((host.key.clone(), host.decode()?))).await?;
        Ok((version, AccessState { policy, hosts: hosts.into_iter().collect(), ..AccessState::default() }))
    }
}

impl Transaction<'_, '_> {
    /// Removes the project from the policy.
    pub(super) async fn remove_from_access_policy(&mut self) -> Result<(), EditError> {
        let Some((version, before)) = self.records.read::<AccessRecord>(keys::ACCESS).await? else {
            return Ok(());
        };
        let mut policy = before.clone();
        policy.exceptions.retain(|exception| exception.project.as_deref() != Some(self.project));
        if let Some(projects) = &mut policy.legacy_projects {
            projects.remove(self.project);
        }
        if policy != before {
            self.records.replace(keys::ACCESS.to_owned(), version, &policy)?;
        }
        Ok(())
    }
}

/// Stores the closed policy of a cloud that has no networks yet.
#[derive(Debug)]
pub(crate) struct CloseNewCloud;

impl Change for CloseNewCloud {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut policy) = read_policy(transaction.records.store()).await?;
        if version == Version::ABSENT && policy.is_closed {
            policy.legacy_projects = Some(BTreeSet::new());
            transaction.records.create(keys::ACCESS.to_owned(), &policy)?;
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
pub(crate) struct UpdateAccess {
    pub(crate) is_closed: Option<bool>,
    pub(crate) closes_storage: Option<bool>,
    /// A node and its new uplink.
    pub(crate) uplink: Option<(String, BTreeSet<String>)>,
    /// The exceptions and blocked prefixes to add.
    pub(crate) add: AccessRecord,
    pub(crate) remove: AccessRecord,
}

impl Change for UpdateAccess {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut policy) = read_policy(transaction.records.store()).await?;
        if !self.remove.exceptions.is_subset(&policy.exceptions)
            || !self.remove.blocked.is_subset(&policy.blocked)
        {
            return Err(EditError::Conflict("the policy has no such entry; see photon net access show"));
        }
        if version == Version::ABSENT {
            policy.legacy_projects = Some(active_projects(transaction.records.store()).await?);
        }
        policy.is_closed = self.is_closed.unwrap_or(policy.is_closed);
        policy.closes_storage = self.closes_storage.unwrap_or(policy.closes_storage);
        if let Some((node, interfaces)) = &self.uplink {
            let hosts = scan_keys(transaction.records.store(), Scan::under(keys::host(""))).await?;
            if !hosts.contains(&keys::host(node)) {
                return Err(InvalidField::new("uplink.node", quoted(node), "the name of a node").into());
            }
            policy.uplinks.retain(|node, _| hosts.contains(&keys::host(node)));
            policy.uplinks.insert(node.clone(), interfaces.clone());
        }
        policy.exceptions = &(&policy.exceptions - &self.remove.exceptions) | &self.add.exceptions;
        policy.blocked = &(&policy.blocked - &self.remove.blocked) | &self.add.blocked;
        let entries = policy.exceptions.len().max(policy.blocked.len());
        if entries > ACCESS_ENTRIES_MAX {
            let accepted = format!("at most {ACCESS_ENTRIES_MAX} exceptions, and as many blocked prefixes");
            return Err(InvalidField::new("policy", format!("{entries} entries"), accepted).into());
        }
        Ok(transaction.records.replace(keys::ACCESS.to_owned(), version, &policy)?)
    }
}
