//! What a call that sets managed DNS names tells its caller, and how it waits for them.

use std::time::Duration;

use fiberlb_proto::v1::{HostNames, LoadBalancerSpec, SiteDefinition};
use metadata_store::Version;
use photon_addresses::dns::ResourceNames;
use photon_records::declarations::dry_run;

use super::{Api, Caller};
use crate::{
    host_names::covers,
    metadata::{addresses::AddressPools, records::BalancerRecord},
    published::{self, Addresses, Targets},
};

/// After this the call returns anyway, and the load balancer's status names what is missing.
const SERVE_TIMEOUT: Duration = Duration::from_secs(5);
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
const STATUS_TIMEOUT: Duration = Duration::from_millis(200);

/// The DNS names that a request sets.
pub(super) fn requested_names(spec: &LoadBalancerSpec) -> impl Iterator<Item = &String> {
    let of_site = spec.site.iter().flat_map(|site| &site.dns_names).flat_map(|list| &list.names);
    spec.dns_name.iter().chain(of_site).filter(|name| !name.is_empty())
}

impl Api {
    /// Describes the other names that lose their addresses once the requested ones exist.
    pub(super) async fn dns_side_effects(
        &self,
        caller: &Caller,
        project: &str,
        spec: &LoadBalancerSpec,
    ) -> Vec<String> {
        if dry_run::is_active() {
            return Vec::new();
        }
        let mut names = ResourceNames::default();
        for name in requested_names(spec) {
            names.add(name, published::KIND, "", (!caller.is_operator()).then_some(project), []);
        }
        self.editor.cloud.dns.side_effects(&names).await
    }

    /// Waits until FlashDNS serves a load balancer's names, with the new address if it has just moved.
    pub(super) async fn wait_for_dns_names(&self, record: &BalancerRecord) {
        if dry_run::is_active() || record.dns_names().next().is_none() {
            return;
        }
        // Without a node, no process publishes names.
        if !matches!(self.nodes.first_living().await, Ok(Some(_))) {
            return;
        }
        let mut targets = Targets::default();
        if let Some(address) = record.address.filter(|_| !record.previous_addresses.is_empty()) {
            let (_, pools): (_, AddressPools) = self.editor.address_pools().await.unwrap_or_default();
            targets = Targets::behind_nat(&pools, record, &[address].into());
        }
        self.editor
            .cloud
            .dns
            .wait_until_served(&published::names_of(record, &targets), false, SERVE_TIMEOUT)
            .await;
    }

    /// Waits until FlashDNS has followed the cordon of a node at `version`. Returns false if no name changes.
    pub(super) async fn wait_for_names_without(&self, node: &str, version: Version) -> bool {
        let nodes = self.nodes.living().await.unwrap_or_default();
        let has_names = self.editor.local_plan().is_some_and(|plan| published::has_names_of_nodes(&plan));
        if !has_names || nodes.len() < 2 || !nodes.contains_key(node) {
            return false;
        }
        drop(self.nodes.wait_for(version, APPLY_TIMEOUT).await);
        if let Some(plan) = self.editor.local_plan() {
            let (names, _) = published::all_names(&plan, &nodes, Addresses::new());
            self.editor.cloud.dns.wait_until_served(&names, false, SERVE_TIMEOUT).await;
        }
        true
    }

    /// Describes the DNS names that FlashDNS does not serve.
    pub(super) async fn unserved_dns_names(&self, record: &BalancerRecord) -> Vec<String> {
        let names = published::names_of(record, &Targets::default());
        let unserved = self.editor.cloud.dns.wait_until_served(&names, false, STATUS_TIMEOUT).await;
        unserved.into_iter().map(|name| format!("the DNS name {name} is not served yet")).collect()
    }

    /// Gives a site's new host names DNS names, if all its other hosts have one. Describes those that get none.
    pub(super) async fn name_new_hosts(
        &self,
        caller: &Caller,
        project: &str,
        record: &BalancerRecord,
        definition: &mut SiteDefinition,
    ) -> Vec<String> {
        let Some((site, hosts)) = record.site.as_ref().zip(definition.host_names.as_ref()) else {
            return Vec::new();
        };
        if definition.dns_names.is_some() {
            return Vec::new();
        }
        let is_named =
            |host: &str| record.dns_names().any(|(name, _)| covers(name.trim_end_matches('.'), host));
        let names_all_hosts = site.host_names.iter().all(|host| is_named(host));
        let mut names: Vec<String> = site.dns_names.iter().map(|entry| entry.name.clone()).collect();
        let mut warnings = Vec::new();
        let restriction = (!caller.is_operator()).then_some(project);
        let dns = &self.editor.cloud.dns;
        for host in hosts.names.iter().map(|host| host.trim_end_matches('.').to_ascii_lowercase()) {
            if site.host_names.contains(&host) || is_named(&host) {
                continue;
            }
            if names_all_hosts
                && dns.check_name(&host, restriction, definition.replace_dns_records).await.is_ok()
            {
                names.push(host);
            } else {
                warnings
                    .push(format!("{host} has no managed DNS name; point it at the site, or use `photon lb site update SITE --dns-name NAMES`"));
            }
        }
        if names.len() > site.dns_names.len() {
            definition.dns_names = Some(HostNames { names });
        }
        warnings
    }
}
