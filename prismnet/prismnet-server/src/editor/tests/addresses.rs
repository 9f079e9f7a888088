//! Tests of address allocation.

use std::{collections::BTreeSet, net::IpAddr};

use prismnet_proto::v1::{AllowedAddress, AllowedAddresses, FixedIpSpec, FixedIpSpecs, Ipv6Mode, RouterSpec};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::*;
use crate::metadata::records::FixedAddress;

fn shared() -> NetworkSpec {
    NetworkSpec { shared: Some(true), ..NetworkSpec::default() }
}

fn port_with_address(address: &str) -> PortSpec {
    let fixed_ip = FixedIpSpec { address: address.to_owned(), ..FixedIpSpec::default() };
    PortSpec { fixed_ips: Some(FixedIpSpecs { fixed_ips: vec![fixed_ip] }), ..PortSpec::default() }
}

/// Half of the clients use separate projects, so only the address keys make their commits conflict.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_allocations_are_unique() {
    let cloud = Cloud::new().await;
    let editors = [(); 3].map(|()| cloud.editor());
    let (id, _) = network(&editors[0], "office", &shared(), &["10.0.0.0/26"]).await;
    for round in 0..2 {
        let mut clients = JoinSet::new();
        for client in 0..64_usize {
            let editor = editors[client % editors.len()].clone();
            let project = if client % 2 == 0 { "office".to_owned() } else { format!("shop-{client}") };
            clients.spawn(async move {
                let result = port(&editor, &project, id).await;
                (project, result)
            });
        }
        let mut addresses = BTreeSet::new();
        let mut ports = Vec::new();
        let mut rejections = 0;
        while let Some(client) = clients.join_next().await {
            match client.unwrap() {
                (project, Ok((port, record))) => {
                    assert!(addresses.insert(record.addresses[0].address), "{record:?} in round {round}");
                    ports.push((project, port));
                }
                (_, Err(EditError::SubnetExhausted { subnet })) => {
                    assert_eq!(subnet.to_string(), "10.0.0.0/26");
                    rejections += 1;
                }
                (project, Err(error)) => panic!("{project}: {error}"),
            }
        }
        // All but the network, gateway and broadcast addresses.
        assert_eq!((addresses.len(), rejections), (61, 3));
        assert!(addresses.contains(&"10.0.0.62".parse::<IpAddr>().unwrap()));
        for (project, id) in ports {
            edit(&editors[1], &project, &DeletePort { id, expected: Version::ABSENT }).await.unwrap();
        }
    }
    edit(&editors[2], "office", &DeleteNetwork { id, expected: Version::ABSENT }).await.unwrap();
}

