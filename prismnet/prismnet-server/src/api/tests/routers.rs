//! Tests of routers, floating IPs and closing projects.

use prismnet_proto::v1::{floating_ips_client::FloatingIpsClient, routers_client::RoutersClient};

use super::*;

fn create(name: &str, subnets: &[&str]) -> v1::CreateRouterRequest {
    let spec = v1::RouterSpec { name: Some(name.to_owned()), ..Default::default() };
    let subnets = subnets.iter().map(|&subnet| subnet.to_owned()).collect();
    v1::CreateRouterRequest { spec: Some(spec), subnets, ..Default::default() }
}

fn connect(subnet: &str) -> v1::ConnectSubnetRequest {
    v1::ConnectSubnetRequest { router: "edge".to_owned(), subnet: subnet.to_owned(), ..Default::default() }
}

fn disconnect(subnet: &str) -> v1::DisconnectSubnetRequest {
    v1::DisconnectSubnetRequest { router: "edge".to_owned(), subnet: subnet.to_owned(), ..Default::default() }
}

fn delete(router: &str) -> v1::DeleteRouterRequest {
    v1::DeleteRouterRequest { router: router.to_owned(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn router_connects_subnets_that_do_not_overlap() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut routers = RoutersClient::new(node.channel.clone());
    let office = node.network(eve, network_named("office"), "10.0.0.0/24").await.unwrap();
    let home = node.network(eve, network_named("home"), "10.0.1.0/24").await.unwrap();
    let overlapping = node.network(eve, network_named("twin"), "10.0.0.0/16").await.unwrap();
    let request = create("edge", &[&office.subnet_ids[0]]);
    let edge = routers.create_router(with_token(eve, request)).await.unwrap().into_inner();
    let [interface] = &edge.interfaces[..] else { panic!("{edge:?}") };
    assert_eq!((&interface.subnet_id, interface.address.as_str()), (&office.subnet_ids[0], "10.0.0.1"));

    let (code, message) =
        expect_error(routers.connect_subnet(with_token(eve, connect(&overlapping.subnet_ids[0]))).await);
    assert!(code == Code::InvalidArgument && message.contains("10.0.0.0/"), "{message}");
    let updated =
        routers.connect_subnet(with_token(eve, connect(&home.subnet_ids[0]))).await.unwrap().into_inner();
    assert_eq!(updated.interfaces.len(), 2);
    let list = v1::ListRoutersRequest::default();
    let listed = routers.list_routers(with_token(eve, list)).await.unwrap().into_inner().routers;
    assert_eq!(listed, [updated]);
    assert_eq!(
        expect_error(routers.delete_router(with_token(eve, delete("edge"))).await).0,
        Code::FailedPrecondition
    );
    for network in [&office, &home] {
        routers.disconnect_subnet(with_token(eve, disconnect(&network.subnet_ids[0]))).await.unwrap();
    }
    routers.delete_router(with_token(eve, delete("edge"))).await.unwrap();
    assert_eq!(node.used("port").await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn floating_ip_association_requires_router() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut routers = RoutersClient::new(node.channel.clone());
    let mut floating_ips = FloatingIpsClient::new(node.channel.clone());
    let spec = NetworkSpec { external: Some(true), ..network_named("internet") };
    let internet = node.network(&node.admin, spec, "198.51.100.0/24").await.unwrap();
    let office = node.network(eve, network_named("office"), "10.0.0.0/24").await.unwrap();
    let port = node.port(eve, "office", PortSpec::default()).await.unwrap();
    let request = v1::CreateFloatingIpRequest { spec: Some(Default::default()), ..Default::default() };
    let float = floating_ips.create_floating_ip(with_token(eve, request)).await.unwrap().into_inner();
    assert_eq!((&float.external_network_id, float.port_id.as_str()), (&internet.id, ""));

    let associate = |port: &str| {
        let spec = v1::FloatingIpSpec { port: Some(port.to_owned()), ..Default::default() };
        let floating_ip = float.address.clone();
        with_token(eve, v1::UpdateFloatingIpRequest { floating_ip, spec: Some(spec), ..Default::default() })
    };
    // No router connects the port's network to the external network yet.
    assert!(floating_ips.update_floating_ip(associate(&port.id)).await.is_err());
    let mut request = create("edge", &[&office.subnet_ids[0]]);
    request.spec.as_mut().unwrap().external_network = Some("internet".to_owned());
    let edge = routers.create_router(with_token(eve, request)).await.unwrap().into_inner();
    assert_eq!((&edge.external_network_id, edge.snat), (&internet.id, true));
    let associated = floating_ips.update_floating_ip(associate(&port.id)).await.unwrap().into_inner();
    assert_eq!((&associated.port_id, &associated.router_id), (&port.id, &edge.id));
    assert_eq!(associated.fixed_address, port.fixed_ips[0].address);
    let in_use = routers.disconnect_subnet(with_token(eve, disconnect(&office.subnet_ids[0]))).await;
    assert_eq!(expect_error(in_use).0, Code::FailedPrecondition);
    let disassociated = floating_ips.update_floating_ip(associate("")).await.unwrap().into_inner();
    assert_eq!((disassociated.port_id.as_str(), &disassociated.address), ("", &float.address));
    let delete = v1::DeleteFloatingIpRequest { floating_ip: float.id.clone(), ..Default::default() };
    floating_ips.delete_floating_ip(with_token(eve, delete)).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn close_project_validates_id_and_is_idempotent() {
    let node = Node::start().await;
    let id = uuid::Uuid::now_v7().simple().to_string();
    let close =
        |id: &str, is_trial| with_token(&node.admin, v1::CloseProjectRequest { id: id.to_owned(), is_trial });
    for invalid in ["default", "", "shop"] {
        assert_eq!(
            expect_error(node.projects().close_project(close(invalid, false)).await).0,
            Code::InvalidArgument
        );
    }
    for is_trial in [true, false, false, true] {
        node.projects().close_project(close(&id, is_trial)).await.unwrap();
    }
    node.stop().await;
}
