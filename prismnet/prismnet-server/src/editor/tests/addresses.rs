//! Who gets which address.

use std::{collections::BTreeSet, net::IpAddr};

use prismnet_proto::v1::{AllowedAddress, AllowedAddresses, FixedIpSpec, FixedIpSpecs, Ipv6Mode, RouterSpec};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::*;
use crate::metadata::records::AddressOfPort;

fn shared() -> NetworkSpec {
    NetworkSpec { shared: Some(true), ..NetworkSpec::default() }
}

fn wish(address: &str) -> PortSpec {
    let wish = FixedIpSpec { address: address.to_owned(), ..FixedIpSpec::default() };
    PortSpec { fixed_ips: Some(FixedIpSpecs { fixed_ips: vec![wish] }), ..PortSpec::default() }
}

/// Half of the clients work in projects of their own, where nothing but the addresses themselves keeps them apart.
#[tokio::test(flavor = "multi_thread")]
async fn many_who_fight_for_a_small_subnet_get_each_address_once() {
    let cloud = Cloud::new().await;
    let editors = [(); 3].map(|()| cloud.editor());
    let (id, _) = network(&editors[0], "office", &shared(), &["10.0.0.0/26"]).await;
    for round in 0..2 {
        let mut clients = JoinSet::new();
        for client in 0..64_usize {
            let editor = editors[client % editors.len()].clone();
            let project = if client % 2 == 0 { "office".to_owned() } else { format!("shop-{client}") };
            clients.spawn(async move {
                let made = port(&editor, &project, id).await;
                (project, made)
            });
        }
        let (mut addresses, mut ports, mut refused) = (BTreeSet::new(), Vec::new(), 0);
        while let Some(client) = clients.join_next().await {
            match client.unwrap() {
                (project, Ok((port, record))) => {
                    assert!(addresses.insert(record.addresses[0].address), "{record:?} in round {round}");
                    ports.push((project, port));
                }
                (_, Err(EditError::NoneLeft { subnet })) => {
                    assert_eq!(subnet.to_string(), "10.0.0.0/26");
                    refused += 1;
                }
                (project, Err(error)) => panic!("{project}: {error}"),
            }
        }
        // All but the gateway's, the first one and the last one.
        assert_eq!((addresses.len(), refused), (61, 3));
        assert!(addresses.contains(&"10.0.0.62".parse::<IpAddr>().unwrap()));
        for (project, id) in ports {
            edit(&editors[1], &project, &DeletePort { id, expected: Version::ABSENT }).await.unwrap();
        }
    }
    edit(&editors[2], "office", &DeleteNetwork { id, expected: Version::ABSENT }).await.unwrap();
}

