//! Limits the use of external and shared networks: which projects may use them, and how many addresses each
//! may hold.

use std::collections::BTreeSet;

use metadata_store::{Record, Scan, StoreError};
use photon_records::scan_all;
use uuid::Uuid;

use super::{EditError, Editor, Stored, read::public_networks, transaction::Transaction};
use crate::{
    budget::EXTERNAL_ADDRESS,
    ipam,
    metadata::{
        ServiceStore,
        isolation::BudgetsRecord,
        keys::{self, Kind},
        records::{NetworkRecord, OwnerRecord, PortRecord, SubnetRecord},
    },
    spec::{ADDRESSES_MAX, InvalidField, name_or_id},
};

/// Returns the limit set by an operator, or else the larger of half the subnet's pool and the project's prior
/// usage.
fn address_limit(budgets: &BudgetsRecord, subnet: &Stored<SubnetRecord>) -> u64 {
    let pool = subnet.record.ranges.iter().copied().map(ipam::size).fold(0, u128::saturating_add);
    // A subnet without a pool has only explicitly requested addresses.
    let pool = if pool == 0 { ipam::size(ipam::usable_range(subnet.record.cidr)) } else { pool };
    let half = u64::try_from(pool.div_ceil(2)).unwrap_or(u64::MAX);
    let default = half.max(budgets.prior_addresses.get(&subnet.id).copied().unwrap_or(0));
    budgets.limits.get(EXTERNAL_ADDRESS).copied().unwrap_or(default)
}

async fn owners(store: &ServiceStore, prefix: &str) -> Result<Vec<OwnerRecord>, StoreError> {
    scan_all(store, &Scan::under(prefix), Record::decode).await
}

async fn count_addresses(store: &ServiceStore, subnet: Uuid, project: &str) -> Result<u64, StoreError> {
    let owners = owners(store, &keys::addresses(subnet)).await?;
    Ok(owners.iter().filter(|owner| owner.project == project).count() as u64)
}

impl Editor {
    /// Returns a project's usage and limit in the external or shared subnet where it has the fewest addresses
    /// left.
    pub(crate) async fn external_usage(
        &self,
        project: &str,
        budgets: &BudgetsRecord,
    ) -> Result<Option<(u64, u64)>, EditError> {
        let mut usage = Vec::new();
        let networks = public_networks(self.store()).await?;
        for network in
            networks.iter().filter(|network| network.project != project && network.record.admits(project))
        {
            for id in self.subnet_ids(network.id).await? {
                let subnet = match self.object(Kind::Subnet, &network.project, id).await {
                    Err(EditError::Missing { .. }) => continue,
                    subnet => subnet?,
                };
                let used = count_addresses(self.store(), id, project).await?;
                let prior = if budgets.limits.contains_key(EXTERNAL_ADDRESS) { 0 } else { used };
                usage.push((used, address_limit(budgets, &subnet).max(prior)));
            }
        }
        let tightest = usage.into_iter().min_by_key(|(used, limit)| limit.saturating_sub(*used));
        Ok(tightest.or_else(|| budgets.limits.get(EXTERNAL_ADDRESS).map(|limit| (0, *limit))))
    }
}

impl Transaction<'_, '_> {
    /// Enforces the allowed projects and the address budget for a port in another project's network.
    pub(super) async fn charge_external(
        &mut self,
        before: Option<&PortRecord>,
        after: Option<&PortRecord>,
    ) -> Result<(), EditError> {
        let Some(port) = after.or(before) else { return Ok(()) };
        if before.map(|port| &port.addresses) == after.map(|port| &port.addresses) {
            return Ok(());
        }
        let network = self.network(port.network, |_| true).await?;
        if network.project == self.project {
            return Ok(());
        }
        if before.is_none() && !network.record.admits(self.project) {
            let accepted = "a network that the project may use; an operator decides that with photon net update --projects";
            return Err(
                InvalidField::new("network", name_or_id(&network.record.name, network.id), accepted).into()
            );
        }
        let key = keys::budgets(self.project);
        let (version, stored) = self.records.read::<BudgetsRecord>(&key).await?.unwrap_or_default();
        let mut budgets = stored.clone();
        let used_max = (self.usage.usage_and_limit(Kind::Port).0 + 1) * ADDRESSES_MAX as u64;
        // Force a conflict with concurrent changes in the project, so that they recount.
        self.usage.mark_dirty();
        for subnet in self.subnets_of(&network).await? {
            let count_in_subnet = |port: Option<&PortRecord>| {
                let addresses = port.iter().flat_map(|port| &port.addresses);
                addresses.filter(|address| address.subnet == subnet.id).count() as u64
            };
            let old = count_in_subnet(before);
            let new = count_in_subnet(after);
            let limit = address_limit(&budgets, &subnet);
            if old == new || used_max <= limit {
                continue;
            }
            let used = count_addresses(self.records.store(), subnet.id, self.project).await?;
            let is_enforced = self.has_default_budgets || budgets.limits.contains_key(EXTERNAL_ADDRESS);
            if is_enforced && new > old && used + new - old > limit {
                return Err(EditError::AddressBudget { subnet: subnet.record.cidr, used });
            }
            if used > limit && !budgets.limits.contains_key(EXTERNAL_ADDRESS) {
                budgets.prior_addresses.insert(subnet.id, used);
            }
        }
        if budgets != stored && !self.records.writes(&key) {
            self.records.replace(key, version, &budgets)?;
        }
        Ok(())
    }

    /// Refuses to exclude projects that still have ports, routers or floating IPs in a network.
    pub(super) async fn ensure_users_admitted(
        &self,
        id: Uuid,
        network: &NetworkRecord,
    ) -> Result<(), EditError> {
        let owners = owners(self.records.store(), &keys::macs(id)).await?;
        let users: BTreeSet<String> = owners.into_iter().map(|owner| owner.project).collect();
        match users.iter().find(|user| *user != self.project && !network.admits(user)) {
            Some(project) => Err(EditError::in_use(Kind::Network, "project", project)),
            None => Ok(()),
        }
    }
}
