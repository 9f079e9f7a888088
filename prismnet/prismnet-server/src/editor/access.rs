//! Reads and changes the policy for guests' access to the nodes.

use metadata_store::{MetadataStore as _, Scan, StoreError, Version};
use photon_records::{read, scan_all};

use super::{Change, EditError, Editor, transaction::Transaction};
use crate::{
    access::AccessState,
    metadata::{
        ServiceStore,
        isolation::AccessRecord,
        keys::{self, Kind},
    },
    spec::Invalid,
};

/// The limit for exceptions, and for blocked prefixes.
pub(crate) const ACCESS_ENTRIES_MAX: usize = 256;

/// The stored policy. Without one, a cloud is open only if it has networks, whose guests may rely on that.
async fn policy(store: &ServiceStore) -> Result<(Version, AccessRecord), StoreError> {
    if let Some(stored) = read(store, keys::ACCESS).await? {
        return Ok(stored);
    }
    let networks = store.scan(&keys::all(Kind::Network, None), 1, None).await?;
    Ok((Version::ABSENT, AccessRecord { is_closed: networks.records.is_empty(), ..AccessRecord::default() }))
}

impl Editor {
    /// The policy with its version, and the nodes. Load balancers are left out.
    pub(crate) async fn access(&self) -> Result<(Version, AccessState), StoreError> {
        let (version, policy) = policy(self.store()).await?;
        let scan = Scan::under(keys::host(""));
        let hosts = scan_all(self.store(), &scan, |host| Ok((host.key.clone(), host.decode()?))).await?;
        Ok((version, AccessState { policy, hosts: hosts.into_iter().collect(), ..AccessState::default() }))
    }
}

/// Stores the closed policy of a cloud that has no networks yet.
#[derive(Debug)]
pub(crate) struct CloseNewCloud;

impl Change for CloseNewCloud {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, policy) = policy(transaction.records.store()).await?;
        if version == Version::ABSENT && policy.is_closed {
            transaction.records.create(keys::ACCESS.to_owned(), &policy)?;
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct UpdateAccess {
    pub(crate) is_closed: Option<bool>,
    /// The exceptions and blocked prefixes to add.
    pub(crate) add: AccessRecord,
    pub(crate) remove: AccessRecord,
}

impl Change for UpdateAccess {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut policy) = policy(transaction.records.store()).await?;
        if !self.remove.exceptions.is_subset(&policy.exceptions)
            || !self.remove.blocked.is_subset(&policy.blocked)
        {
            return Err(EditError::Conflict("the policy has no such entry; see photon net access show"));
        }
        policy.is_closed = self.is_closed.unwrap_or(policy.is_closed);
        policy.exceptions = &(&policy.exceptions - &self.remove.exceptions) | &self.add.exceptions;
        policy.blocked = &(&policy.blocked - &self.remove.blocked) | &self.add.blocked;
        let entries = policy.exceptions.len().max(policy.blocked.len());
        if entries > ACCESS_ENTRIES_MAX {
            let accepted = format!("at most {ACCESS_ENTRIES_MAX} exceptions, and as many blocked prefixes");
            return Err(Invalid::new("policy", format!("{entries} entries"), accepted).into());
        }
        Ok(transaction.records.replace(keys::ACCESS.to_owned(), version, &policy)?)
    }
}
