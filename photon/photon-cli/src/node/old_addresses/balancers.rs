//! Searches FiberLB's records.

use std::net::{IpAddr, SocketAddr};

use anyhow::Result;
use fiberlb_proto::v1::{
    AddressAnnouncement, AddressPool, ListAddressPoolsRequest, ListListenersRequest,
    ListLoadBalancersRequest, ListMembersRequest, ListPoolsRequest, ListPublicAddressesRequest, Listener,
    LoadBalancer, Member, Pool, PublicAddress,
};
use photon_client::pages::collect_pages;
use photon_runtime::advice::shell_quote;

use super::{Outdated, Translation};
use crate::{connect::FiberLb, context::Context};

pub(super) async fn search(
    context: &Context,
    timeout_s: u64,
    translation: &Translation,
) -> Result<Vec<Outdated>> {
    let client = FiberLb::from_context(context, timeout_s)?;
    let response =
        client.address_pools().list_address_pools(client.request(ListAddressPoolsRequest {})).await?;
    let address_pools = response.into_inner().address_pools;
    let mut found: Vec<_> = address_pools.iter().filter_map(|pool| address_pool(pool, translation)).collect();

    let response =
        client.address_pools().list_public_addresses(client.request(ListPublicAddressesRequest {})).await?;
    found.extend(
        response.get_ref().public_addresses.iter().filter_map(|entry| public_address(entry, translation)),
    );

    let balancers = collect_pages(async |page_token| {
        let request = ListLoadBalancersRequest { page_token, ..Default::default() };
        let page = client.load_balancers().list_load_balancers(client.request(request)).await?.into_inner();
        Ok((page.load_balancers, page.next_page_token))
    });
    let balancers = balancers.await?;
    found.extend(balancers.iter().filter_map(|entry| balancer(entry, &address_pools, translation)));
    let project = |id: &str| {
        let owner = balancers.iter().find(|balancer| balancer.project_id == id);
        owner.map_or(id, |balancer| &balancer.project_name).to_owned()
    };

    let listeners = collect_pages(async |page_token| {
        let request = ListListenersRequest { page_token, ..Default::default() };
        let page = client.listeners().list_listeners(client.request(request)).await?.into_inner();
        Ok((page.listeners, page.next_page_token))
    });
    for entry in listeners.await? {
        found.extend(listener(&entry, &project(&entry.project_id), translation));
    }

    let pools = collect_pages(async |page_token| {
        let request = ListPoolsRequest { page_token, ..Default::default() };
        let page = client.pools().list_pools(client.request(request)).await?.into_inner();
        Ok((page.pools, page.next_page_token))
    });
    for pool in pools.await? {
        let project = project(&pool.project_id);
        let members = list_members(&client, &pool).await?;
        found.extend(members.iter().filter_map(|entry| member(entry, &pool, &project, translation)));
    }
    Ok(found)
}

async fn list_members(client: &FiberLb, pool: &Pool) -> Result<Vec<Member>> {
    collect_pages(async |page_token| {
        let project = pool.project_id.clone();
        let request = ListMembersRequest { project, pool: pool.id.clone(), page_token, ..Default::default() };
        let page = client.members().list_members(client.request(request)).await?.into_inner();
        Ok((page.members, page.next_page_token))
    })
    .await
}

fn range(pool: &AddressPool) -> Option<(IpAddr, IpAddr)> {
    Some((pool.first_address.parse().ok()?, pool.last_address.parse().ok()?))
}

fn address_pool(pool: &AddressPool, translation: &Translation) -> Option<Outdated> {
    // Routers learn a BGP pool's addresses, which need not be in any node's subnet.
    let (first, last) = range(pool).filter(|_| pool.announcement() != AddressAnnouncement::Bgp)?;
    let new_range = match (translation.in_new_subnet(first)?, translation.in_new_subnet(last)) {
        (first, Some(last)) if !translation.has_node_between(first, last) => format!("{first}-{last}"),
        _ => "FIRST-LAST".to_owned(),
    };
    let mut fix = format!("photon lb address-pool update {} --range {new_range}", shell_quote(&pool.name));
    if !pool.interface.is_empty() {
        fix += " --auto-interface";
    }
    Some(Outdated::new(format!("address pool {}", pool.name), &format!("{first}-{last}"), fix))
}

fn public_address(entry: &PublicAddress, translation: &Translation) -> Option<Outdated> {
    let old = &entry.address;
    let fix = format!(
        "photon lb public-address set {} --for {} && photon lb public-address delete --for {old} --yes",
        shell_quote(&entry.target),
        translation.rewrite(old)?
    );
    Some(Outdated::new(format!("public address {}", entry.target), old, fix))
}

fn balancer(balancer: &LoadBalancer, pools: &[AddressPool], translation: &Translation) -> Option<Outdated> {
    let address: IpAddr = balancer.vip_address.parse().ok()?;
    let moves_with_pool =
        pools.iter().filter_map(range).any(|(first, last)| (first..=last).contains(&address));
    if moves_with_pool || !balancer.vip_subnet_id.is_empty() {
        return None;
    }
    let new = translation.rewrite(&balancer.vip_address)?;
    let name = shell_quote(&balancer.name);
    let project = shell_quote(&balancer.project_name);
    let fix = match balancer.site {
        Some(_) => format!("photon lb site update {name} --address {new} --project {project}"),
        None => {
            format!("create it again at {new}, and then run: photon lb delete {name} --project {project}")
        }
    };
    let resource = format!("load balancer {}/{}", balancer.project_name, balancer.name);
    Some(Outdated::new(resource, &balancer.vip_address, fix))
}

fn listener(listener: &Listener, project: &str, translation: &Translation) -> Vec<Outdated> {
    let name = if listener.name.is_empty() { &listener.id } else { &listener.name };
    let settings = [
        ("--allow", &listener.allowed_cidrs),
        ("--trusted-proxy", &listener.trusted_proxies),
        ("--proxy-protocol-from", &listener.proxy_protocol_from),
    ];
    let check = |(option, prefixes): (&str, &Vec<String>)| {
        let new = translation.rewrite_all(prefixes)?.join(&format!(" {option} "));
        let fix = format!(
            "photon lb listener update {} {option} {new} --project {}",
            shell_quote(name),
            shell_quote(project)
        );
        Some(Outdated::new(format!("listener {project}/{name}"), &prefixes.join(","), fix))
    };
    settings.into_iter().filter_map(check).collect()
}

fn member(member: &Member, pool: &Pool, project: &str, translation: &Translation) -> Option<Outdated> {
    // Guests and host names have their addresses from elsewhere.
    if [&member.subnet_id, &member.port_id, &member.host].iter().any(|source| !source.is_empty()) {
        return None;
    }
    let port = u16::try_from(member.protocol_port).ok()?;
    let old = SocketAddr::new(member.address.parse().ok()?, port).to_string();
    let new = SocketAddr::new(translation.rewrite(&member.address)?.parse().ok()?, port).to_string();
    let name = if pool.name.is_empty() { &pool.id } else { &pool.name };
    let pool_arg = shell_quote(name);
    let project_arg = shell_quote(project);
    let mut add = format!("photon lb member add {pool_arg} {} --project {project_arg}", shell_quote(&new));
    if member.weight != 1 {
        add = format!("{add} --weight {}", member.weight);
    }
    if member.backup {
        add += " --backup";
    }
    let remove =
        format!("photon lb member remove {pool_arg} {} --project {project_arg} --yes", shell_quote(&old));
    Some(Outdated::new(
        format!("pool {project}/{name}"),
        &format!("the member {old}"),
        format!("{add} && {remove}"),
    ))
}
