//! Searches PrismNET's records.

use anyhow::Result;
use ipnet::IpNet;
use photon_client::pages::collect_pages;
use photon_runtime::advice::shell_quote;
use prismnet_proto::v1::{
    AccessException, AddressGroup, Direction, GetAccessPolicyRequest, ListAddressGroupsRequest,
    ListNetworksRequest, ListRulesRequest, ListSubnetsRequest, Rule, Subnet,
};

use super::{Outdated, Translation};
use crate::{connect::PrismNet, context::Context, net::rule::Traffic};

/// The subnets that exist only among guests, and those of physical networks.
struct Subnets {
    overlay: Vec<Subnet>,
    physical: Vec<Subnet>,
}

async fn list_subnets(client: &PrismNet) -> Result<Subnets> {
    let networks = collect_pages(async |page_token| {
        let request = ListNetworksRequest { page_token, ..Default::default() };
        let page = client.networks().list_networks(client.request(request)).await?.into_inner();
        Ok((page.networks, page.next_page_token))
    });
    let mut networks = networks.await?;
    networks.retain(|network| !network.physical_network.is_empty() || !network.lan_interfaces.is_empty());
    let subnets = collect_pages(async |page_token| {
        let request = ListSubnetsRequest { page_token, ..Default::default() };
        let page = client.subnets().list_subnets(client.request(request)).await?.into_inner();
        Ok((page.subnets, page.next_page_token))
    });
    let is_physical = |subnet: &Subnet| networks.iter().any(|network| network.id == subnet.network_id);
    let (physical, overlay) = subnets.await?.into_iter().partition(is_physical);
    Ok(Subnets { overlay, physical })
}

/// Returns the prefixes of the subnets that exist only among guests.
pub(super) async fn guest_subnets(context: &Context, timeout_s: u64) -> Result<Vec<IpNet>> {
    let subnets = list_subnets(&PrismNet::from_context(context, timeout_s)?).await?;
    Ok(subnets.overlay.iter().filter_map(|subnet| subnet.cidr.parse().ok()).collect())
}

pub(super) async fn search(
    context: &Context,
    timeout_s: u64,
    translation: &Translation,
    among_guests: &Translation,
) -> Result<Vec<Outdated>> {
    let client = PrismNet::from_context(context, timeout_s)?;
    let subnets = list_subnets(&client).await?;
    let mut found: Vec<_> =
        subnets.physical.iter().filter_map(|subnet| physical_subnet(subnet, translation)).collect();
    found.extend(subnets.overlay.iter().filter_map(|subnet| resolvers(subnet, among_guests)));

    let policy =
        client.node_access().get_access_policy(client.request(GetAccessPolicyRequest {})).await?.into_inner();
    found.extend(policy.blocked_prefixes.iter().filter_map(|prefix| blocked_prefix(prefix, translation)));
    found.extend(policy.exceptions.iter().filter_map(|entry| exception(entry, translation)));

    let rules = collect_pages(async |page_token| {
        let request = ListRulesRequest { page_token, ..Default::default() };
        let page = client.security_groups().list_rules(client.request(request)).await?.into_inner();
        Ok((page.rules.iter().filter_map(|entry| rule(entry, among_guests)).collect(), page.next_page_token))
    });
    found.extend(rules.await?);

    let groups = collect_pages(async |page_token| {
        let request = ListAddressGroupsRequest { page_token, ..Default::default() };
        let page = client.address_groups().list_address_groups(client.request(request)).await?.into_inner();
        let outdated = page.address_groups.iter().flat_map(|group| address_group(group, among_guests));
        Ok((outdated.collect(), page.next_page_token))
    });
    found.extend(groups.await?);
    Ok(found)
}

fn physical_subnet(subnet: &Subnet, translation: &Translation) -> Option<Outdated> {
    let new = translation.rewrite(&subnet.cidr)?;
    let Subnet { id, network_id, project_id, .. } = subnet;
    let fix = format!(
        "add the new one (`photon net subnet create {network_id} {new} --range FIRST-LAST --project {project_id}`), \
         move its ports, routers and floating IPs, and then run: photon net subnet delete {id} --project {project_id}"
    );
    Some(Outdated::new(format!("subnet {}", subnet.name), &subnet.cidr, fix))
}

fn resolvers(subnet: &Subnet, translation: &Translation) -> Option<Outdated> {
    let new = translation.rewrite_all(&subnet.dns_servers)?.join(" --dns ");
    let fix = format!("photon net subnet update {} --dns {new} --project {}", subnet.id, subnet.project_id);
    let value = format!("the DNS servers {}", subnet.dns_servers.join(", "));
    Some(Outdated::new(format!("subnet {}", subnet.name), &value, fix))
}

fn blocked_prefix(prefix: &str, translation: &Translation) -> Option<Outdated> {
    let new = translation.rewrite(prefix)?;
    let fix = format!("photon net access block {new} && photon net access unblock {prefix}");
    Some(Outdated::new("the list of prefixes that are closed to guests".to_owned(), prefix, fix))
}

fn exception(exception: &AccessException, translation: &Translation) -> Option<Outdated> {
    let old = &exception.destination;
    let new = translation.rewrite(old)?;
    let ports = (exception.port_range_min, exception.port_range_max);
    let mut scope = Traffic { protocol: exception.protocol, ports }.text();
    if !exception.project.is_empty() {
        scope = format!("{scope} --for {}", shell_quote(&exception.project));
    }
    let fix =
        format!("photon net access allow {new} {scope} && photon net access disallow {old} {scope} --yes");
    Some(Outdated::new("an exception for guests' access".to_owned(), old, fix))
}

fn rule(rule: &Rule, translation: &Translation) -> Option<Outdated> {
    let new = translation.rewrite(&rule.remote_ip_prefix)?;
    let Rule { id, project_id, security_group_id: group, .. } = rule;
    let traffic =
        Traffic { protocol: rule.protocol, ports: (rule.port_range_min, rule.port_range_max) }.text();
    let remote = if rule.direction() == Direction::Egress { "--to" } else { "--from" };
    let fix = format!(
        "photon net group allow {group} {traffic} {remote} {new} --project {project_id} && \
         photon net group disallow {id} --project {project_id} --yes"
    );
    Some(Outdated::new(
        format!("the rule for {traffic} of security group {group}"),
        &rule.remote_ip_prefix,
        fix,
    ))
}

fn address_group(group: &AddressGroup, translation: &Translation) -> Vec<Outdated> {
    let name = shell_quote(&group.name);
    let project = &group.project_id;
    let check = |old: &String| {
        let fix = format!(
            "photon net address-group add {name} {} --project {project} && \
             photon net address-group remove {name} {old} --project {project} --yes",
            translation.rewrite(old)?
        );
        Some(Outdated::new(format!("address group {}", group.name), old, fix))
    };
    group.addresses.iter().filter_map(check).collect()
}
