//! Tests of port management against a fake PrismNET.

pub(crate) mod prismnet;

use std::sync::Arc;

use plasmavmc_proto::v1::InterfaceSpec;
use prismnet_proto::v1::Binding;
use tokio::task::JoinSet;
use uuid::Uuid;

use self::prismnet::{FakePrismNet, serve};
use super::*;
use crate::metadata::records::NicRecord;

/// Starts a fake PrismNET with the named networks and creates a client for it.
async fn setup(names: &[&str]) -> (Arc<FakePrismNet>, Networks, JoinSet<()>) {
    let (server, api, tasks) = serve(names).await;
    let channel = Channel::from_shared(api.clone()).unwrap().connect_lazy();
    (server, Networks { channel, api, tls: ClientTls::default() }, tasks)
}

fn interface_in(network: &str) -> InterfaceSpec {
    InterfaceSpec { network: network.to_owned(), ..InterfaceSpec::default() }
}

#[tokio::test]
async fn instance_gets_a_port_in_the_only_network() {
    let (server, networks, _tasks) = setup(&["office"]).await;
    let instance = Uuid::now_v7();
    let nics = networks.create_ports("shop", instance, "web", &[]).await.unwrap();
    let port = server.port(&nics[0].port.to_string()).unwrap();
    assert_eq!((port.name.as_str(), port.dns_name.as_str()), ("web", "web"));
    assert_eq!((port.device_id, port.device_owner.as_str()), (instance.to_string(), DEVICE_OWNER));
    assert_eq!((nics.len(), nics[0].mtu, nics[0].addresses.len()), (1, 1_400, 1));
    networks.delete_ports("shop", &nics).await.unwrap();
    // Deletion is idempotent.
    networks.delete_ports("shop", &nics).await.unwrap();
    assert_eq!(server.port_count(), 0);
}

#[tokio::test]
async fn implicit_network_fails_with_zero_or_several_networks() {
    for (names, code) in [(&[][..], Code::NotFound), (&["a", "b"][..], Code::InvalidArgument)] {
        let (_server, networks, _tasks) = setup(names).await;
        let error = networks.create_ports("shop", Uuid::now_v7(), "web", &[]).await.unwrap_err();
        assert_eq!(error.code(), code);
    }
}

#[tokio::test]
async fn port_creation_is_all_or_nothing() {
    let (server, networks, _tasks) = setup(&["a", "b"]).await;
    let nics =
        networks.create_ports("shop", Uuid::now_v7(), "web", &[interface_in("a"), interface_in("b")]).await;
    let name = |nic: &NicRecord| server.port(&nic.port.to_string()).unwrap().name;
    assert_eq!(nics.unwrap().iter().map(name).collect::<Vec<_>>(), ["web", "web-2"]);
    let specs = [interface_in("a"), interface_in("nowhere")];
    let error = networks.create_ports("shop", Uuid::now_v7(), "db", &specs).await.unwrap_err();
    assert_eq!((error.code(), server.port_count()), (Code::NotFound, 2));
    // Simulate a recently deleted instance of the same name whose port still exists.
    let same_name_nics =
        networks.create_ports("shop", Uuid::now_v7(), "web", &[interface_in("a")]).await.unwrap();
    assert!(server.port(&same_name_nics[0].port.to_string()).unwrap().name.starts_with("web-"));
}

#[tokio::test]
async fn preexisting_port_outlives_its_instance() {
    let (server, networks, _tasks) = setup(&["office"]).await;
    let existing = networks.create_ports("shop", Uuid::now_v7(), "own", &[]).await.unwrap();
    let id = existing[0].port.to_string();
    server.modify_port(&id, |port| (port.device_id, port.device_owner) = Default::default());
    let specs = [InterfaceSpec { port: id.clone(), ..InterfaceSpec::default() }];
    let instance = Uuid::now_v7();
    let nics = networks.create_ports("shop", instance, "web", &specs).await.unwrap();
    assert_eq!(server.port(&id).unwrap().device_id, instance.to_string());
    let error = networks.create_ports("shop", Uuid::now_v7(), "db", &specs).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    // A previous user's late retry must not take the port away.
    networks.remove_port("shop", Uuid::now_v7(), &nics[0]).await.unwrap();
    assert_eq!(server.port(&id).unwrap().device_id, instance.to_string());
    networks.delete_ports("shop", &nics).await.unwrap();
    assert_eq!(server.port(&id).unwrap().device_id, "");
}

#[tokio::test]
async fn plug_rejects_port_bound_on_another_node() {
    let (server, networks, _tasks) = setup(&["office"]).await;
    let nics = networks.create_ports("shop", Uuid::now_v7(), "web", &[]).await.unwrap();
    let id = nics[0].port.to_string();
    let remote_binding = Binding { machine: "host-2".to_owned(), place: None };
    server.modify_port(&id, |port| port.binding = Some(remote_binding.clone()));
    let error = networks.plug("shop", &nics[0], "host-1", 1_900_000_000).await.unwrap_err();
    assert_eq!(
        (error.code(), server.port(&id).unwrap().binding),
        (Code::FailedPrecondition, Some(remote_binding))
    );
}

#[tokio::test]
async fn discarding_deletes_created_ports_and_releases_claimed_ones() {
    let (server, networks, _tasks) = setup(&["office"]).await;
    let existing = networks.create_ports("shop", Uuid::now_v7(), "own", &[]).await.unwrap();
    let claimed = existing[0].port.to_string();
    server.modify_port(&claimed, |port| (port.device_id, port.device_owner) = Default::default());
    networks.create_ports("shop", Uuid::now_v7(), "other", &[]).await.unwrap();
    let specs = [InterfaceSpec::default(), InterfaceSpec { port: claimed.clone(), ..Default::default() }];
    let instance = Uuid::now_v7();
    networks.create_ports("shop", instance, "web", &specs).await.unwrap();

    for port in networks.ports_of("shop", instance).await.unwrap() {
        networks.discard(&port).await.unwrap();
    }

    assert_eq!(server.port_count(), 2);
    assert_eq!(server.port(&claimed).unwrap().device_id, "");
}

#[tokio::test]
async fn unreachable_prismnet_error_includes_url() {
    let api = format!("http://{}", photon_testkit::free_address());
    let channel = Channel::from_shared(api.clone()).unwrap().connect_lazy();
    let networks = Networks { channel, api, tls: ClientTls::default() };
    let error = networks.create_ports("shop", Uuid::now_v7(), "web", &[]).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.message().starts_with("PrismNET is unreachable at http://"), "{error:?}");
}
