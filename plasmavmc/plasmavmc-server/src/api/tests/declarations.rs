//! Declared calls and dry runs.

use photon_records::declarations::{
    Checker, PATH_PREFIX, digest,
    v1::{Call, CheckCallRequest, Declaration, Inquiry, declarations_client::DeclarationsClient},
};
use plasmavmc_proto::v1::instances_client::InstancesClient;

use super::*;

fn declared<T>(token: &Token, declaration: &Declaration, message: T) -> tonic::Request<T> {
    let mut request = with_token(token, message);
    declaration.attach(&mut request);
    request
}

async fn check(checker: &mut Checker, call: &Call) -> Result<(), Status> {
    checker.check(call.clone().into()).await.unwrap().status()
}

fn new_volume(name: &str) -> v1::CreateVolumeRequest {
    v1::CreateVolumeRequest { name: name.to_owned(), size_bytes: GIB, ..Default::default() }
}

/// The node has memory for one such instance.
fn large_instance(name: &str) -> CreateInstanceRequest {
    CreateInstanceRequest { memory_mib: 5_120, user_data: b"secret".to_vec(), ..boot_from_volume(name, name) }
}

async fn launch_declared(server: &TestServer, name: &str) {
    server.volumes().create_volume(with_token(&server.admin, new_volume(name))).await.unwrap();
    let mut instances = InstancesClient::with_origin(server.channel.clone(), PATH_PREFIX.parse().unwrap());
    let request = declared(&server.admin, &Declaration::new("shop", name), large_instance(name));
    instances.create_instance(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_keeps_its_declaration_and_hides_its_digest_from_viewers() {
    let server = TestServer::start().await;
    let [(viewer, _), (editor, _), _] = &*MEMBERS;
    launch_declared(&server, "web").await;
    server.set_power(editor, "web", false).await;

    for (token, expected) in [(editor, Some(digest("secret"))), (viewer, None)] {
        let resources = DeclarationsClient::new(server.channel_for(token)).resources("").await.unwrap();
        let instance = resources.iter().find(|resource| resource.kind == "instance").unwrap();
        assert_eq!(instance.declaration, Some(Declaration::new("shop", "web")));
        assert_eq!(instance.digests.get("user_data"), expected.as_ref());
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_replaces_an_instance_without_touching_ports_or_capacity() {
    let server = TestServer::start().await;
    let client = || DeclarationsClient::new(server.channel_for(&server.admin));
    launch_declared(&server, "old").await;
    let before = client().resources("").await.unwrap();
    let create = Call::new("/photon.plasmavmc.v1.Instances/CreateInstance", &large_instance("new"));
    let delete = v1::DeleteInstanceRequest { instance: "old".to_owned(), ..Default::default() };
    let delete = Call::new("/photon.plasmavmc.v1.Instances/DeleteInstance", &delete);
    let mut checker = Checker::open(client()).await.unwrap();

    check(&mut checker, &Call::new("/photon.plasmavmc.v1.Volumes/CreateVolume", &new_volume("new")))
        .await
        .unwrap();
    let (_, message) = unwrap_status(check(&mut checker, &create).await);
    assert!(message.contains("memory"), "{message}");
    for (call, expected) in [(delete, "/DeletePort"), (create, "/CreatePort")] {
        let response = checker.check(call.into()).await.unwrap();
        response.status().unwrap();
        assert!(response.network_calls[0].method.ends_with(expected), "{response:?}");
        assert_eq!(server.prismnet.port_count(), 1);
    }

    assert_eq!(client().resources("").await.unwrap(), before);
    // With the dry run's reservations in the shared cache, this placement would never finish.
    timeout(TIMEOUT, server.launch(&server.admin, "small")).await.unwrap();
    drop(checker);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_is_an_outage_only_of_a_running_instance() {
    let server = TestServer::start().await;
    launch_declared(&server, "web").await;
    let mut checker =
        Checker::open(DeclarationsClient::new(server.channel_for(&server.admin))).await.unwrap();
    let stop = v1::StopInstanceRequest { instance: "web".to_owned(), ..Default::default() };
    let mut request = CheckCallRequest::from(Call::new("/photon.plasmavmc.v1.Instances/StopInstance", &stop));
    request.inquiry = Some(Inquiry::default());

    let first = checker.check(request.clone()).await.unwrap().assessment.unwrap();
    let second = checker.check(request).await.unwrap().assessment.unwrap();

    assert_eq!(first.interruptions, []);
    assert_eq!(first.outages[0].cause, "instance web stops");
    assert_eq!(second.outages, []);
    drop(checker);
    server.stop().await;
}
