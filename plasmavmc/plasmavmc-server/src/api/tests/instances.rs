//! Tests of the instance lifecycle, from creation to deletion.

use metadata_store::Version;

use super::*;
use crate::editor::PurgeInstance;

/// Returns the default project's usage of a resource.
async fn quota_usage(server: &TestServer, resource: &str) -> u64 {
    let mut projects = v1::projects_client::ProjectsClient::new(server.channel.clone());
    let project = projects.get_project(with_token(&server.admin, v1::GetProjectRequest::default())).await;
    let quotas = project.unwrap().into_inner().stocks;
    quotas.iter().find(|quota| quota.resource == resource).unwrap().used
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_state_follows_node_reports() {
    let server = TestServer::start().await;
    let [(viewer, _), (eve, _), _] = &*MEMBERS;
    let operation = server.launch(eve, "web").await;
    let id = operation.instance_id.as_str();
    assert_eq!((operation.kind.as_str(), operation.state()), ("create", OperationState::Running));
    let instance = operation.instance.unwrap();
    assert_eq!((instance.state(), instance.machine.as_str()), (State::Preparing, NODE_NAME));
    assert_eq!((instance.generation, instance.realized_generation), (1, 0));

    let mut updates = server.watch(viewer, &operation.id).await.unwrap();
    let first = updates.message().await.unwrap().unwrap();
    assert_eq!(first.state(), OperationState::Running);
    server.report(id, (0, GuestState::Preparing), "its image is being fetched").await;
    let next = updates.message().await.unwrap().unwrap();
    assert_eq!((next.phase.as_str(), next.percent), ("its image is being fetched", 40));
    server.report(id, (1, GuestState::Running), "").await;
    let last = updates.message().await.unwrap().unwrap();
    assert_eq!((last.state(), last.percent), (OperationState::Done, 100));
    assert_eq!(last.instance.unwrap().state(), State::Running);
    assert!(updates.message().await.unwrap().is_none(), "expected the end of the stream");

    let instance = server.instance(viewer, "web").await.unwrap();
    assert_eq!(
        (instance.state(), instance.state_since_unix_ms, instance.volumes[0].size_bytes),
        (State::Running, 5, GIB)
    );
    let stopped = server.set_power(eve, "web", false).await;
    assert_eq!((stopped.id, stopped.kind.as_str()), (format!("{id}.2"), "stop"));
    let request = v1::DeleteInstanceRequest { instance: id.to_owned(), ..Default::default() };
    let deletion =
        server.instances().delete_instance(with_token(eve, request.clone())).await.unwrap().into_inner();
    // A repeated deletion returns the same operation.
    let retry = server.instances().delete_instance(with_token(eve, request)).await.unwrap().into_inner();
    assert_eq!((&retry.id, retry.instance), (&deletion.id, deletion.instance));
    let mut updates = server.watch(eve, &deletion.id).await.unwrap();
    let deleting = updates.message().await.unwrap().unwrap().instance.unwrap();
    assert_eq!(deleting.state(), State::Deleting);

    // The node finishes deleting the instance.
    server.edit(&PurgeInstance { id: id.parse().unwrap() }).await;
    let last = updates.message().await.unwrap().unwrap();
    assert_eq!((last.state(), last.instance), (OperationState::Done, None));
    assert_eq!(unwrap_status(server.watch(eve, &deletion.id).await).0, Code::NotFound);
    assert_eq!((quota_usage(&server, "instances").await, quota_usage(&server, "volumes").await), (0, 1));
    let report =
        server.store.get(&keys::guest(NODE_NAME, id.parse().unwrap()), Version::ABSENT).await.unwrap();
    assert_eq!(report, None);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_lists_show_every_change_and_only_the_own_project() {
    let server = TestServer::start().await;
    let [_, (eve, _), (outsider, _)] = &*MEMBERS;
    let list = async |token| {
        let request = with_token(token, v1::ListInstancesRequest::default());
        server.instances().list_instances(request).await.unwrap().into_inner().instances
    };
    assert_eq!(list(eve).await, []);
    let operation = server.launch(eve, "web").await;
    let id = operation.instance_id.as_str();
    let first = list(eve).await;
    assert_eq!((first.len(), first[0].state()), (1, State::Preparing));
    assert_eq!(list(eve).await, first);
    assert_eq!(list(outsider).await, []);

    // Another API process writes to the store without this one's knowledge.
    let key = keys::object(keys::Kind::Instance, &first[0].project_id, id.parse().unwrap());
    for round in 0..20 {
        let stored = server.store.fetch(&key).await.unwrap();
        let mut record: crate::metadata::records::InstanceRecord = stored.decode().unwrap();
        record.description = round.to_string();
        let value = metadata_store::encode(&record).unwrap();
        server.store.compare_and_set(&key, stored.version, value).await.unwrap();
        assert_eq!(list(eve).await[0].description, record.description);
    }

    let mut updates = server.watch(eve, &operation.id).await.unwrap();
    server.report(id, (1, GuestState::Running), "").await;
    while updates.message().await.unwrap().is_some() {}
    assert_eq!(list(eve).await[0].state(), State::Running);

    let delete = async |key: &str| {
        let version = server.store.fetch(key).await.unwrap().version;
        server.store.compare_and_delete(key, version).await.unwrap();
    };
    delete(&keys::node(NODE_NAME)).await;
    let node_is_down = async { while list(eve).await[0].state() != State::Unknown {} };
    timeout(TIMEOUT, node_is_down).await.unwrap();

    delete(&key).await;
    assert_eq!(list(eve).await, []);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_of_a_node_that_a_recovery_has_dropped_succeeds_once() {
    let server = TestServer::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let request = v1::CreateVolumeRequest { size_bytes: GIB, ..Default::default() };
    let volume = server.volumes().create_volume(with_token(eve, request)).await.unwrap().into_inner().id;
    server.instances().create_instance(with_token(eve, boot_from_volume(&volume, "web"))).await.unwrap();
    let writes = vec![Write::Delete { key: keys::host(NODE_NAME) }];
    server.store.commit(Commit { writes, ..Commit::default() }).await.unwrap();
    let request = v1::DeleteInstanceRequest { instance: "web".to_owned(), ..Default::default() };
    server.instances().delete_instance(with_token(eve, request)).await.unwrap();
    let mut nodes = v1::machines_client::MachinesClient::new(server.channel.clone());
    let remove = || with_token(&server.admin, v1::RemoveMachineRequest { machine: NODE_NAME.to_owned() });

    nodes.remove_machine(remove()).await.unwrap();

    assert_eq!(unwrap_status(server.instance(eve, "web").await).0, Code::NotFound);
    assert_eq!(unwrap_status(nodes.remove_machine(remove()).await).0, Code::NotFound);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_removal_completes_pending_deletions() {
    let server = TestServer::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let request = v1::CreateVolumeRequest { size_bytes: GIB, ..Default::default() };
    let volume = server.volumes().create_volume(with_token(eve, request)).await.unwrap().into_inner().id;
    let operation = server
        .instances()
        .create_instance(with_token(eve, boot_from_volume(&volume, "web")))
        .await
        .unwrap()
        .into_inner();
    let mut nodes = v1::machines_client::MachinesClient::new(server.channel.clone());
    let remove = || with_token(&server.admin, v1::RemoveMachineRequest { machine: NODE_NAME.to_owned() });
    let (code, message) = unwrap_status(nodes.remove_machine(remove()).await);
    assert!(
        code == Code::FailedPrecondition && message.contains("has 1 instance, which must be deleted first"),
        "{message}"
    );
    let request = v1::DeleteInstanceRequest { instance: operation.instance_id, ..Default::default() };
    server.instances().delete_instance(with_token(eve, request)).await.unwrap();
    nodes.remove_machine(remove()).await.unwrap();
    assert_eq!(unwrap_status(server.instance(eve, "web").await).0, Code::NotFound);
    assert_eq!((server.prismnet.port_count(), quota_usage(&server, "instances").await), (0, 0));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_or_retried_creation_leaks_no_ports() {
    let server = TestServer::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let request = v1::CreateVolumeRequest { size_bytes: GIB, ..Default::default() };
    let volume = server.volumes().create_volume(with_token(eve, request)).await.unwrap().into_inner().id;
    let create = async |request: CreateInstanceRequest| {
        server.instances().create_instance(with_token(eve, request)).await
    };
    let large = CreateInstanceRequest { cpus: 5, ..boot_from_volume(&volume, "web") };
    let (code, message) = unwrap_status(create(large).await);
    assert!(
        code == Code::ResourceExhausted && message.contains("host-1 has too few processors"),
        "{message}"
    );
    assert_eq!(server.prismnet.port_count(), 0);

    let request = CreateInstanceRequest { client_token: "1".to_owned(), ..boot_from_volume(&volume, "web") };
    let operation = create(request.clone()).await.unwrap().into_inner();
    assert_eq!(operation.instance.unwrap().interfaces[0].addresses, ["10.0.0.5"]);
    // The client retries after losing the response.
    assert_eq!(create(request).await.unwrap().into_inner().id, operation.id);
    assert_eq!((server.prismnet.port_count(), quota_usage(&server, "instances").await), (1, 1));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_is_unknown_while_node_is_down() {
    let server = TestServer::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let operation = server.launch(eve, "web").await;
    server.report(&operation.instance_id, (1, GuestState::Running), "").await;
    let wait_for_state = async |expected: State| {
        let poll = async {
            loop {
                let instance = server.instance(eve, "web").await.unwrap();
                if instance.state() == expected {
                    return instance;
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, poll).await.unwrap()
    };
    wait_for_state(State::Running).await;
    let deletion = vec![Write::Delete { key: keys::node(NODE_NAME) }];
    server.store.commit(Commit { writes: deletion, ..Commit::default() }).await.unwrap();
    let instance = wait_for_state(State::Unknown).await;
    assert_eq!(instance.reason, "node host-1 is down; the instance was running");
    assert_eq!(instance.realized_generation, 1);
    server.stop().await;
}
