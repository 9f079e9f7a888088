//! Answers in place of PrismNET and PlasmaVMC during a dry run, for resources that the client has only planned.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    net::{IpAddr, Ipv4Addr},
};

use photon_records::declarations::dry_run;
use plasmavmc_proto::v1::ResolvePortsResponse;
use prismnet_proto::v1::{
    CreateVipRequest, DeletePortRequest, MemberQuery, ResolveMembersRequest, ResolvedMember,
    hosts_client::HostsClient,
};
use tonic::{Code, Status, transport::Channel};
use uuid::Uuid;

use super::into_message;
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

/// Resolves members without attaching the nodes to their networks. Planned ports and subnets get stand-ins.
pub(super) async fn resolve(
    mut client: HostsClient<Channel>,
    request: ResolveMembersRequest,
) -> Result<Vec<ResolvedMember>, Status> {
    let queries = request.members.clone();
    let mut members = match into_message("PrismNET", client.check_members(request).await) {
        // Release 0.4 cannot resolve members without that effect.
        Err(status) if status.code() == Code::Unimplemented => {
            dry_run::skips("whether the nodes can reach the member");
            return Ok(queries.iter().map(member).collect());
        }
        result => result?.members,
    };
    for (query, resolved) in queries.iter().zip(&mut members) {
        if is_stand_in("port", &query.port)
            || (is_stand_in("subnet", &query.subnet) && dry_run::skips("whether the member is in the subnet"))
        {
            *resolved = member(query);
        }
    }
    Ok(members)
}

fn member(query: &MemberQuery) -> ResolvedMember {
    let MemberQuery { port, subnet, address, .. } = query;
    let is_port = !port.is_empty();
    ResolvedMember {
        address: if is_port { address_for(port).to_string() } else { address.clone() },
        interface: u32::from(is_port || !subnet.is_empty()),
        subnet_id: id_for(subnet).to_string(),
        port_id: if is_port { id_for(port).to_string() } else { String::new() },
        ..ResolvedMember::default()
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

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;
    use tonic::{
        service::Routes,
        transport::{Server, server::TcpIncoming},
    };

    use super::*;
    use crate::cloud::guest;

    #[tokio::test]
    async fn members_get_stand_ins_if_prismnet_is_older() {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = format!("http://{}", incoming.local_addr().unwrap());
        let mut server = JoinSet::new();
        server.spawn(Server::builder().add_routes(Routes::default()).serve_with_incoming(incoming));
        let client = HostsClient::connect(url).await.unwrap();
        let bare = MemberQuery { address: "192.0.2.1".to_owned(), ..MemberQuery::default() };
        let in_subnet = MemberQuery { subnet: "desks".to_owned(), ..bare.clone() };
        let port = MemberQuery { port: "printer".to_owned(), ..MemberQuery::default() };
        let request = ResolveMembersRequest { project: String::new(), members: vec![bare, in_subnet, port] };

        let members = resolve(client, request).await.unwrap();

        let are_guests: Vec<_> = members.iter().map(|member| guest(member).is_some()).collect();
        assert_eq!(are_guests, [false, true, true]);
        assert!(members.iter().all(|member| member.address.parse::<IpAddr>().is_ok()), "{members:?}");
    }
}
