//! Routers, floating IPs, and what they need.

use prismnet_proto::v1::{FloatingIpSpec, Route, RouterSpec, Routes};

use super::*;
use crate::metadata::{
    owners,
    records::{FloatingIpRecord, RouterRecord},
};

/// An external network, and a project's own network with a port.
struct Site {
    external: Uuid,
    subnet: Uuid,
    port: Uuid,
}

async fn site(editor: &Editor) -> Site {
    let spec =
        NetworkSpec { name: Some("outside".to_owned()), external: Some(true), ..NetworkSpec::default() };
    let (external, _) = network(editor, "office", &spec, &["192.0.2.0/29"]).await;
    let (inside, subnets) = network(editor, "shop", &NetworkSpec::default(), &["10.0.0.0/24"]).await;
    let (port, _) = port(editor, "shop", inside).await.unwrap();
    Site { external, subnet: subnets[0].0, port }
}

fn outside(named: &str) -> RouterSpec {
    RouterSpec { external_network: Some(named.to_owned()), ..RouterSpec::default() }
}

fn for_port(port: Uuid) -> FloatingIpSpec {
    FloatingIpSpec { port: Some(port.to_string()), ..FloatingIpSpec::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn floating_ip_finds_its_router_and_holds_on_to_it() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let Site { external, subnet, port } = site(&editor).await;
    let spec = for_port(port);
    let create = CreateFloatingIp { spec: &spec };
    let refused = refusal(&editor, "shop", &create).await;
    assert!(refused.contains("a subnet that one of the project's routers connects"), "{refused}");

    let subnets = [subnet.to_string()];
    let (router, record) =
        edit(&editor, "shop", &CreateRouter { spec: &outside("outside"), subnets: &subnets }).await.unwrap();
    let interface: Stored<PortRecord> =
        editor.object(Kind::Port, "shop", record.interfaces[&subnet]).await.unwrap();
    assert_eq!(interface.record.addresses[0].address.to_string(), "10.0.0.1");
    assert_eq!(interface.record.device_id, router.to_string());
    let (id, made) = edit(&editor, "shop", &create).await.unwrap();
    assert_eq!(made.target.map(|target| (target.port, target.router)), Some((port, router)));
    assert_eq!(editor.id(Kind::FloatingIp, "shop", &made.address.to_string()).await.unwrap(), id);

    let before = cloud.records().await;
    let delete = DeleteNetwork { id: external, expected: Version::ABSENT };
    let refused = refusal(&editor, "office", &delete).await;
    assert_eq!(refused, "the network is in use by another project's floating IP");
    let needed = format!("in use by floating IP {id}");
    for refused in [
        refusal(&editor, "shop", &create).await,
        refusal(&editor, "shop", &DisconnectSubnet { router, subnet }).await,
        refusal(&editor, "shop", &UpdateRouter { id: router, spec: &outside(""), expected: Version::ABSENT })
            .await,
        refusal(&editor, "shop", &DeletePort { id: made.holder, expected: Version::ABSENT }).await,
    ] {
        assert!(refused.contains(&needed), "{refused}");
    }
    let delete = DeletePort { id: interface.id, expected: Version::ABSENT };
    assert!(refusal(&editor, "shop", &delete).await.contains("disconnect the subnet from it"));
    assert_eq!(cloud.records().await, before);

    edit(&editor, "shop", &DeletePort { id: port, expected: Version::ABSENT }).await.unwrap();
    let left: Stored<FloatingIpRecord> = editor.object(Kind::FloatingIp, "shop", id).await.unwrap();
    assert_eq!(left.record.target, None);
    edit(&editor, "shop", &DisconnectSubnet { router, subnet }).await.unwrap();
    edit(&editor, "shop", &DeleteRouter { id: router, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "shop", &DeleteFloatingIp { id, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "office", &DeleteNetwork { id: external, expected: Version::ABSENT }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn router_connects_what_has_no_addresses_in_common() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let Site { external, subnet, .. } = site(&editor).await;
    let (_, same) = network(&editor, "shop", &NetworkSpec::default(), &["10.0.0.0/16", "192.0.2.0/24"]).await;
    let create = CreateRouter { spec: &outside("outside"), subnets: &[] };
    let (router, record) = edit(&editor, "shop", &create).await.unwrap();
    let connect = |subnet| ConnectSubnet { router, subnet, port: None };
    edit(&editor, "shop", &connect(subnet)).await.unwrap();
    for (subnet, _) in &same {
        let refused = refusal(&editor, "shop", &connect(*subnet)).await;
        assert!(refused.contains("overlaps"), "{refused}");
    }
    assert_eq!(
        refusal(&editor, "shop", &connect(subnet)).await,
        format!("the subnet is in use by router {router}")
    );
    assert!(record.outside.is_some_and(|outside| outside.network == external && outside.translates));

    let via = |next_hop: &str| {
        let route = Route { destination: "10.9.0.0/16".to_owned(), next_hop: next_hop.to_owned() };
        RouterSpec { routes: Some(Routes { routes: vec![route] }), ..RouterSpec::default() }
    };
    let [astray, right] = ["10.1.0.5", "10.0.0.5"].map(via);
    let update = |spec| UpdateRouter { id: router, spec, expected: Version::ABSENT };
    let refused = refusal(&editor, "shop", &update(&astray)).await;
    assert!(refused.starts_with("routes[0].next_hop: 10.1.0.5"), "{refused}");
    edit(&editor, "shop", &update(&right)).await.unwrap();
    let refused = refusal(&editor, "shop", &DisconnectSubnet { router, subnet }).await;
    assert_eq!(refused, "the subnet is in use by route 10.9.0.0/16; remove that from the router first");
}

#[tokio::test(flavor = "multi_thread")]
async fn router_takes_over_a_port_and_moves_outside() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let Site { subnet, port, .. } = site(&editor).await;
    let spec = RouterSpec { external_address: Some("192.0.2.5".to_owned()), ..outside("outside") };
    let (id, record) = edit(&editor, "shop", &CreateRouter { spec: &spec, subnets: &[] }).await.unwrap();
    let address = |record: &RouterRecord| record.outside.as_ref().unwrap().address.to_string();
    assert_eq!(address(&record), "192.0.2.5");
    let connect = ConnectSubnet { router: id, subnet, port: Some(port) };
    assert_eq!(edit(&editor, "shop", &connect).await.unwrap().interfaces[&subnet], port);
    let taken: Stored<PortRecord> = editor.object(Kind::Port, "shop", port).await.unwrap();
    assert_eq!((taken.record.device_owner.as_str(), taken.record.is_guarded), (owners::INTERFACE, false));

    let spec = RouterSpec { external_address: Some("192.0.2.6".to_owned()), ..RouterSpec::default() };
    let update = UpdateRouter { id, spec: &spec, expected: Version::ABSENT };
    assert_eq!(address(&edit(&editor, "shop", &update).await.unwrap()), "192.0.2.6");
    let spec = FloatingIpSpec { address: "192.0.2.5".to_owned(), ..FloatingIpSpec::default() };
    edit(&editor, "shop", &CreateFloatingIp { spec: &spec }).await.unwrap();
    let spec = RouterSpec { external_address: Some("192.0.2.5".to_owned()), ..RouterSpec::default() };
    let update = UpdateRouter { id, spec: &spec, expected: Version::ABSENT };
    assert!(refusal(&editor, "shop", &update).await.contains("192.0.2.5 is already in use"));
    let closed = UpdateRouter { id, spec: &outside(""), expected: Version::ABSENT };
    assert_eq!(edit(&editor, "shop", &closed).await.unwrap().outside, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn router_is_not_the_gateway_of_the_offices_lan() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let lan = NetworkSpec { physical_network: Some("lan".to_owned()), ..NetworkSpec::default() };
    let (_, subnets) = network(&editor, "office", &lan, &["192.168.1.0/24"]).await;
    let (subnet, record) = &subnets[0];
    let create = CreateRouter { spec: &RouterSpec::default(), subnets: &[subnet.to_string()] };
    let (_, router) = edit(&editor, "office", &create).await.unwrap();
    let port: Stored<PortRecord> =
        editor.object(Kind::Port, "office", router.interfaces[subnet]).await.unwrap();
    assert_ne!(Some(port.record.addresses[0].address), record.gateway);
}
