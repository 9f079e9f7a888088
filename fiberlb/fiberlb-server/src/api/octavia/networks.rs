//! The subnets available to load balancers, for clients that look one up before creating a load balancer.
//!
//! One subnet represents all addresses of all nodes. Each address pool is another subnet, and a load balancer
//! created in it gets an address from that pool. Each network has exactly one subnet, with the same id.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use axum::{
    Router,
    extract::{Path, State},
    http::{StatusCode, Uri},
    routing::get,
};
use fiberlb_proto::v1::LoadBalancerSpec;
use photon_projects::{keystone::Address, openstack::version_document};
use photon_runtime::Action;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use uuid::Builder;

use super::{
    Octavia,
    fault::Fault,
    listeners::ensure_family,
    lists,
    request::{Answer, RequestContext},
    specs::{WILDCARD_ADDRESS, note},
};
use crate::metadata::addresses::{AddressPool, AddressPools};

/// The id of the subnet and network that represent the nodes' own addresses.
pub(super) const NODE_SUBNET_ID: &str = "fb000000-0000-4000-8000-000000000001";
const NODE_SUBNET_NAME: &str = "machines";

/// Returns the subset of Neutron's routes that Octavia clients need.
pub(super) fn routes() -> Router<Octavia> {
    Router::new()
        .route("/network", get(version))
        .route("/network/", get(version))
        .route("/network/v2.0", get(version))
        .route("/network/v2.0/{kind}", get(list))
        .route("/network/v2.0/{kind}/{id}", get(show))
}

async fn version(Address(address): Address, uri: Uri) -> Answer {
    let version = version_document("v2.0", "CURRENT", &format!("{address}/network/v2.0/"));
    let document = match uri.path().ends_with("v2.0") {
        true => json!({ "version": version }),
        false => json!({ "versions": [version] }),
    };
    Answer(StatusCode::OK, document)
}

/// Returns the subnet id of an address pool. It is derived from the pool's name, which never changes.
pub(super) fn pool_subnet_id(name: &str) -> String {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&Sha256::digest(name)[..16]);
    Builder::from_custom_bytes(bytes).into_uuid().to_string()
}

/// Returns the smallest CIDR that contains both addresses.
fn cidr(first: IpAddr, last: IpAddr) -> String {
    match (first, last) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            let bits = (first.to_bits() ^ last.to_bits()).leading_zeros();
            let mask = u32::MAX.checked_shl(32 - bits).unwrap_or_default();
            format!("{}/{bits}", Ipv4Addr::from_bits(first.to_bits() & mask))
        }
        (IpAddr::V6(first), IpAddr::V6(last)) => {
            let bits = (first.to_bits() ^ last.to_bits()).leading_zeros();
            let mask = u128::MAX.checked_shl(128 - bits).unwrap_or_default();
            format!("{}/{bits}", Ipv6Addr::from_bits(first.to_bits() & mask))
        }
        // Pools never mix IPv4 and IPv6.
        _ => first.to_string(),
    }
}

fn subnet(id: &str, name: &str, cidr: &str, pool: Option<&AddressPool>) -> Value {
    let range = |pool: &AddressPool| json!({ "start": pool.first, "end": pool.last });
    json!({
        "id": id,
        "name": name,
        "network_id": id,
        "cidr": cidr,
        "ip_version": if pool.is_some_and(|pool| pool.first.is_ipv6()) { 6 } else { 4 },
        "enable_dhcp": false,
        "gateway_ip": null,
        "allocation_pools": pool.map(range).into_iter().collect::<Vec<_>>(),
        "dns_nameservers": [],
        "host_routes": [],
        "tags": [],
    })
}

fn subnets(pools: &AddressPools) -> Vec<Value> {
    let node_subnet = subnet(NODE_SUBNET_ID, NODE_SUBNET_NAME, &format!("{WILDCARD_ADDRESS}/0"), None);
    let pool_subnets = pools.pools.iter().map(|(name, pool)| {
        let cidr = cidr(pool.first, pool.last);
        subnet(&pool_subnet_id(name), name, &cidr, Some(pool))
    });
    [node_subnet].into_iter().chain(pool_subnets).collect()
}