/// Allocation must be correct even with an empty or stale cache.
#[tokio::test(flavor = "multi_thread")]
async fn exhaustion_is_determined_by_store_not_cache() {
    let cloud = Cloud::new().await;
    let uncached = Editor::new(cloud.store.clone(), AddressCache::default());
    let (id, _) = network(&uncached, "shop", &NetworkSpec::default(), &["10.0.0.0/29"]).await;
    let mut ports = Vec::new();
    for _ in 0..5 {
        ports.push(port(&uncached, "shop", id).await.unwrap());
    }
    let error = port(&uncached, "shop", id).await.unwrap_err();
    assert_eq!(error.to_string(), "the subnet 10.0.0.0/29 has no address left");
    let (deleted, record) = ports.remove(3);
    edit(&uncached, "shop", &DeletePort { id: deleted, expected: Version::ABSENT }).await.unwrap();
    let (_, next) = port(&uncached, "shop", id).await.unwrap();
    assert_eq!(next.addresses, record.addresses);
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_tracks_other_processes_allocations() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let observer = cloud.editor();
    let (id, _) = network(&editor, "shop", &NetworkSpec::default(), &["10.0.0.0/24"]).await;
    let (port, record) = port(&editor, "shop", id).await.unwrap();
    let FixedAddress { subnet, address } = record.addresses[0];
    let is_free = || observer.address_cache.pick_free(subnet, &[(address, address)], |_| false).is_some();
    let until = async |expected: bool| {
        while is_free() != expected {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, until(false)).await.unwrap();
    edit(&editor, "shop", &DeletePort { id: port, expected: Version::ABSENT }).await.unwrap();
    timeout(TIMEOUT, until(true)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn port_gets_one_address_per_family_and_slaac_subnet() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let slaac = |cidr| SubnetSpec { ipv6_mode: Ipv6Mode::Slaac.into(), ..subnet(cidr) };
    let first = slaac("fd00:1::/64");
    let second = slaac("fd00:2::/64");
    let subnets = [first, subnet("10.0.0.0/24"), subnet("10.0.1.0/24"), second, subnet("fd00:3::/64")];
    let create = CreateNetwork { spec: &NetworkSpec::default(), subnets: &subnets };
    let (id, _, _) = edit(&editor, "shop", &create).await.unwrap();
    let spec = PortSpec { mac_address: Some("52:54:00:12:34:56".to_owned()), ..PortSpec::default() };
    let create = CreatePort { network: id, spec: &spec, binding: None };
    let (port, record) = edit(&editor, "shop", &create).await.unwrap();
    let [ipv4, managed, first, second] = record.addresses[..] else { panic!("{record:?}") };
    assert!(ipv4.address.is_ipv4() && managed.address.to_string().starts_with("fd00:3::"));
    let slaac_addresses = [first, second].map(|fixed_ip| fixed_ip.address.to_string());
    assert_eq!(slaac_addresses, ["fd00:1::5054:ff:fe12:3456", "fd00:2::5054:ff:fe12:3456"]);
    let error = edit_error(&editor, "shop", &create).await;
    assert_eq!(error, "a port of the network has the MAC address 52:54:00:12:34:56 already");

    // A new MAC address changes the SLAAC addresses.
    let spec = PortSpec { mac_address: Some("52:54:00:00:00:01".to_owned()), ..PortSpec::default() };
    let update = UpdatePort { id: port, spec: &spec, expected: Version::ABSENT };
    let changed = edit(&editor, "shop", &update).await.unwrap();
    assert_eq!(changed.addresses[..2], [ipv4, managed]);
    assert_eq!(changed.addresses[2].address.to_string(), "fd00:1::5054:ff:fe00:1");
    edit(&editor, "shop", &create).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn requested_address_is_allocated_or_rejected_with_reason() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (id, _) = network(&editor, "shop", &NetworkSpec::default(), &["10.0.0.0/24"]).await;
    let spec = port_with_address("10.0.0.5");
    let create = CreatePort { network: id, spec: &spec, binding: None };
    let (first, _) = edit(&editor, "shop", &create).await.unwrap();
    assert_eq!(edit_error(&editor, "shop", &create).await, "10.0.0.5 is already in use in the network");
    for (invalid, reason) in
        [("10.0.0.255", "accepted: 10.0.0.1 to 10.0.0.254"), ("10.0.1.5", "accepted: one of 10.0.0.0/24")]
    {
        let error = edit_error(
            &editor,
            "shop",
            &CreatePort { network: id, spec: &port_with_address(invalid), binding: None },
        )
        .await;
        assert!(error.starts_with("fixed_ips[0].address: ") && error.contains(reason), "{error}");
    }
    // A request for any address keeps the current one.
    for (spec, expected) in [(port_with_address(""), "10.0.0.5"), (port_with_address("10.0.0.6"), "10.0.0.6")]
    {
        let update = UpdatePort { id: first, spec: &spec, expected: Version::ABSENT };
        let changed = edit(&editor, "shop", &update).await.unwrap();
        assert_eq!(changed.addresses[0].address.to_string(), expected);
    }
    edit(&editor, "shop", &create).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_owning_project_may_hold_gateway_address() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (id, subnets) = network(&editor, "office", &shared(), &["10.0.0.0/24"]).await;
    let spec = port_with_address("10.0.0.1");
    let create = CreatePort { network: id, spec: &spec, binding: None };
    assert!(edit_error(&editor, "shop", &create).await.contains("this is the gateway's"));
    edit(&editor, "office", &create).await.unwrap();

    let guest = CreatePort { network: id, spec: &port_with_address("10.0.0.9"), binding: None };
    edit(&editor, "shop", &guest).await.unwrap();
    let with_gateway =
        |gateway: &str| SubnetSpec { gateway: Some(gateway.to_owned()), ..SubnetSpec::default() };
    let taken = with_gateway("10.0.0.9");
    let free = with_gateway("10.0.0.8");
    let update = |spec| UpdateSubnet { id: subnets[0].0, spec, expected: Version::ABSENT };
    assert_eq!(
        edit_error(&editor, "office", &update(&taken)).await,
        "10.0.0.9 is already in use in the network"
    );
    edit(&editor, "office", &update(&free)).await.unwrap();
    let create = CreateRouter { spec: &RouterSpec::default(), subnets: &[subnets[0].0.to_string()] };
    edit(&editor, "office", &create).await.unwrap();
    assert!(edit_error(&editor, "office", &update(&taken)).await.contains("in use by a router's port"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_relax_port_security_in_foreign_network() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (id, _) = network(&editor, "office", &shared(), &["10.0.0.0/24"]).await;
    let pair = AllowedAddress { address: "10.0.0.9".to_owned(), ..AllowedAddress::default() };
    let pairs = Some(AllowedAddresses { addresses: vec![pair] });
    let paired = PortSpec { allowed_addresses: pairs, ..PortSpec::default() };
    let unsecured = PortSpec { port_security_enabled: Some(false), ..PortSpec::default() };
    for (spec, field) in [(paired, "allowed_addresses: "), (unsecured, "port_security_enabled: ")] {
        let create = CreatePort { network: id, spec: &spec, binding: None };
        let error = editor.edit("shop", &author(false), &create).await.unwrap_err().to_string();
        assert!(error.starts_with(field), "{error}");
        editor.edit("office", &author(false), &create).await.unwrap();
        let (port, _) = edit(&editor, "shop", &create).await.unwrap();
        // The operator's setting does not block the project's unrelated updates.
        let no_change = PortSpec::default();
        let update = UpdatePort { id: port, spec: &no_change, expected: Version::ABSENT };
        editor.edit("shop", &author(false), &update).await.unwrap();
    }
}
