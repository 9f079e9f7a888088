//! Budgets for host names, pool addresses, certificate orders and connections. Only growth is checked, so
//! existing usage is never revoked.

use std::{collections::BTreeSet, net::IpAddr};

use fiberlb_proto::v1::{Budgets, SetBudgetsRequest};
use metadata_store::{StoreError, Version};
use photon_records::{read, unix_ms};
use tonic::Code;

use super::{Change, EditError, Editor, transaction::Transaction};
use crate::{
    metadata::{
        addresses::AddressPools,
        keys::{self, Kind},
        records::BalancerRecord,
        sharing::BudgetsRecord,
    },
    spec::InvalidField,
};

const HOST_NAMES_DEFAULT: u64 = 1_000;
/// FlashDNS protects at most this many names per project.
const HOST_NAMES_MAX: u64 = 2_000;
const ACME_ORDERS_DEFAULT: u64 = 100;
const DAY_MS: u64 = 24 * 3_600_000;

#[derive(Debug)]
pub(crate) struct SetBudgets<'a>(pub(crate) &'a SetBudgetsRequest);

impl Change for SetBudgets<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let Self(request) = self;
        if let Some(limit) = request.host_names_max.filter(|limit| *limit > HOST_NAMES_MAX) {
            return Err(
                InvalidField::new("host_names_max", limit, format!("at most {HOST_NAMES_MAX}")).into()
            );
        }
        let (version, mut budgets) = transaction.budgets().await?;
        if let Some(limit) = request.connections_max {
            let too_large =
                |_overflow| InvalidField::new("connections_max", limit, format!("at most {}", u32::MAX));
            let limit = u32::try_from(limit).map_err(too_large)?;
            budgets.connections_max = (limit > 0).then_some(limit);
        }
        budgets.host_names_max = request.host_names_max.or(budgets.host_names_max);
        budgets.addresses_max = request.addresses_max.or(budgets.addresses_max);
        budgets.acme_orders_max = request.acme_orders_max.or(budgets.acme_orders_max);
        transaction.staged_budgets = Some((version, budgets));
        Ok(())
    }
}

impl BudgetsRecord {
    /// Resets the order count if it is from any other day, so a clock that ran ahead cannot block orders.
    fn on_current_day(self) -> Self {
        let acme_unix_day = unix_ms() / DAY_MS;
        let acme_orders = if acme_unix_day == self.acme_unix_day { self.acme_orders } else { 0 };
        Self { acme_orders, acme_unix_day, ..self }
    }
}

fn ensure_within(count: u64, limit: u64, resource: &str, flag: &str) -> Result<(), EditError> {
    if count <= limit {
        return Ok(());
    }
    let message = format!(
        "the project's budget of {resource} is {limit}; an operator can raise it with `photon project limit {flag}`"
    );
    Err(EditError::Service(Code::ResourceExhausted, message))
}

impl Transaction<'_, '_> {
    async fn budgets(&mut self) -> Result<(Version, BudgetsRecord), StoreError> {
        match self.staged_budgets {
            Some(staged) => Ok(staged),
            None => Ok(self.records.read(&keys::budgets(self.project)).await?.unwrap_or_default()),
        }
    }

    /// Returns `limit` once all nodes are upgraded. Until then, default limits do not apply.
    fn default_limit(&self, limit: u64) -> u64 {
        if self.editor.metadata.is_active(&self.usage) { limit } else { u64::MAX }
    }

    pub(super) async fn charge_order(&mut self) -> Result<(), EditError> {
        let (version, budgets) = self.budgets().await?;
        let mut budgets = budgets.on_current_day();
        budgets.acme_orders += 1;
        self.staged_budgets = Some((version, budgets));
        let limit = budgets.acme_orders_max.unwrap_or_else(|| self.default_limit(ACME_ORDERS_DEFAULT));
        ensure_within(budgets.acme_orders, limit, "certificate orders per day", "--acme-orders")
    }

    pub(super) async fn check_name_budget(&mut self, count: u64) -> Result<(), EditError> {
        let (_, budgets) = self.budgets().await?;
        let limit = budgets.host_names_max.unwrap_or_else(|| self.default_limit(HOST_NAMES_DEFAULT));
        ensure_within(count, limit, "host names", "--host-names")
    }

    /// Checks that the project may have one more pool address. Concurrent creations are serialized by the
    /// version check on the project's quota record.
    pub(super) async fn check_address_budget(
        &mut self,
        pools: &AddressPools,
        address: IpAddr,
    ) -> Result<(), EditError> {
        let (_, budgets) = self.budgets().await?;
        let mut addresses = self.editor.pool_addresses(self.project, pools).await?;
        addresses.insert(address);
        match (budgets.addresses_max, pools.containing(address)) {
            (Some(limit), _) => {
                ensure_within(addresses.len() as u64, limit, "pool addresses", "--lb-addresses")
            }
            (None, Some((_, pool))) if !self.privileges.is_operator => {
                let count = addresses.range(pool.first..=pool.last).count() as u64;
                let half = u64::try_from(pool.span() / 2 + 1).unwrap_or(u64::MAX);
                ensure_within(count, self.default_limit(half), "addresses from this pool", "--lb-addresses")
            }
            (None, _) => Ok(()),
        }
    }
}

impl Editor {
    async fn pool_addresses(
        &self,
        project: &str,
        pools: &AddressPools,
    ) -> Result<BTreeSet<IpAddr>, StoreError> {
        let balancers = self.objects::<BalancerRecord>(Kind::Balancer, project).await?;
        let addresses = balancers.iter().flat_map(|balancer| balancer.record.bound_addresses());
        Ok(addresses.filter(|address| pools.containing(*address).is_some()).collect())
    }

    pub(crate) async fn budgets(&self, project: &str) -> Result<Budgets, EditError> {
        let (_, budgets) =
            read::<BudgetsRecord>(self.store(), &keys::budgets(project)).await?.unwrap_or_default();
        let (_, pools) = self.address_pools().await?;
        let host_names = self.host_names(Some(project)).await?.count();
        Ok(Budgets {
            connections_max: budgets.connections_max.map(u64::from),
            host_names,
            host_names_max: budgets.host_names_max.unwrap_or_else(|| HOST_NAMES_DEFAULT.max(host_names)),
            addresses: self.pool_addresses(project, &pools).await?.len() as u64,
            addresses_max: budgets.addresses_max,
            acme_orders: budgets.on_current_day().acme_orders,
            acme_orders_max: budgets.acme_orders_max.unwrap_or(ACME_ORDERS_DEFAULT),
        })
    }
}