/// Renders the network that contains `subnet`.
fn network(subnet: &Value) -> Value {
    json!({
        "id": subnet["id"],
        "name": subnet["name"],
        "admin_state_up": true,
        "status": "ACTIVE",
        "shared": true,
        "subnets": [subnet["id"]],
        "tags": [],
    })
}

/// Rejects allowed CIDRs whose IP version differs from that of the new load balancer's address.
fn ensure_families(spec: &LoadBalancerSpec, pools: &AddressPools) -> Result<(), Fault> {
    let requested = spec.vip_address.as_deref().and_then(|address| address.parse().ok());
    let vip = requested.or_else(|| pools.pools.get(&spec.address_pool).map(|pool| pool.first));
    let mut lists = spec.listeners.iter().filter_map(|listener| listener.allowed_cidrs.as_ref());
    lists.try_for_each(|allowed| ensure_family(&allowed.cidrs, vip))
}

impl Octavia {
    /// Lists all Neutron resources of a kind. Only subnets and networks exist.
    async fn neutron_resources(&self, kind: &str) -> Result<Vec<Value>, Fault> {
        let (_, pools) = self.api.editor.address_pools().await?;
        Ok(match kind {
            "subnets" => subnets(&pools),
            "networks" => subnets(&pools).iter().map(network).collect(),
            _ => Vec::new(),
        })
    }

    /// Makes a new load balancer take its address from the pool whose subnet or network the client requested.
    pub(super) async fn select_address_pool(
        &self,
        mut spec: LoadBalancerSpec,
    ) -> Result<LoadBalancerSpec, Fault> {
        let (_, pools) = self.api.editor.address_pools().await?;
        let requested_ids = ["vip_subnet_id", "vip_network_id"].map(|name| note(spec.notes.as_ref(), name));
        let is_requested =
            |(name, _): &(&String, &AddressPool)| requested_ids.iter().any(|id| *id == pool_subnet_id(name));
        if let Some((name, pool)) = pools.pools.iter().find(is_requested) {
            match spec.vip_address.as_deref().filter(|address| !address.is_empty()) {
                None => spec.address_pool.clone_from(name),
                Some(address) if address.parse().is_ok_and(|address: IpAddr| pool.contains(address)) => {}
                Some(address) => {
                    return Err(Fault::invalid_value("vip_address", address, "It must be in the subnet."));
                }
            }
        }
        ensure_families(&spec, &pools).map(|()| spec)
    }
}

async fn list(
    State(octavia): State<Octavia>,
    Path(kind): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    context.caller(Action::Read)?;
    lists::list(&kind, octavia.neutron_resources(&kind).await?, &context.url, &context.query)
}

async fn show(
    State(octavia): State<Octavia>,
    Path((kind, id)): Path<(String, String)>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    context.caller(Action::Read)?;
    let item = octavia.neutron_resources(&kind).await?.into_iter().find(|item| item["id"] == id.as_str());
    let item = item.ok_or_else(|| Fault::not_found(&kind, &id))?;
    Ok(lists::one(kind.trim_end_matches('s'), item, &context.query))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cidr_is_smallest_covering_prefix() {
        for (first, last, expected) in [
            ("10.0.0.9", "10.0.0.9", "10.0.0.9/32"),
            ("10.0.0.200", "10.0.0.220", "10.0.0.192/27"),
            ("10.0.0.255", "10.0.1.1", "10.0.0.0/23"),
            ("0.0.0.1", "255.0.0.1", "0.0.0.0/0"),
            ("fd00::1", "fd00::ff", "fd00::/120"),
        ] {
            assert_eq!(cidr(first.parse().unwrap(), last.parse().unwrap()), expected);
        }
    }
}
