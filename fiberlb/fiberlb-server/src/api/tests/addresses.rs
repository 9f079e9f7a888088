//! Address pools, and load balancers that get their addresses.

use std::collections::BTreeSet;

use fiberlb_proto::v1::address_pools_client::AddressPoolsClient;
use tokio::task::JoinSet;

use super::*;

fn office(name: &str, first: &str, last: &str) -> v1::CreateAddressPoolRequest {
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
async fn address_of_a_pool_is_given_out_once() {
    let node = Node::start().await;
    let [_, (eve, _), (max, _)] = &*MEMBERS;
    let mut pools = AddressPoolsClient::new(node.channel.clone());
    let request = by(&node.admin, office("office", "10.0.0.200", "10.0.0.203"));
    pools.create_address_pool(request).await.unwrap();
    let request = by(&node.admin, office("other", "10.0.0.203", "10.0.0.210"));
    assert_eq!(pools.create_address_pool(request).await.unwrap_err().code(), Code::AlreadyExists);

    let wanted = || LoadBalancerSpec { address_pool: "office".to_owned(), ..LoadBalancerSpec::default() };
    let mut creates = JoinSet::new();
    for token in [eve, max, eve, max, eve] {
        let request = v1::CreateLoadBalancerRequest { spec: Some(wanted()), ..Default::default() };
        let (mut balancers, request) = (node.balancers(), by(token, request));
        creates.spawn(async move { balancers.create_load_balancer(request).await });
    }
    let (made, refused): (Vec<_>, Vec<_>) = creates.join_all().await.into_iter().partition(Result::is_ok);
    let made: Vec<_> = made.into_iter().map(|made| made.unwrap().into_inner()).collect();
    let addresses: BTreeSet<&str> = made.iter().map(|made| made.vip_address.as_str()).collect();
    assert_eq!(addresses.len(), 4, "{addresses:?}");
    assert_eq!(refused[0].as_ref().unwrap_err().code(), Code::ResourceExhausted);

    let taken = LoadBalancerSpec { vip_address: named("10.0.0.200"), ..LoadBalancerSpec::default() };
    assert_eq!(node.create(&node.admin, taken).await.unwrap_err().code(), Code::AlreadyExists);
    let delete = || by(&node.admin, v1::DeleteAddressPoolRequest { name: "office".to_owned() });
    assert_eq!(pools.delete_address_pool(delete()).await.unwrap_err().code(), Code::FailedPrecondition);
    for balancer in made {
        let request = v1::DeleteLoadBalancerRequest { load_balancer: balancer.id, ..Default::default() };
        node.balancers().delete_load_balancer(by(&node.admin, request)).await.unwrap();
    }
    pools.delete_address_pool(delete()).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn address_that_was_given_by_hand_is_not_given_out_again() {
    let node = Node::start().await;
    let at = |address: &str| LoadBalancerSpec { vip_address: named(address), ..LoadBalancerSpec::default() };
    let first = node.create(&node.admin, at("10.0.0.200")).await.unwrap();
    let second = node.create(&node.admin, at("10.0.0.200")).await.unwrap();
    let mut pools = AddressPoolsClient::new(node.channel.clone());
    let request = by(&node.admin, office("office", "10.0.0.200", "10.0.0.201"));
    pools.create_address_pool(request).await.unwrap();

    assert_eq!(node.create(&node.admin, at("10.0.0.200")).await.unwrap_err().code(), Code::AlreadyExists);
    let any = || LoadBalancerSpec { address_pool: "office".to_owned(), ..LoadBalancerSpec::default() };
    assert_eq!(node.create(&node.admin, any()).await.unwrap().vip_address, "10.0.0.201");
    for balancer in [first, second] {
        assert_eq!(node.create(&node.admin, any()).await.unwrap_err().code(), Code::ResourceExhausted);
        let request = v1::DeleteLoadBalancerRequest { load_balancer: balancer.id, ..Default::default() };
        node.balancers().delete_load_balancer(by(&node.admin, request)).await.unwrap();
    }
    assert_eq!(node.create(&node.admin, any()).await.unwrap().vip_address, "10.0.0.200");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_that_routers_know_need_no_interface_and_no_machines() {
    let node = Node::start().await;
    let mut pools = AddressPoolsClient::new(node.channel.clone());
    let bgp = v1::AddressAnnouncement::Bgp.into();
    let request = || v1::CreateAddressPoolRequest {
        announcement: bgp,
        interface: String::new(),
        ..office("public", "192.0.2.0", "192.0.2.15")
    };
    let created = pools.create_address_pool(by(&node.admin, request())).await.unwrap().into_inner();
    assert_eq!((created.announcement, created.machines.len()), (bgp, 0));
    let update = v1::UpdateAddressPoolRequest { name: "public".to_owned(), machines: Vec::new() };
    let updated = pools.update_address_pool(by(&node.admin, update)).await.unwrap().into_inner();
    assert_eq!(updated.machines.len(), 0);
    for (wrong, field) in [
        (v1::CreateAddressPoolRequest { interface: "eth0".to_owned(), ..request() }, "interface"),
        (v1::CreateAddressPoolRequest { announcement: 0, ..request() }, "interface"),
        (v1::CreateAddressPoolRequest { announcement: 77, ..request() }, "announcement"),
    ] {
        let refused = pools.create_address_pool(by(&node.admin, wrong)).await.unwrap_err();
        assert!(refused.code() == Code::InvalidArgument && refused.message().starts_with(field), "{refused}");
    }
    node.stop().await;
}
