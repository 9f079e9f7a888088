//! Tests of ports: address allocation and bindings.

use std::collections::BTreeSet;

use tokio::task::JoinSet;

use super::*;

fn port_with_address(address: &str) -> PortSpec {
    let fixed_ip = v1::FixedIpSpec { address: address.to_owned(), ..Default::default() };
    PortSpec { fixed_ips: Some(v1::FixedIpSpecs { fixed_ips: vec![fixed_ip] }), ..PortSpec::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_creates_exhaust_subnet_without_duplicates() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    // A /29 has five addresses besides the network, gateway and broadcast addresses.
    node.network(eve, network_named("office"), "10.0.0.0/29").await.unwrap();
    let mut creates = JoinSet::new();
    for _ in 0..8 {
        let request = v1::CreatePortRequest {
            network: "office".to_owned(),
            spec: Some(PortSpec::default()),
            ..Default::default()
        };
        let mut ports = node.ports();
        let request = with_token(eve, request);
        creates.spawn(async move { ports.create_port(request).await });
    }
    let (created, failures): (Vec<_>, Vec<_>) = creates.join_all().await.into_iter().partition(Result::is_ok);
    let created: Vec<_> = created.into_iter().map(|created| created.unwrap().into_inner()).collect();
    let addresses: BTreeSet<&str> = created.iter().map(|port| port.fixed_ips[0].address.as_str()).collect();
    assert_eq!(addresses, BTreeSet::from(["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.0.0.6"]));
    for failure in failures {
        assert_eq!(failure.unwrap_err().code(), Code::ResourceExhausted);
    }
    assert_eq!(node.used("port").await, 5);

    node.delete_port(eve, &created[0].id).await.unwrap();
    let replacement = node.port(eve, "office", PortSpec::default()).await.unwrap();
    assert_eq!(replacement.fixed_ips, created[0].fixed_ips);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_ip_or_mac_is_rejected() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.network(eve, network_named("office"), "10.0.0.0/24").await.unwrap();
    let first = node.port(eve, "office", port_with_address("10.0.0.50")).await.unwrap();
    assert_eq!(first.fixed_ips[0].address, "10.0.0.50");
    let (code, message) = expect_error(node.port(eve, "office", port_with_address("10.0.0.50")).await);
    assert!(code == Code::AlreadyExists && message.contains("10.0.0.50"), "{message}");
    let same_mac = PortSpec { mac_address: Some(first.mac_address.clone()), ..PortSpec::default() };
    let (code, message) = expect_error(node.port(eve, "office", same_mac).await);
    assert!(code == Code::AlreadyExists && message.contains(&first.mac_address), "{message}");
    assert_eq!(
        expect_error(node.port(eve, "office", port_with_address("10.1.0.50")).await).0,
        Code::InvalidArgument
    );
    assert_eq!(
        expect_error(node.port(eve, "nowhere", port_with_address("10.0.0.51")).await).0,
        Code::NotFound
    );

    let update = v1::UpdatePortRequest {
        port: first.id.clone(),
        spec: Some(port_with_address("10.0.0.51")),
        expected_version: first.version,
        ..Default::default()
    };
    let moved = node.ports().update_port(with_token(eve, update.clone())).await.unwrap().into_inner();
    assert_eq!((moved.fixed_ips[0].address.as_str(), &moved.mac_address), ("10.0.0.51", &first.mac_address));
    assert_eq!(expect_error(node.ports().update_port(with_token(eve, update)).await).0, Code::Aborted);
    node.port(eve, "office", port_with_address("10.0.0.50")).await.expect("its old address is free");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn binding_requires_privilege_and_known_node() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    node.network(eve, network_named("office"), "10.0.0.0/24").await.unwrap();
    let port = node.port(eve, "office", PortSpec::default()).await.unwrap();
    let binding = |node_name: &str| {
        let place = v1::binding::Place::Tap(v1::TapPlace::default());
        Some(v1::Binding { machine: node_name.to_owned(), place: Some(place) })
    };
    let plug = |node_name| {
        let port = port.id.clone();
        v1::PlugPortRequest { port, binding: binding(node_name), ..Default::default() }
    };
    assert_eq!(
        expect_error(node.ports().plug_port(with_token(eve, plug("host-1"))).await).0,
        Code::PermissionDenied
    );
    let create_bound = v1::CreatePortRequest {
        network: "office".to_owned(),
        spec: Some(PortSpec::default()),
        binding: binding("host-1"),
        ..Default::default()
    };
    assert_eq!(
        expect_error(node.ports().create_port(with_token(eve, create_bound)).await).0,
        Code::PermissionDenied
    );
    // This process manages no node, and no other node is registered.
    for node_name in ["", "host-1"] {
        let (code, message) =
            expect_error(node.ports().plug_port(with_token(&node.admin, plug(node_name))).await);
        assert!(code == Code::InvalidArgument && message.starts_with("machine: "), "{message}");
    }
    let unplug = v1::UnplugPortRequest { port: port.id.clone(), ..Default::default() };
    let unplugged = node.ports().unplug_port(with_token(&node.admin, unplug)).await.unwrap().into_inner();
    assert_eq!(unplugged.binding, None);
    let get = v1::GetPortStatusRequest { port: port.id.clone(), ..Default::default() };
    let status = node.ports().get_port_status(with_token(eve, get)).await.unwrap().into_inner();
    assert!(!status.is_active && status.port.unwrap().id == port.id);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plasmavmc_acts_only_in_requested_project() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    let (service, _) = &*PLASMAVMC;
    let office = node.network(eve, network_named("office"), "10.0.0.0/24").await.unwrap();
    let foreign = node.network(max, network_named("foreign"), "10.0.0.0/24").await.unwrap();
    let project = || "default".to_owned();

    let list = v1::ListNetworksRequest { project: project(), ..Default::default() };
    let listed =
        node.networks().list_networks(with_token(service, list)).await.unwrap().into_inner().networks;
    assert_eq!(listed.iter().map(|network| &network.id).collect::<Vec<_>>(), [&office.id]);
    let list =
        v1::ListSubnetsRequest { project: project(), network: office.id.clone(), ..Default::default() };
    let listed = node.subnets().list_subnets(with_token(service, list)).await.unwrap().into_inner().subnets;
    assert_eq!(
        listed.iter().map(|subnet| &subnet.id).collect::<Vec<_>>(),
        office.subnet_ids.iter().collect::<Vec<_>>()
    );

    let create = |network: &str| {
        let project = project();
        let network = network.to_owned();
        let spec = Some(PortSpec::default());
        with_token(service, v1::CreatePortRequest { project, network, spec, ..Default::default() })
    };
    let port = node.ports().create_port(create(&office.id)).await.unwrap().into_inner();
    assert_eq!((port.project_id.as_str(), port.updated_by.as_str()), ("default", "service plasmavmc/1"));
    // Another project's network is not found, even by ID.
    assert_eq!(expect_error(node.ports().create_port(create(&foreign.id)).await).0, Code::NotFound);
    let get = GetNetworkRequest { project: project(), network: foreign.id.clone() };
    assert_eq!(expect_error(node.networks().get_network(with_token(service, get)).await).0, Code::NotFound);

    let delete = v1::DeletePortRequest { project: project(), port: port.id, ..Default::default() };
    node.ports().delete_port(with_token(service, delete)).await.unwrap();
    assert_eq!(node.used("port").await, 0);
    // Services may not administer projects.
    let close = v1::CloseProjectRequest::default();
    assert_eq!(
        expect_error(node.projects().close_project(with_token(service, close)).await).0,
        Code::PermissionDenied
    );
    node.stop().await;
}
