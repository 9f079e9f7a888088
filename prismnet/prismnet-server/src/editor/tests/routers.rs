//! Tests of routers, floating IPs and their dependencies.

use prismnet_proto::v1::{FloatingIpSpec, Route, RouterSpec, Routes};

use super::*;
use crate::metadata::{
    owners,
    records::{FloatingIpRecord, RouterRecord},
};

/// An external network, and a project's own network with a port.
struct Topology {
    external: Uuid,
    subnet: Uuid,
    port: Uuid,
}

async fn create_topology(editor: &Editor) -> Topology {
    let spec =
        NetworkSpec { name: Some("outside".to_owned()), external: Some(true), ..NetworkSpec::default() };
    let (external, _) = network(editor, "office", &spec, &["192.0.2.0/29"]).await;
    let (internal, subnets) = network(editor, "shop", &NetworkSpec::default(), &["10.0.0.0/24"]).await;
    let (port, _) = port(editor, "shop", internal).await.unwrap();
    Topology { external, subnet: subnets[0].0, port }
}

fn with_gateway(name: &str) -> RouterSpec {
    RouterSpec { external_network: Some(name.to_owned()), ..RouterSpec::default() }
}

fn for_port(port: Uuid) -> FloatingIpSpec {
    FloatingIpSpec { port: Some(port.to_string()), ..FloatingIpSpec::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn floating_ip_requires_router_and_blocks_its_removal() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let Topology { external, subnet, port } = create_topology(&editor).await;
    let spec = for_port(port);
    let create = CreateFloatingIp { spec: &spec };
    let error = edit_error(&editor, "shop", &create).await;
    assert!(error.contains("a subnet that one of the project's routers connects"), "{error}");

    let subnets = [subnet.to_string()];
    let (router, record) =
        edit(&editor, "shop", &CreateRouter { spec: &with_gateway("outside"), subnets: &subnets })
            .await
            .unwrap();
    let interface: Stored<PortRecord> =
        editor.object(Kind::Port, "shop", record.interfaces[&subnet]).await.unwrap();
    assert_eq!(interface.record.addresses[0].address.to_string(), "10.0.0.1");
    assert_eq!(interface.record.device_id, router.to_string());
    let (id, created) = edit(&editor, "shop", &create).await.unwrap();
    assert_eq!(created.target.map(|target| (target.port, target.router)), Some((port, router)));
    assert_eq!(editor.resolve_id(Kind::FloatingIp, "shop", &created.address.to_string()).await.unwrap(), id);

    let before = cloud.records().await;
    let delete = DeleteNetwork { id: external, expected: Version::ABSENT };
    let error = edit_error(&editor, "office", &delete).await;
    assert_eq!(error, "the network is in use by another project's floating IP");
    let in_use = format!("in use by floating IP {id}");
    for error in [
        edit_error(&editor, "shop", &create).await,
        edit_error(&editor, "shop", &DisconnectSubnet { router, subnet }).await,
        edit_error(
            &editor,
            "shop",
            &UpdateRouter { id: router, spec: &with_gateway(""), expected: Version::ABSENT },
        )
        .await,
        edit_error(&editor, "shop", &DeletePort { id: created.holder, expected: Version::ABSENT }).await,
    ] {
        assert!(error.contains(&in_use), "{error}");
    }
    let delete = DeletePort { id: interface.id, expected: Version::ABSENT };
    assert!(edit_error(&editor, "shop", &delete).await.contains("disconnect the subnet from it"));
    assert_eq!(cloud.records().await, before);

    edit(&editor, "shop", &DeletePort { id: port, expected: Version::ABSENT }).await.unwrap();
    let remaining: Stored<FloatingIpRecord> = editor.object(Kind::FloatingIp, "shop", id).await.unwrap();
    assert_eq!(remaining.record.target, None);
    edit(&editor, "shop", &DisconnectSubnet { router, subnet }).await.unwrap();
    edit(&editor, "shop", &DeleteRouter { id: router, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "shop", &DeleteFloatingIp { id, expected: Version::ABSENT }).await.unwrap();
    edit(&editor, "office", &DeleteNetwork { id: external, expected: Version::ABSENT }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn router_rejects_overlapping_subnets_and_unreachable_next_hops() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let Topology { external, subnet, .. } = create_topology(&editor).await;
    let (_, overlapping) =
        network(&editor, "shop", &NetworkSpec::default(), &["10.0.0.0/16", "192.0.2.0/24"]).await;
    let create = CreateRouter { spec: &with_gateway("outside"), subnets: &[] };
    let (router, record) = edit(&editor, "shop", &create).await.unwrap();
    let connect = |subnet| ConnectSubnet { router, subnet, port: None };
    edit(&editor, "shop", &connect(subnet)).await.unwrap();
    for (subnet, _) in &overlapping {
        let error = edit_error(&editor, "shop", &connect(*subnet)).await;
        assert!(error.contains("overlaps"), "{error}");
    }
    assert_eq!(
        edit_error(&editor, "shop", &connect(subnet)).await,
        format!("the subnet is in use by router {router}")
    );
    assert!(record.outside.is_some_and(|gateway| gateway.network == external && gateway.translates));

    let via = |next_hop: &str| {
        let route = Route { destination: "10.9.0.0/16".to_owned(), next_hop: next_hop.to_owned() };
        RouterSpec { routes: Some(Routes { routes: vec![route] }), ..RouterSpec::default() }
    };
    let unreachable = via("10.1.0.5");
    let reachable = via("10.0.0.5");
    let update = |spec| UpdateRouter { id: router, spec, expected: Version::ABSENT };
    let error = edit_error(&editor, "shop", &update(&unreachable)).await;
    assert!(error.starts_with("routes[0].next_hop: 10.1.0.5"), "{error}");
    edit(&editor, "shop", &update(&reachable)).await.unwrap();
    let error = edit_error(&editor, "shop", &DisconnectSubnet { router, subnet }).await;
    assert_eq!(error, "the subnet is in use by route 10.9.0.0/16; remove that from the router first");
}

#[tokio::test(flavor = "multi_thread")]
async fn router_adopts_port_and_changes_external_address() {
    let cloud = Cloud::new().await;
    let editor = cloud.editor();
    let Topology { subnet, port, .. } = create_topology(&editor).await;
    let spec = RouterSpec { external_address: Some("192.0.2.5".to_owned()), ..with_gateway("outside") };
    let (id, record) = edit(&editor, "shop", &CreateRouter { spec: &spec, subnets: &[] }).await.unwrap();
    let address = |record: &RouterRecord| record.outside.as_ref().unwrap().address.to_string();
    assert_eq!(address(&record), "192.0.2.5");
    let connect = ConnectSubnet { router: id, subnet, port: Some(port) };
    assert_eq!(edit(&editor, "shop", &connect).await.unwrap().interfaces[&subnet], port);
    let adopted: Stored<PortRecord> = editor.object(Kind::Port, "shop", port).await.unwrap();
    assert_eq!((adopted.record.device_owner.as_str(), adopted.record.is_guarded), (owners::INTERFACE, false));

    let spec = RouterSpec { external_address: Some("192.0.2.6".to_owned()), ..RouterSpec::default() };
    let update = UpdateRouter { id, spec: &spec, expected: Version::ABSENT };
    assert_eq!(address(&edit(&editor, "shop", &update).await.unwrap()), "192.0.2.6");
    let spec = FloatingIpSpec { address: "192.0.2.5".to_owned(), ..FloatingIpSpec::default() };
    edit(&editor, "shop", &CreateFloatingIp { spec: &spec }).await.unwrap();
    let spec = RouterSpec { external_address: Some("192.0.2.5".to_owned()), ..RouterSpec::default() };
    let update = UpdateRouter { id, spec: &spec, expected: Version::ABSENT };
    assert!(edit_error(&editor, "shop", &update).await.contains("192.0.2.5 is already in use"));
    let clear_gateway = UpdateRouter { id, spec: &with_gateway(""), expected: Version::ABSENT };
    assert_eq!(edit(&editor, "shop", &clear_gateway).await.unwrap().outside, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn router_does_not_take_physical_gateway_address() {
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
