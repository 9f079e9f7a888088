//! The subnets that load balancers can be in, for clients that look them up before they create one.
//!
//! One stands for all addresses of all machines. Each address pool is another one, and whoever creates a load balancer there gets one of its
//! addresses. A subnet is the only one of its network, and both have the same id.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use axum::{
    Router,
    extract::{Path, State},
    http::{StatusCode, Uri},
    routing::get,
};
use fiberlb_proto::v1::LoadBalancerSpec;
use photon_projects::{keystone::Address, openstack::of_version};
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
    specs::{EVERYWHERE, note},
};
use crate::metadata::addresses::{AddressPool, AddressPools};

/// Id of the subnet and the network that stand for the machines.
pub(super) const MACHINES: &str = "fb000000-0000-4000-8000-000000000001";
const NAME: &str = "machines";

/// The little of Neutron's API that Octavia's clients need.
pub(super) fn routes() -> Router<Octavia> {
    Router::new()
        .route("/network", get(version))
        .route("/network/", get(version))
        .route("/network/v2.0", get(version))
        .route("/network/v2.0/{kind}", get(list))
        .route("/network/v2.0/{kind}/{id}", get(show))
}

async fn version(Address(address): Address, uri: Uri) -> Answer {
    let version = of_version("v2.0", "CURRENT", &format!("{address}/network/v2.0/"));
    let document = match uri.path().ends_with("v2.0") {
        true => json!({ "version": version }),
        false => json!({ "versions": [version] }),
    };
    Answer(StatusCode::OK, document)
}

/// The id of an address pool as a subnet. It follows from the name, which never changes.
pub(super) fn of_pool(name: &str) -> String {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&Sha256::digest(name)[..16]);
    Builder::from_custom_bytes(bytes).into_uuid().to_string()
}

/// The smallest network that has both addresses.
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
        // No pool has addresses of both kinds.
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
    let machines = subnet(MACHINES, NAME, &format!("{EVERYWHERE}/0"), None);
    let of_pools = pools.pools.iter().map(|(name, pool)| {
        let cidr = cidr(pool.first, pool.last);
        subnet(&of_pool(name), name, &cidr, Some(pool))
    });
    [machines].into_iter().chain(of_pools).collect()
}

/// The network around a subnet.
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

/// Refuses networks that nobody comes from at the address that a new load balancer has or gets.
fn ensure_families(spec: &LoadBalancerSpec, pools: &AddressPools) -> Result<(), Fault> {
    let given = spec.vip_address.as_deref().and_then(|address| address.parse().ok());
    let own = given.or_else(|| pools.pools.get(&spec.address_pool).map(|pool| pool.first));
    let mut lists = spec.listeners.iter().filter_map(|listener| listener.allowed_cidrs.as_ref());
    lists.try_for_each(|allowed| ensure_family(&allowed.cidrs, own))
}

impl Octavia {
    /// All of a kind. Of most there is none.
    async fn networking(&self, kind: &str) -> Result<Vec<Value>, Fault> {
        let (_, pools) = self.api.editor.address_pools().await?;
        Ok(match kind {
            "subnets" => subnets(&pools),
            "networks" => subnets(&pools).iter().map(network).collect(),
            _ => Vec::new(),
        })
    }

    /// Has a new load balancer get its address from the pool whose subnet or network its client has named.
    pub(super) async fn placed(&self, mut spec: LoadBalancerSpec) -> Result<LoadBalancerSpec, Fault> {
        let (_, pools) = self.api.editor.address_pools().await?;
        let named = ["vip_subnet_id", "vip_network_id"].map(|name| note(spec.notes.as_ref(), name));
        let is_named = |(name, _): &(&String, &AddressPool)| named.iter().any(|id| *id == of_pool(name));
        if let Some((name, pool)) = pools.pools.iter().find(is_named) {
            match spec.vip_address.as_deref().filter(|address| !address.is_empty()) {
                None => spec.address_pool.clone_from(name),
                Some(address) if address.parse().is_ok_and(|address: IpAddr| pool.contains(address)) => {}
                Some(address) => {
                    return Err(Fault::value("vip_address", address, "It has to be in the subnet."));
                }
            }
        }
        ensure_families(&spec, &pools).map(|()| spec)
    }
}

async fn list(
    State(octavia): State<Octavia>,
    Path(kind): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    visit.caller(Action::Read)?;
    lists::list(&kind, octavia.networking(&kind).await?, &visit.url, &visit.query)
}

async fn show(
    State(octavia): State<Octavia>,
    Path((kind, id)): Path<(String, String)>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    visit.caller(Action::Read)?;
    let found = octavia.networking(&kind).await?.into_iter().find(|item| item["id"] == id.as_str());
    let found = found.ok_or_else(|| Fault::missing(&kind, &id))?;
    Ok(lists::one(kind.trim_end_matches('s'), found, &visit.query))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_is_the_smallest_that_has_both_addresses() {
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
