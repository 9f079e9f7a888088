//! From the first request to the last record.

use metadata_store::Version;

use super::*;
use crate::editor::ForgetInstance;

/// How much the first project has of something.
async fn used(node: &Node, resource: &str) -> u64 {
    let mut projects = v1::projects_client::ProjectsClient::new(node.channel.clone());
    let project = projects.get_project(by(&node.admin, v1::GetProjectRequest::default())).await;
    let stocks = project.unwrap().into_inner().stocks;
    stocks.iter().find(|stock| stock.resource == resource).unwrap().used
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_lives_as_its_machine_says() {
    let node = Node::start().await;
    let [(viewer, _), (eve, _), _] = &*MEMBERS;
    let begun = node.launch(eve, "web").await;
    let id = begun.instance_id.as_str();
    assert_eq!((begun.kind.as_str(), begun.state()), ("create", OperationState::Running));
    let instance = begun.instance.unwrap();
    assert_eq!((instance.state(), instance.machine.as_str()), (State::Preparing, MACHINE));
    assert_eq!((instance.generation, instance.realized_generation), (1, 0));

    let mut news = node.watch(viewer, &begun.id).await.unwrap();
    let first = news.message().await.unwrap().unwrap();
    assert_eq!(first.state(), OperationState::Running);
    node.tell(id, (0, GuestState::Preparing), "its image is being fetched").await;
    let next = news.message().await.unwrap().unwrap();
    assert_eq!((next.phase.as_str(), next.percent), ("its image is being fetched", 40));
    node.tell(id, (1, GuestState::Running), "").await;
    let last = news.message().await.unwrap().unwrap();
    assert_eq!((last.state(), last.percent), (OperationState::Done, 100));
    assert_eq!(last.instance.unwrap().state(), State::Running);
    assert!(news.message().await.unwrap().is_none(), "there is nothing more to tell");

    let found = node.instance(viewer, "web").await.unwrap();
    assert_eq!(
        (found.state(), found.state_since_unix_ms, found.volumes[0].size_bytes),
        (State::Running, 5, GIB)
    );
    let stopped = node.set_power(eve, "web", false).await;
    assert_eq!((stopped.id, stopped.kind.as_str()), (format!("{id}.2"), "stop"));
    let request = v1::DeleteInstanceRequest { instance: id.to_owned(), ..Default::default() };
    let deletion = node.instances().delete_instance(by(eve, request.clone())).await.unwrap().into_inner();
    // Who asks again is told of the same.
    let again = node.instances().delete_instance(by(eve, request)).await.unwrap().into_inner();
    assert_eq!((&again.id, again.instance), (&deletion.id, deletion.instance));
    let mut news = node.watch(eve, &deletion.id).await.unwrap();
    let deleting = news.message().await.unwrap().unwrap().instance.unwrap();
    assert_eq!(deleting.state(), State::Deleting);

    // Its machine has nothing of it left.
    node.edit(&ForgetInstance { id: id.parse().unwrap() }).await;
    let last = news.message().await.unwrap().unwrap();
    assert_eq!((last.state(), last.instance), (OperationState::Done, None));
    assert_eq!(refused(node.watch(eve, &deletion.id).await).0, Code::NotFound);
    assert_eq!((used(&node, "instances").await, used(&node, "volumes").await), (0, 1));
    let left = node.store.get(&keys::guest(MACHINE, id.parse().unwrap()), Version::ABSENT).await.unwrap();
    assert_eq!(left, None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_machine_was_to_delete_goes_with_it() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let request = v1::CreateVolumeRequest { size_bytes: GIB, ..Default::default() };
    let volume = node.volumes().create_volume(by(eve, request)).await.unwrap().into_inner().id;
    let made = node.instances().create_instance(by(eve, from(&volume, "web"))).await.unwrap().into_inner();
    let mut machines = v1::machines_client::MachinesClient::new(node.channel.clone());
    let remove = || by(&node.admin, v1::RemoveMachineRequest { machine: MACHINE.to_owned() });
    let (code, why) = refused(machines.remove_machine(remove()).await);
    assert!(
        code == Code::FailedPrecondition && why.contains("has 1 instance, which must be deleted first"),
        "{why}"
    );
    let request = v1::DeleteInstanceRequest { instance: made.instance_id, ..Default::default() };
    node.instances().delete_instance(by(eve, request)).await.unwrap();
    machines.remove_machine(remove()).await.unwrap();
    assert_eq!(refused(node.instance(eve, "web").await).0, Code::NotFound);
    assert_eq!((node.prismnet.count(), used(&node, "instances").await), (0, 0));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_comes_with_its_ports_or_not_at_all() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let request = v1::CreateVolumeRequest { size_bytes: GIB, ..Default::default() };
    let volume = node.volumes().create_volume(by(eve, request)).await.unwrap().into_inner().id;
    let create =
        async |request: CreateInstanceRequest| node.instances().create_instance(by(eve, request)).await;
    let large = CreateInstanceRequest { cpus: 5, ..from(&volume, "web") };
    let (code, why) = refused(create(large).await);
    assert!(code == Code::ResourceExhausted && why.contains("host-1 has too few processors"), "{why}");
    assert_eq!(node.prismnet.count(), 0);

    let request = CreateInstanceRequest { client_token: "1".to_owned(), ..from(&volume, "web") };
    let made = create(request.clone()).await.unwrap().into_inner();
    assert_eq!(made.instance.unwrap().interfaces[0].addresses, ["10.0.0.5"]);
    // The answer was lost, and the client asks again.
    assert_eq!(create(request).await.unwrap().into_inner().id, made.id);
    assert_eq!((node.prismnet.count(), used(&node, "instances").await), (1, 1));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_knows_what_instances_do_whose_machine_is_away() {
    let node = Node::start().await;
    let [_, (eve, _), _] = &*MEMBERS;
    let begun = node.launch(eve, "web").await;
    node.tell(&begun.instance_id, (1, GuestState::Running), "").await;
    let state = async |expected: State| {
        let known = async {
            loop {
                let found = node.instance(eve, "web").await.unwrap();
                if found.state() == expected {
                    return found;
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, known).await.unwrap()
    };
    state(State::Running).await;
    let gone = vec![Write::Delete { key: keys::machine(MACHINE) }];
    node.store.commit(Commit { writes: gone, ..Commit::default() }).await.unwrap();
    let found = state(State::Unknown).await;
    assert_eq!(found.reason, "node host-1 is down; the instance was running");
    assert_eq!(found.realized_generation, 1);
    node.stop().await;
}
