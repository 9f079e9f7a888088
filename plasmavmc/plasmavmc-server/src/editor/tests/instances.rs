//! Tests of instance creation, naming, resizing and power actions.

use std::collections::BTreeMap;

use plasmavmc_proto::v1::{ImportKeyPairRequest, UpdateInstanceRequest};
use tokio::task::JoinSet;

use super::*;
use crate::metadata::records::{DiskRecord, Power, VolumeRecord};

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOn/ACFTNs4yUz5fju00shcGYc5Du7fwDEdojMhbA6H9";

#[tokio::test(flavor = "multi_thread")]
async fn launch_creates_disk_and_reservation() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    let debian = create_debian_image(&editor, "shop").await;
    let name = "ada".to_owned();
    let public_key = KEY.to_owned();
    let request = ImportKeyPairRequest { name, public_key, ..ImportKeyPairRequest::default() };
    edit(&editor, "shop", &CreateKeyPair { request: &request }).await.unwrap();
    let request = CreateInstanceRequest {
        name: "Web-1".to_owned(),
        disk_bytes: 3 * GIB,
        key_pairs: vec!["ada".to_owned()],
        ..from_image("debian")
    };
    let (id, record) = launch_ok(&editor, "shop", &request).await;
    assert_eq!((record.name.as_str(), record.machine.as_str()), ("web-1", "host-1"));
    assert_eq!((record.generation, record.change.as_str(), record.power), (1, "create", Power::Running));
    assert_eq!(record.first_boot.keys, BTreeMap::from([("ada".to_owned(), KEY.to_owned())]));
    assert_eq!(editor.resolve_id(Kind::Instance, "shop", "WEB-1").await.unwrap(), id);
    assert_eq!(editor.owning_project(id).await.unwrap().as_deref(), Some("shop"));
    let [DiskRecord { volume, ends_with_instance: true }] = record.disks[..] else { panic!("{record:?}") };
    let disk: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", volume).await.unwrap();
    assert_eq!((disk.record.image, disk.record.instance), (Some(debian), Some(id)));
    let reserved = cloud.reserved("host-1").await;
    assert_eq!(reserved.instances[&id], Resources { cpus: 1, memory_mib: 1_024, disk_gib: 0 });
    assert_eq!(reserved.volumes, BTreeMap::from([(volume, 3)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_launch_gives_reason_and_writes_nothing() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    create_debian_image(&editor, "office").await;
    let web = CreateInstanceRequest { name: "web".to_owned(), ..from_image("debian") };
    launch_ok(&editor, "shop", &web).await;
    let (foreign_id, _) = launch_ok(&editor, "office", &web).await;
    let before = cloud.records().await;
    let new = || CreateInstanceRequest { name: "new".to_owned(), ..from_image("debian") };
    for (request, reason) in [
        (web.clone(), r#"the project already has an instance "web""#),
        (from_image("fedora"), r#"there is no image "fedora" in the project"#),
        (from_image(&"x".repeat(5_000)), "there is no image a string of 5000 bytes in the project"),
        (
            CreateInstanceRequest { key_pairs: vec!["bob".to_owned()], ..new() },
            "there is no key pair \"bob\"",
        ),
        (CreateInstanceRequest { volumes: vec!["data".to_owned()], ..new() }, "there is no volume \"data\""),
        (CreateInstanceRequest { volumes: vec![foreign_id.to_string()], ..new() }, "there is no volume "),
        (CreateInstanceRequest { group: "near".to_owned(), ..new() }, "there is no group \"near\""),
        (CreateInstanceRequest { disk_bytes: GIB, ..new() }, "disk_bytes: 1073741824 is not accepted"),
        (
            CreateInstanceRequest { cpus: 3, ..new() },
            "host-1 has too few processors: 3 are wanted, 2 are free",
        ),
        (CreateInstanceRequest { disk_bytes: 5 * GIB, ..new() }, "host-1 has too little disk space"),
        (CreateInstanceRequest { machine: "host-2".to_owned(), ..new() }, r#"there is no node "host-2""#),
        (CreateInstanceRequest { source: None, ..new() }, "image: nothing is not accepted"),
    ] {
        let error = launch_error(&editor, "shop", &request).await;
        assert!(error.starts_with(reason), "{error}");
    }
    assert_eq!(cloud.records().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_launch_is_idempotent() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor_a = cloud.editor();
    let editor_b = cloud.editor();
    create_debian_image(&editor_a, "shop").await;
    let request = CreateInstanceRequest { client_token: "7/ü".to_owned(), ..from_image("debian") };
    let (first, second) =
        tokio::join!(launch(&editor_a, "shop", &request), launch(&editor_b, "shop", &request));
    let first = first.unwrap();
    let second = second.unwrap();
    assert_eq!((first.instance, &first.record), (second.instance, &second.record));
    assert_ne!(first.is_new, second.is_new);
    let before = cloud.records().await;
    assert!(!launch(&editor_a, "shop", &request).await.unwrap().is_new);
    let error = launch_error(&editor_a, "shop", &CreateInstanceRequest { cpus: 2, ..request.clone() }).await;
    assert!(error.starts_with(r#"client_token: "7/ü" was already used for a different request"#), "{error}");
    assert_eq!(cloud.records().await, before);
    destroy(&editor_a, "shop", first.instance).await;
    launch_ok(&editor_a, "shop", &request).await;
}

/// Runs enough rounds for one editor to commit in the middle of another's transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn concurrent_retries_all_return_same_instance() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editors = [(); 8].map(|()| cloud.editor());
    create_debian_image(&editors[0], "shop").await;
    for round in 0..40 {
        let mut clients = JoinSet::new();
        for editor in editors.clone() {
            let request = CreateInstanceRequest {
                name: "web".to_owned(),
                client_token: round.to_string(),
                ..from_image("debian")
            };
            clients.spawn(async move { launch(&editor, "shop", &request).await.unwrap() });
        }
        let results = clients.join_all().await;
        assert!(results.iter().all(|created| created.instance == results[0].instance));
        assert_eq!(results.iter().filter(|created| created.is_new).count(), 1);
        destroy(&editors[0], "shop", results[0].instance).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_without_names_are_numbered() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let mut clients = JoinSet::new();
    for _ in 0..6 {
        let editor = editor.clone();
        clients.spawn(async move { launch_ok(&editor, "shop", &from_image("debian")).await });
    }
    let mut created: BTreeMap<String, Uuid> = BTreeMap::new();
    for (id, record) in clients.join_all().await {
        created.insert(record.name, id);
    }
    let expected: Vec<String> = (1..=6).map(|number| format!("debian-{number}")).collect();
    assert_eq!(created.keys().cloned().collect::<Vec<_>>(), expected);
    destroy(&editor, "shop", created["debian-3"]).await;
    assert_eq!(launch_ok(&editor, "shop", &from_image("debian")).await.1.name, "debian-3");
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_grows_within_node_capacity() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, before) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let update = |cpus, name: &str| UpdateInstanceRequest {
        cpus: Some(cpus),
        name: Some(name.to_owned()),
        ..UpdateInstanceRequest::default()
    };
    let request = update(5, "web");
    let error = edit_error(&editor, "shop", &UpdateInstance { id, request: &request }).await;
    assert_eq!(error, "host-1 has too few processors: 4 are wanted, 3 are free");
    // A cordon does not stop existing instances from growing.
    let cordon = CordonNode { node: "host-1".to_owned(), is_cancelled: false };
    edit(&editor, "", &cordon).await.unwrap();
    let request = update(4, "web");
    let after = edit(&editor, "shop", &UpdateInstance { id, request: &request }).await.unwrap();
    assert_eq!((after.cpus, after.name.as_str(), after.generation), (4, "web", before.generation));
    assert_eq!(after.first_boot.host_name, "debian-1");
    assert_eq!(cloud.reserved("host-1").await.instances[&id].cpus, 4);
    let outdated = UpdateInstanceRequest { expected_version: 1, ..request };
    let error = edit_error(&editor, "shop", &UpdateInstance { id, request: &outdated }).await;
    assert!(error.starts_with("expected_version: "), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_shrinks_only_while_off() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, _) =
        launch_ok(&editor, "shop", &CreateInstanceRequest { cpus: 3, ..from_image("debian") }).await;
    let request = UpdateInstanceRequest { cpus: Some(1), ..UpdateInstanceRequest::default() };
    let shrink = UpdateInstance { id, request: &request };
    let expected = "a running instance cannot shrink; stop it first, and start it again afterwards";
    cloud.report_guest("host-1", id, (1, GuestState::Running)).await;
    assert_eq!(edit_error(&editor, "shop", &shrink).await, expected);
    edit(&editor, "shop", &SetPower { id, action: PowerAction::Stop { timeout_s: 3_600 } }).await.unwrap();
    assert_eq!(edit_error(&editor, "shop", &shrink).await, expected, "the guest is still shutting down");
    cloud.report_guest("host-1", id, (2, GuestState::Off)).await;
    edit(&editor, "shop", &SetPower { id, action: PowerAction::Start }).await.unwrap();
    assert_eq!(edit_error(&editor, "shop", &shrink).await, expected, "a start is pending");
    cloud.report_guest("host-1", id, (3, GuestState::Off)).await;
    edit(&editor, "shop", &shrink).await.unwrap();
    assert_eq!(cloud.reserved("host-1").await.instances[&id].cpus, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_power_action_increments_generation() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let request = CreateInstanceRequest { stays_off: true, ..from_image("debian") };
    let (id, _) = launch_ok(&editor, "shop", &request).await;
    for action in [PowerAction::Pause, PowerAction::Resume] {
        assert_eq!(
            edit_error(&editor, "shop", &SetPower { id, action }).await,
            "the instance is off; start it first"
        );
    }
    let mut generation = 1;
    for (action, change) in [
        (PowerAction::Start, "start"),
        (PowerAction::Start, "start"),
        (PowerAction::Pause, "pause"),
        (PowerAction::Resume, "resume"),
        (PowerAction::Restart { timeout_s: 7 }, "restart"),
        (PowerAction::Stop { timeout_s: 0 }, "stop"),
    ] {
        let record = edit(&editor, "shop", &SetPower { id, action }).await.unwrap();
        generation += 1;
        assert_eq!((record.generation, record.change.as_str()), (generation, change));
    }
    let stored: Stored<InstanceRecord> = editor.get(Kind::Instance, "shop", id).await.unwrap();
    assert_eq!((stored.record.restarts, stored.record.patience_s), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn default_name_comes_from_name_tag() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let tags = [("Name".to_owned(), "Web shop".to_owned())].into();
    let request = CreateInstanceRequest { tags, ..from_image("debian") };
    for expected in ["web-shop-1", "web-shop-2"] {
        assert_eq!(launch_ok(&editor, "shop", &request).await.1.name, expected);
    }
}