/// What this process knows of addresses may be as old as it likes.
#[tokio::test(flavor = "multi_thread")]
async fn subnet_is_full_when_the_store_says_so() {
    let cloud = Cloud::new().await;
    let ignorant = Editor::new(cloud.store.clone(), AddressCache::default());
    let (id, _) = network(&ignorant, "shop", &NetworkSpec::default(), &["10.0.0.0/29"]).await;
    let mut ports = Vec::new();
    for _ in 0..5 {
        ports.push(port(&ignorant, "shop", id).await.unwrap());
    }
    let refused = port(&ignorant, "shop", id).await.unwrap_err();
    assert_eq!(refused.to_string(), "the subnet 10.0.0.0/29 has no address left");
    let (gone, record) = ports.remove(3);
    edit(&ignorant, "shop", &DeletePort { id: gone, expected: Version::ABSENT }).await.unwrap();
    let (_, next) = port(&ignorant, "shop", id).await.unwrap();
    assert_eq!(next.addresses, record.addresses);
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_that_others_give_and_take_back_become_known() {
    let cloud = Cloud::new().await;
    let [one, other] = [(); 2].map(|()| cloud.editor());
    let (id, _) = network(&one, "shop", &NetworkSpec::default(), &["10.0.0.0/24"]).await;
    let (port, record) = port(&one, "shop", id).await.unwrap();
    let AddressOfPort { subnet, address } = record.addresses[0];
    let is_free = || other.known.free(subnet, &[(address, address)], |_| false).is_some();
    let until = async |expected: bool| {
        while is_free() != expected {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, until(false)).await.unwrap();
    edit(&one, "shop", &DeletePort { id: port, expected: Version::ABSENT }).await.unwrap();
    timeout(TIMEOUT, until(true)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn port_has_an_address_of_each_family_and_all_that_its_guest_makes() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let slaac = |cidr| SubnetSpec { ipv6_mode: Ipv6Mode::Slaac.into(), ..subnet(cidr) };
    let [first, second] = ["fd00:1::/64", "fd00:2::/64"].map(slaac);
    let subnets = [first, subnet("10.0.0.0/24"), subnet("10.0.1.0/24"), second, subnet("fd00:3::/64")];
    let create = CreateNetwork { spec: &NetworkSpec::default(), subnets: &subnets };
    let (id, _, _) = edit(&editor, "shop", &create).await.unwrap();
    let spec = PortSpec { mac_address: Some("52:54:00:12:34:56".to_owned()), ..PortSpec::default() };
    let create = CreatePort { network: id, spec: &spec, binding: None };
    let (port, record) = edit(&editor, "shop", &create).await.unwrap();
    let [ipv4, told, first, second] = record.addresses[..] else { panic!("{record:?}") };
    assert!(ipv4.address.is_ipv4() && told.address.to_string().starts_with("fd00:3::"));
    let made = [first, second].map(|own| own.address.to_string());
    assert_eq!(made, ["fd00:1::5054:ff:fe12:3456", "fd00:2::5054:ff:fe12:3456"]);
    let taken = refusal(&editor, "shop", &create).await;
    assert_eq!(taken, "a port of the network has the MAC address 52:54:00:12:34:56 already");

    // The guest makes another address of another MAC address.
    let spec = PortSpec { mac_address: Some("52:54:00:00:00:01".to_owned()), ..PortSpec::default() };
    let update = UpdatePort { id: port, spec: &spec, expected: Version::ABSENT };
    let changed = edit(&editor, "shop", &update).await.unwrap();
    assert_eq!(changed.addresses[..2], [ipv4, told]);
    assert_eq!(changed.addresses[2].address.to_string(), "fd00:1::5054:ff:fe00:1");
    edit(&editor, "shop", &create).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn address_that_is_wished_for_is_granted_or_refused_with_the_reason() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (id, _) = network(&editor, "shop", &NetworkSpec::default(), &["10.0.0.0/24"]).await;
    let spec = wish("10.0.0.5");
    let create = CreatePort { network: id, spec: &spec, binding: None };
    let (first, _) = edit(&editor, "shop", &create).await.unwrap();
    assert_eq!(refusal(&editor, "shop", &create).await, "10.0.0.5 is already in use in the network");
    for (wrong, reason) in
        [("10.0.0.255", "accepted: 10.0.0.1 to 10.0.0.254"), ("10.0.1.5", "accepted: one of 10.0.0.0/24")]
    {
        let refused =
            refusal(&editor, "shop", &CreatePort { network: id, spec: &wish(wrong), binding: None }).await;
        assert!(refused.starts_with("fixed_ips[0].address: ") && refused.contains(reason), "{refused}");
    }
    // It keeps the one that it has when any will do.
    for (spec, expected) in [(wish(""), "10.0.0.5"), (wish("10.0.0.6"), "10.0.0.6")] {
        let update = UpdatePort { id: first, spec: &spec, expected: Version::ABSENT };
        let changed = edit(&editor, "shop", &update).await.unwrap();
        assert_eq!(changed.addresses[0].address.to_string(), expected);
    }
    edit(&editor, "shop", &create).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_is_a_port_of_the_networks_own_project() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (id, subnets) = network(&editor, "office", &shared(), &["10.0.0.0/24"]).await;
    let spec = wish("10.0.0.1");
    let create = CreatePort { network: id, spec: &spec, binding: None };
    assert!(refusal(&editor, "shop", &create).await.contains("this is the gateway's"));
    edit(&editor, "office", &create).await.unwrap();

    let guest = CreatePort { network: id, spec: &wish("10.0.0.9"), binding: None };
    edit(&editor, "shop", &guest).await.unwrap();
    let at = |gateway: &str| SubnetSpec { gateway: Some(gateway.to_owned()), ..SubnetSpec::default() };
    let [taken, free] = ["10.0.0.9", "10.0.0.8"].map(at);
    let update = |spec| UpdateSubnet { id: subnets[0].0, spec, expected: Version::ABSENT };
    assert_eq!(
        refusal(&editor, "office", &update(&taken)).await,
        "10.0.0.9 is already in use in the network"
    );
    edit(&editor, "office", &update(&free)).await.unwrap();
    let create = CreateRouter { spec: &RouterSpec::default(), subnets: &[subnets[0].0.to_string()] };
    edit(&editor, "office", &create).await.unwrap();
    assert!(refusal(&editor, "office", &update(&taken)).await.contains("in use by a router's port"));
}

#[tokio::test(flavor = "multi_thread")]
async fn port_in_a_network_of_another_project_sends_as_nobody_else() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let (id, _) = network(&editor, "office", &shared(), &["10.0.0.0/24"]).await;
    let other = AllowedAddress { address: "10.0.0.9".to_owned(), ..AllowedAddress::default() };
    let others = Some(AllowedAddresses { addresses: vec![other] });
    let paired = PortSpec { allowed_addresses: others, ..PortSpec::default() };
    let loose = PortSpec { port_security_enabled: Some(false), ..PortSpec::default() };
    for (spec, field) in [(paired, "allowed_addresses: "), (loose, "port_security_enabled: ")] {
        let create = CreatePort { network: id, spec: &spec, binding: None };
        let refused = editor.edit("shop", &author(false), &create).await.unwrap_err().to_string();
        assert!(refused.starts_with(field), "{refused}");
        editor.edit("office", &author(false), &create).await.unwrap();
        let (port, _) = edit(&editor, "shop", &create).await.unwrap();
        // What an operator has allowed stays when the project changes something else.
        let same = PortSpec::default();
        let update = UpdatePort { id: port, spec: &same, expected: Version::ABSENT };
        editor.edit("shop", &author(false), &update).await.unwrap();
    }
}
