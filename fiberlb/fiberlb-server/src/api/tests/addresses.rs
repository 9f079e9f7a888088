//! Tests of address pools and address allocation.

use std::collections::BTreeSet;

use fiberlb_proto::v1::address_pools_client::AddressPoolsClient;
use tokio::task::JoinSet;

use super::*;

fn pool_request(name: &str, first: &str, last: &str) -> v1::CreateAddressPoolRequest {
    v1::CreateAddressPoolRequest {
        name: name.to_owned(),
        first_address: first.to_owned(),
        last_address: last.to_owned(),
        interface: "eth0".to_owned(),
        machines: Vec::new(),
        announcement: 0,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_address_is_allocated_once() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    let mut pools = AddressPoolsClient::new(node.channel.clone());
    let request = with_token(&node.admin, pool_request("office", "10.0.0.200", "10.0.0.203"));
    pools.create_address_pool(request).await.unwrap();
    let request = with_token(&node.admin, pool_request("other", "10.0.0.203", "10.0.0.210"));
    assert_eq!(pools.create_address_pool(request).await.unwrap_err().code(), Code::AlreadyExists);

    let spec = || LoadBalancerSpec { address_pool: "office".to_owned(), ..LoadBalancerSpec::default() };
    let mut creates = JoinSet::new();
    for token in [eve, max, eve, max, eve] {
        let request = v1::CreateLoadBalancerRequest { spec: Some(spec()), ..Default::default() };
        let mut balancers = node.balancers();
        let request = with_token(token, request);
        creates.spawn(async move { balancers.create_load_balancer(request).await });
    }
    let (created, failures): (Vec<_>, Vec<_>) = creates.join_all().await.into_iter().partition(Result::is_ok);
    let created: Vec<_> = created.into_iter().map(|result| result.unwrap().into_inner()).collect();
    let addresses: BTreeSet<&str> = created.iter().map(|balancer| balancer.vip_address.as_str()).collect();
    assert_eq!(addresses.len(), 4, "{addresses:?}");
    assert_eq!(failures[0].as_ref().unwrap_err().code(), Code::ResourceExhausted);

    let duplicate = LoadBalancerSpec { vip_address: named("10.0.0.200"), ..LoadBalancerSpec::default() };
    assert_eq!(node.create(&node.admin, duplicate).await.unwrap_err().code(), Code::AlreadyExists);
    let delete = || with_token(&node.admin, v1::DeleteAddressPoolRequest { name: "office".to_owned() });
    assert_eq!(pools.delete_address_pool(delete()).await.unwrap_err().code(), Code::FailedPrecondition);
    for balancer in created {
        let request = v1::DeleteLoadBalancerRequest { load_balancer: balancer.id, ..Default::default() };
        node.balancers().delete_load_balancer(with_token(&node.admin, request)).await.unwrap();
    }
    pools.delete_address_pool(delete()).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn manually_assigned_address_is_not_allocated_again() {
    let node = Node::start().await;
    let with_address =
        |address: &str| LoadBalancerSpec { vip_address: named(address), ..LoadBalancerSpec::default() };
    let first = node.create(&node.admin, with_address("10.0.0.200")).await.unwrap();
    let second = node.create(&node.admin, with_address("10.0.0.200")).await.unwrap();
    let mut pools = AddressPoolsClient::new(node.channel.clone());
    let request = with_token(&node.admin, pool_request("office", "10.0.0.200", "10.0.0.201"));
    pools.create_address_pool(request).await.unwrap();

    assert_eq!(
        node.create(&node.admin, with_address("10.0.0.200")).await.unwrap_err().code(),
        Code::AlreadyExists
    );
    let from_pool = || LoadBalancerSpec { address_pool: "office".to_owned(), ..LoadBalancerSpec::default() };
    assert_eq!(node.create(&node.admin, from_pool()).await.unwrap().vip_address, "10.0.0.201");
    for balancer in [first, second] {
        assert_eq!(node.create(&node.admin, from_pool()).await.unwrap_err().code(), Code::ResourceExhausted);
        let request = v1::DeleteLoadBalancerRequest { load_balancer: balancer.id, ..Default::default() };
        node.balancers().delete_load_balancer(with_token(&node.admin, request)).await.unwrap();
    }
    assert_eq!(node.create(&node.admin, from_pool()).await.unwrap().vip_address, "10.0.0.200");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bgp_pool_needs_no_interface_or_nodes() {
    let node = Node::start().await;
    let mut pools = AddressPoolsClient::new(node.channel.clone());
    let bgp = v1::AddressAnnouncement::Bgp.into();
    let request = || v1::CreateAddressPoolRequest {
        announcement: bgp,
        interface: String::new(),
        ..pool_request("public", "192.0.2.0", "192.0.2.15")
    };
    let created = pools.create_address_pool(with_token(&node.admin, request())).await.unwrap().into_inner();
    assert_eq!(created.announcement, bgp);
    assert_eq!(created.machines.len(), 0);
    let update = v1::UpdateAddressPoolRequest { name: "public".to_owned(), machines: Vec::new() };
    let updated = pools.update_address_pool(with_token(&node.admin, update)).await.unwrap().into_inner();
    assert_eq!(updated.machines.len(), 0);
    for (invalid, field) in [
        (v1::CreateAddressPoolRequest { interface: "eth0".to_owned(), ..request() }, "interface"),
        (v1::CreateAddressPoolRequest { announcement: 77, ..request() }, "announcement"),
    ] {
        let error = pools.create_address_pool(with_token(&node.admin, invalid)).await.unwrap_err();
        assert!(error.code() == Code::InvalidArgument && error.message().starts_with(field), "{error}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_range_moves_addresses_with_their_sharers_and_ports() {
    let node = Node::start().await;
    let mut pools = AddressPoolsClient::new(node.channel.clone());
    let request = with_token(&node.admin, pool_request("office", "10.0.0.200", "10.0.0.203"));
    pools.create_address_pool(request).await.unwrap();
    let spec = |name: &str, address: &str, host: &str| {
        let mut spec = LoadBalancerSpec { vip_address: named(address), ..balancer_spec(name, 80, 1) };
        let names = vec![host.to_owned()];
        spec.listeners[0].host_names = (!host.is_empty()).then_some(v1::HostNames { names });
        spec
    };
    for (name, address, host) in [
        ("plain", "10.0.0.200", ""),
        ("shop", "10.0.0.201", "shop.example"),
        ("blog", "10.0.0.201", "blog.example"),
        ("manual", "10.7.0.10", ""),
    ] {
        node.create(&node.admin, spec(name, address, host)).await.unwrap();
    }
    let change = |last: &str| {
        let request = v1::ChangeAddressPoolRequest {
            name: "office".to_owned(),
            first_address: "10.7.0.10".to_owned(),
            last_address: last.to_owned(),
            ..Default::default()
        };
        with_token(&node.admin, request)
    };

    let error = pools.change_address_pool(change("10.7.0.11")).await.unwrap_err();
    let mut moves = Vec::new();
    loop {
        let response = pools.change_address_pool(change("10.7.0.12")).await.unwrap().into_inner();
        moves.extend(response.moves);
        if response.remaining == 0 {
            break;
        }
    }

    assert_eq!(error.code(), Code::FailedPrecondition, "{error}");
    let moves = moves.iter().map(|moved| format!("{} {}", moved.load_balancer_name, moved.new_address));
    assert_eq!(moves.collect::<Vec<_>>(), ["plain 10.7.0.12", "shop 10.7.0.11", "blog 10.7.0.11"]);
    let pooled = LoadBalancerSpec { address_pool: "office".to_owned(), ..LoadBalancerSpec::default() };
    assert_eq!(node.create(&node.admin, pooled).await.unwrap_err().code(), Code::ResourceExhausted);
    let listener = v1::CreateListenerRequest {
        load_balancer: "plain".to_owned(),
        spec: Some(ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() }),
        ..Default::default()
    };
    let error = node.listeners().create_listener(with_token(&node.admin, listener)).await.unwrap_err();
    assert_eq!(error.code(), Code::AlreadyExists, "{error}");
    // No node held the old addresses, so they and their ports are free.
    let request = with_token(&node.admin, pool_request("again", "10.0.0.200", "10.0.0.203"));
    pools.create_address_pool(request).await.unwrap();
    node.create(&node.admin, spec("next", "10.0.0.200", "")).await.unwrap();
    for name in ["plain", "shop", "blog", "manual"] {
        let request = v1::DeleteLoadBalancerRequest {
            load_balancer: name.to_owned(),
            cascade: true,
            ..Default::default()
        };
        node.balancers().delete_load_balancer(with_token(&node.admin, request)).await.unwrap();
    }
    let request = v1::DeleteAddressPoolRequest { name: "office".to_owned() };
    pools.delete_address_pool(with_token(&node.admin, request)).await.unwrap();
    node.stop().await;
}
