//! A project's budgets in FlashDNS, LightningSTOR and FiberLB. Servers before feature level 2 have none.

use anyhow::Result;
use clap::Args;
use fiberlb_proto::v1 as fiberlb;
use flashdns_proto::v1 as flashdns;
use lightningstor_proto::v1 as lightningstor;

use super::ProjectUsage;
use crate::{
    connect::{FiberLb, FlashDns, LightningStor, if_supported},
    context::Context,
    convention::duration,
    storage::parse_size,
};

/// Budgets for shared resources.
#[derive(Debug, Args)]
pub(super) struct Budgets {
    /// Maximum number of DNS zones.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    dns_zones: Option<u64>,
    /// Maximum number of record sets across all zones.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    dns_record_sets: Option<u64>,
    /// Maximum total size of those record sets, e.g. 16M.
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = parse_size)]
    dns_bytes: Option<u64>,
    /// Maximum number of storage records (buckets, versions, delete markers, uploads and parts), or
    /// `default`.
    #[arg(long, value_name = "NUMBER", group = "limits", value_parser = |text: &str| default_or(text, str::parse))]
    storage_records: Option<u64>,
    /// Maximum total size of those records, which include objects up to 8 KiB, e.g. 20G, or `default`.
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = |text: &str| default_or(text, parse_size))]
    storage_metadata: Option<u64>,
    /// Longest Object Lock retention, or `default`.
    #[arg(long = "retention", alias = "retention-days", value_name = "DURATION")]
    #[arg(value_parser = |text: &str| default_or(text, duration::days), group = "limits")]
    retention_days: Option<u64>,
    /// Maximum number of concurrent S3 requests per node, or `default`.
    #[arg(long, value_name = "NUMBER", group = "limits", value_parser = |text: &str| default_or(text, str::parse))]
    s3_requests: Option<u64>,
    /// Maximum number of load balancer connections per node. 0 restores the default share.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    lb_connections: Option<u64>,
    /// Maximum number of host names in listeners and certificates.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    host_names: Option<u64>,
    /// Maximum number of addresses from load balancer address pools.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    lb_addresses: Option<u64>,
    /// Maximum number of ACME orders per day, not counting automatic renewals.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    acme_orders: Option<u64>,
}

/// Parses a number or `default`. In LightningSTOR's API, `u64::MAX` restores the default.
fn default_or<E>(text: &str, parse: fn(&str) -> Result<u64, E>) -> Result<u64, E> {
    if text.eq_ignore_ascii_case("default") { Ok(u64::MAX) } else { parse(text) }
}

impl Budgets {
    /// Sends the given budgets to their services.
    pub(super) async fn set(&self, project: &str, context: &Context, timeout_s: u64) -> Result<()> {
        if self.dns_zones.or(self.dns_record_sets).or(self.dns_bytes).is_some() {
            let dns = FlashDns::from_context(context, timeout_s)?;
            let request = flashdns::SetQuotaRequest {
                project: project.to_owned(),
                zones_max: self.dns_zones,
                record_sets_max: self.dns_record_sets,
                bytes_max: self.dns_bytes,
            };
            dns.project_zones().set_quota(dns.request(request)).await?;
        }
        let storage_budgets =
            [self.storage_records, self.storage_metadata, self.retention_days, self.s3_requests];
        if storage_budgets.iter().any(Option::is_some) {
            let storage = LightningStor::from_context(context, timeout_s)?;
            let request = lightningstor::SetBudgetRequest {
                project: project.to_owned(),
                records_max: self.storage_records,
                record_bytes_max: self.storage_metadata,
                retention_days_max: self.retention_days,
                requests_max: self.s3_requests,
            };
            storage.budgets().set_budget(storage.request(request)).await?;
        }
        if self.lb_connections.or(self.host_names).or(self.lb_addresses).or(self.acme_orders).is_some() {
            let lb = FiberLb::from_context(context, timeout_s)?;
            let request = fiberlb::SetBudgetsRequest {
                project: project.to_owned(),
                connections_max: self.lb_connections,
                host_names_max: self.host_names,
                addresses_max: self.lb_addresses,
                acme_orders_max: self.acme_orders,
            };
            lb.sharing().set_budgets(lb.request(request)).await?;
        }
        Ok(())
    }
}

impl ProjectUsage {
    pub(super) async fn add_dns_budgets(&mut self, dns: &FlashDns, project: &str) -> Result<()> {
        let request = dns.request(flashdns::GetQuotaRequest { project: project.to_owned() });
        if let Some(quota) = if_supported(dns.project_zones().get_quota(request).await)? {
            self.push("DNS zones", Some(quota.zones), Some(quota.zones_max));
            self.push("DNS record sets", Some(quota.record_sets), Some(quota.record_sets_max));
            self.push("DNS bytes", Some(quota.bytes), Some(quota.bytes_max));
            self.domains = quota.domains;
        }
        Ok(())
    }

    pub(super) async fn add_storage_budgets(&mut self, storage: &LightningStor, project: &str) -> Result<()> {
        let request = storage.request(lightningstor::GetBudgetRequest { project: project.to_owned() });
        if let Some(budget) = if_supported(storage.budgets().get_budget(request).await)? {
            self.push("storage records", Some(budget.records), Some(budget.records_max));
            self.push("storage metadata bytes", Some(budget.record_bytes), Some(budget.record_bytes_max));
            self.push("retention days", None, Some(budget.retention_days_max));
            self.push("S3 requests", None, Some(budget.requests_max));
        }
        Ok(())
    }

    pub(super) async fn add_lb_budgets(&mut self, lb: &FiberLb, project: &str) -> Result<()> {
        let request = lb.request(fiberlb::GetBudgetsRequest { project: project.to_owned() });
        if let Some(budgets) = if_supported(lb.sharing().get_budgets(request).await)? {
            self.push("lb connections", None, budgets.connections_max);
            self.push("lb addresses", Some(budgets.addresses), budgets.addresses_max);
            self.push("host names", Some(budgets.host_names), Some(budgets.host_names_max));
            self.push("ACME orders", Some(budgets.acme_orders), Some(budgets.acme_orders_max));
        }
        Ok(())
    }
}
