//! Answers in place of PrismNET and PlasmaVMC during a dry run, for resources that the client has only planned.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    net::{IpAddr, Ipv4Addr},
};

use photon_records::declarations::dry_run;
use plasmavmc_proto::v1::ResolvePortsResponse;
use prismnet_proto::v1::{CreateVipRequest, DeletePortRequest, MemberQuery, ResolvedMember};
use uuid::Uuid;

use crate::metadata::networks::VipRecord;

/// Derives an ID from a name. Its first half is zero, unlike that of a real ID.
fn id_for(name: &str) -> Uuid {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(name);
    name.parse().unwrap_or_else(|_not_an_id| Uuid::from_u64_pair(0, hash))
}

fn is_stand_in(kind: &str, id_or_name: &str) -> bool {
    id_or_name.parse::<Uuid>().is_ok_and(|id| id.as_u64_pair().0 == 0)
        || dry_run::is_planned(kind, id_or_name)
}

fn address_for(name: &str) -> IpAddr {
    let [.., second, third, fourth] = id_for(name).into_bytes();
    Ipv4Addr::new(10, second, third, fourth).into()
}

/// Returns the port of a planned instance, or a planned group without instances.
pub(super) fn ports(instance: &str, group: &str) -> Option<ResolvePortsResponse> {
    let mut response = ResolvePortsResponse::default();
    if dry_run::is_planned("placement_group", group) {
        response.group_id = id_for(group).to_string();
        response.group_name = group.to_owned();
    } else if dry_run::is_planned("instance", instance) {
        response.instances.insert(id_for(instance).to_string(), instance.to_owned());
    } else {
        return None;
    }
    Some(response)
}

/// Replaces PrismNET's answers about planned ports and subnets.
pub(super) fn resolve(queries: &[MemberQuery], members: &mut [ResolvedMember]) {
    if !dry_run::is_active() {
        return;
    }
    for (MemberQuery { port, subnet, address, .. }, member) in queries.iter().zip(members) {
        let is_port = is_stand_in("port", port);
        if is_port || (is_stand_in("subnet", subnet) && dry_run::skips("whether the member is in the subnet"))
        {
            *member = ResolvedMember {
                address: if is_port { address_for(port).to_string() } else { address.clone() },
                interface: 1,
                subnet_id: id_for(subnet).to_string(),
                port_id: if is_port { id_for(port).to_string() } else { String::new() },
                ..ResolvedMember::default()
            };
        }
    }
}

pub(super) fn vip(request: &CreateVipRequest) -> VipRecord {
    let subnet = id_for(&request.subnet);
    let address = request.address.parse().unwrap_or_else(|_empty| address_for(&request.load_balancer_id));
    VipRecord { address, subnet, network: subnet }
}

/// In a dry run, has the client check the deletion of the port, which has the load balancer's ID.
pub(super) fn defers_vip_deletion(project: &str, balancer: Uuid) -> bool {
    let request =
        DeletePortRequest { project: project.to_owned(), port: balancer.to_string(), ..Default::default() };
    dry_run::defers_network_call("Ports/DeletePort", &request)
}
