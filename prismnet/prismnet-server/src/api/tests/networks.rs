//! Tests of networks and subnets: lifecycle, sharing and pagination.

use super::*;

fn subnet(cidr: &str) -> SubnetSpec {
    SubnetSpec { cidr: cidr.to_owned(), ..SubnetSpec::default() }
}

fn create_subnet(network: &str, cidr: &str) -> v1::CreateSubnetRequest {
    let network = network.to_owned();
    v1::CreateSubnetRequest { network, spec: Some(subnet(cidr)), ..Default::default() }
}

fn delete(network: &str) -> v1::DeleteNetworkRequest {
    v1::DeleteNetworkRequest { network: network.to_owned(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn network_is_created_and_deleted_with_its_subnets() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let request = v1::CreateNetworkRequest {
        project: String::new(),
        spec: Some(network_named("office")),
        subnets: vec![subnet("10.0.0.0/24"), subnet("fd00:1::/64")],
    };
    let office = node.networks().create_network(with_token(eve, request)).await.unwrap().into_inner();
    assert_eq!((office.subnet_ids.len(), office.admin_state_up), (2, true));
    assert_eq!((node.used("network").await, node.used("subnet").await), (1, 2));
    let list = v1::ListSubnetsRequest { network: "office".to_owned(), ..Default::default() };
    let listed = node.subnets().list_subnets(with_token(eve, list)).await.unwrap().into_inner().subnets;
    let gateways: Vec<_> =
        listed.iter().map(|subnet| (subnet.cidr.as_str(), subnet.gateway.as_str())).collect();
    assert!(
        gateways.contains(&("10.0.0.0/24", "10.0.0.1")) && gateways.contains(&("fd00:1::/64", "fd00:1::1"))
    );

    let port = node.port(eve, "office", PortSpec::default()).await.unwrap();
    assert_eq!(port.fixed_ips.len(), 2);
    let (code, message) =
        expect_error(node.networks().delete_network(with_token(eve, delete("office"))).await);
    assert!(code == Code::FailedPrecondition && message.contains(&port.id), "{message}");
    node.delete_port(eve, &port.id).await.unwrap();
    node.networks().delete_network(with_token(eve, delete("office"))).await.unwrap();
    assert_eq!((node.used("network").await, node.used("subnet").await), (0, 0));
    node.network(eve, network_named("office"), "10.0.0.0/24").await.expect("its name is free again");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_request_names_field_and_changes_nothing() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let (code, message) = expect_error(node.network(eve, network_named("office"), "10.0.0.0/33").await);
    assert!(code == Code::InvalidArgument && message.starts_with("subnets[0].cidr: "), "{message}");
    let (code, _) = expect_error(
        node.networks().create_network(with_token(eve, v1::CreateNetworkRequest::default())).await,
    );
    assert_eq!(code, Code::InvalidArgument);
    assert_eq!(node.used("network").await, 0);

    let office = node.network(eve, network_named("office"), "10.0.0.0/24").await.unwrap();
    assert_eq!(
        expect_error(node.network(eve, network_named("office"), "10.1.0.0/24").await).0,
        Code::AlreadyExists
    );
    let overlapping = create_subnet("office", "10.0.0.128/25");
    let (code, message) = expect_error(node.subnets().create_subnet(with_token(eve, overlapping)).await);
    assert!(code == Code::InvalidArgument && message.contains("10.0.0.0/24"), "{message}");
    let shared = NetworkSpec { shared: Some(true), ..NetworkSpec::default() };
    let update = |spec, expected_version| {
        let network = office.id.clone();
        with_token(
            eve,
            v1::UpdateNetworkRequest { network, spec: Some(spec), expected_version, ..Default::default() },
        )
    };
    assert!(expect_error(node.networks().update_network(update(shared, 0)).await).1.starts_with("shared: "));
    let renamed =
        node.networks().update_network(update(network_named("home"), office.version)).await.unwrap();
    let renamed = renamed.into_inner();
    assert_eq!((renamed.name.as_str(), &renamed.subnet_ids), ("home", &office.subnet_ids));
    let stale = node.networks().update_network(update(network_named("office"), office.version)).await;
    assert_eq!(expect_error(stale).0, Code::Aborted);

    let limits = vec![v1::Limit { resource: "network".to_owned(), limit: 1 }];
    let limit = v1::LimitProjectRequest { limits, ..Default::default() };
    node.projects().limit_project(with_token(&node.admin, limit)).await.unwrap();
    let (code, message) = expect_error(node.network(eve, network_named("second"), "10.1.0.0/24").await);
    assert!(code == Code::ResourceExhausted && message.contains("1 network"), "{message}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_network_is_visible_to_all_projects() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    node.network(eve, network_named("office"), "10.0.0.0/24").await.unwrap();
    let spec = NetworkSpec { shared: Some(true), ..network_named("lan") };
    let lan = node.network(&node.admin, spec, "10.9.0.0/24").await.unwrap();
    for network in ["lan", lan.id.as_str()] {
        let get = GetNetworkRequest { project: String::new(), network: network.to_owned() };
        let response = node.networks().get_network(with_token(max, get)).await.unwrap().into_inner();
        assert_eq!((&response.id, &response.subnet_ids, response.vni), (&lan.id, &lan.subnet_ids, 0));
    }
    let listed = node.networks().list_networks(with_token(max, v1::ListNetworksRequest::default())).await;
    let listed = listed.unwrap().into_inner().networks;
    assert_eq!(listed.iter().map(|network| &network.id).collect::<Vec<_>>(), [&lan.id]);
    let listed = node.subnets().list_subnets(with_token(max, v1::ListSubnetsRequest::default())).await;
    let listed = listed.unwrap().into_inner().subnets;
    assert_eq!(listed.iter().map(|subnet| &subnet.id).collect::<Vec<_>>(), [&lan.subnet_ids[0]]);

    let port = node.port(max, "lan", PortSpec::default()).await.unwrap();
    assert_eq!((port.project_id.as_str(), &port.network_id), ("other", &lan.id));
    assert_eq!(
        expect_error(node.networks().delete_network(with_token(max, delete(&lan.id))).await).0,
        Code::NotFound
    );
    let in_use = node.networks().delete_network(with_token(&node.admin, delete(&lan.id))).await;
    assert_eq!(expect_error(in_use).0, Code::FailedPrecondition);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn network_list_is_paginated() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let mut created = Vec::new();
    for name in ["a", "b", "c"] {
        created.push(node.network(eve, network_named(name), "10.0.0.0/24").await.unwrap());
    }
    let mut networks = Vec::new();
    let mut page_token = String::new();
    loop {
        let list = v1::ListNetworksRequest { page_size: 2, page_token, ..Default::default() };
        let page = node.networks().list_networks(with_token(eve, list)).await.unwrap().into_inner();
        assert!(page.networks.len() <= 2);
        networks.extend(page.networks);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(networks, created);
    let bad_token = v1::ListNetworksRequest { page_token: "x".to_owned(), ..Default::default() };
    assert_eq!(
        expect_error(node.networks().list_networks(with_token(eve, bad_token)).await).0,
        Code::InvalidArgument
    );
    node.stop().await;
}
