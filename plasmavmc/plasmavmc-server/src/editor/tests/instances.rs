//! New instances: what they are made of, what they are called, and why there are none.

use std::collections::BTreeMap;

use plasmavmc_proto::v1::{ImportKeyPairRequest, UpdateInstanceRequest};
use tokio::task::JoinSet;

use super::*;
use crate::metadata::records::{DiskRecord, Power, VolumeRecord};

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOn/ACFTNs4yUz5fju00shcGYc5Du7fwDEdojMhbA6H9";

#[tokio::test(flavor = "multi_thread")]
async fn instance_comes_with_its_disk_and_its_place() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    let debian = debian(&editor, "shop").await;
    let (name, public_key) = ("ada".to_owned(), KEY.to_owned());
    let request = ImportKeyPairRequest { name, public_key, ..ImportKeyPairRequest::default() };
    edit(&editor, "shop", &CreateKeyPair { request: &request }).await.unwrap();
    let request = CreateInstanceRequest {
        name: "Web-1".to_owned(),
        disk_bytes: 3 * GIB,
        key_pairs: vec!["ada".to_owned()],
        ..of("debian")
    };
    let (id, record) = launched(&editor, "shop", &request).await;
    assert_eq!((record.name.as_str(), record.machine.as_str()), ("web-1", "host-1"));
    assert_eq!((record.generation, record.change.as_str(), record.power), (1, "create", Power::Running));
    assert_eq!(record.first_boot.keys, BTreeMap::from([("ada".to_owned(), KEY.to_owned())]));
    assert_eq!(editor.id(Kind::Instance, "shop", "WEB-1").await.unwrap(), id);
    assert_eq!(editor.home(id).await.unwrap().as_deref(), Some("shop"));
    let [DiskRecord { volume, ends_with_instance: true }] = record.disks[..] else { panic!("{record:?}") };
    let disk: Stored<VolumeRecord> = editor.get(Kind::Volume, "shop", volume).await.unwrap();
    assert_eq!((disk.record.image, disk.record.instance), (Some(debian), Some(id)));
    let reserved = cloud.reserved("host-1").await;
    assert_eq!(reserved.instances[&id], Resources { cpus: 1, memory_mib: 1_024, disk_gib: 0 });
    assert_eq!(reserved.volumes, BTreeMap::from([(volume, 3)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_says_why_and_leaves_nothing() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    debian(&editor, "office").await;
    let web = CreateInstanceRequest { name: "web".to_owned(), ..of("debian") };
    launched(&editor, "shop", &web).await;
    let (theirs, _) = launched(&editor, "office", &web).await;
    let before = cloud.records().await;
    let new = || CreateInstanceRequest { name: "new".to_owned(), ..of("debian") };
    for (request, reason) in [
        (web.clone(), r#"the project already has an instance "web""#),
        (of("fedora"), r#"there is no image "fedora" in the project"#),
        (of(&"x".repeat(5_000)), "there is no image a text of 5000 bytes in the project"),
        (
            CreateInstanceRequest { key_pairs: vec!["bob".to_owned()], ..new() },
            "there is no key pair \"bob\"",
        ),
        (CreateInstanceRequest { volumes: vec!["data".to_owned()], ..new() }, "there is no volume \"data\""),
        (CreateInstanceRequest { volumes: vec![theirs.to_string()], ..new() }, "there is no volume "),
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
        let refused = unlaunched(&editor, "shop", &request).await;
        assert!(refused.starts_with(reason), "{refused}");
    }
    assert_eq!(cloud.records().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_comes_again_makes_nothing_new() {
    let cloud = Cloud::new(&["host-1"]).await;
    let [one, other] = [(); 2].map(|()| cloud.editor());
    debian(&one, "shop").await;
    let request = CreateInstanceRequest { client_token: "7/ü".to_owned(), ..of("debian") };
    let (first, second) = tokio::join!(launch(&one, "shop", &request), launch(&other, "shop", &request));
    let (first, second) = (first.unwrap(), second.unwrap());
    assert_eq!((first.instance, &first.record), (second.instance, &second.record));
    assert_ne!(first.is_new, second.is_new);
    let before = cloud.records().await;
    assert!(!launch(&one, "shop", &request).await.unwrap().is_new);
    let refused = unlaunched(&one, "shop", &CreateInstanceRequest { cpus: 2, ..request.clone() }).await;
    assert!(refused.starts_with(r#"client_token: "7/ü" came with another request"#), "{refused}");
    assert_eq!(cloud.records().await, before);
    destroy(&one, "shop", first.instance).await;
    launched(&one, "shop", &request).await;
}

/// Often enough that one process commits while another one decides.
#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn request_that_comes_to_many_processes_at_once_is_refused_by_none() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editors = [(); 8].map(|()| cloud.editor());
    debian(&editors[0], "shop").await;
    for round in 0..40 {
        let mut clients = JoinSet::new();
        for editor in editors.clone() {
            let request = CreateInstanceRequest {
                name: "web".to_owned(),
                client_token: round.to_string(),
                ..of("debian")
            };
            clients.spawn(async move { launch(&editor, "shop", &request).await.unwrap() });
        }
        let answers = clients.join_all().await;
        assert!(answers.iter().all(|made| made.instance == answers[0].instance));
        assert_eq!(answers.iter().filter(|made| made.is_new).count(), 1);
        destroy(&editors[0], "shop", answers[0].instance).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_without_names_are_numbered() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let mut clients = JoinSet::new();
    for _ in 0..6 {
        let editor = editor.clone();
        clients.spawn(async move { launched(&editor, "shop", &of("debian")).await });
    }
    let mut made: BTreeMap<String, Uuid> = BTreeMap::new();
    for (id, record) in clients.join_all().await {
        made.insert(record.name, id);
    }
    let expected: Vec<String> = (1..=6).map(|number| format!("debian-{number}")).collect();
    assert_eq!(made.keys().cloned().collect::<Vec<_>>(), expected);
    destroy(&editor, "shop", made["debian-3"]).await;
    assert_eq!(launched(&editor, "shop", &of("debian")).await.1.name, "debian-3");
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_grows_where_there_is_room() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, before) = launched(&editor, "shop", &of("debian")).await;
    let update = |cpus, name: &str| UpdateInstanceRequest {
        cpus: Some(cpus),
        name: Some(name.to_owned()),
        ..UpdateInstanceRequest::default()
    };
    let request = update(5, "web");
    let refused = refusal(&editor, "shop", &UpdateInstance { id, request: &request }).await;
    assert_eq!(refused, "host-1 has too few processors: 4 are wanted, 3 are free");
    // Where nobody new comes, those that are there may grow.
    let cordon = CordonMachine { machine: "host-1".to_owned(), is_cancelled: false };
    edit(&editor, "", &cordon).await.unwrap();
    let request = update(4, "web");
    let after = edit(&editor, "shop", &UpdateInstance { id, request: &request }).await.unwrap();
    assert_eq!((after.cpus, after.name.as_str(), after.generation), (4, "web", before.generation));
    assert_eq!(after.first_boot.host_name, "debian-1");
    assert_eq!(cloud.reserved("host-1").await.instances[&id].cpus, 4);
    let outdated = UpdateInstanceRequest { expected_version: 1, ..request };
    let refused = refusal(&editor, "shop", &UpdateInstance { id, request: &outdated }).await;
    assert!(refused.starts_with("expected_version: "), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_gives_back_what_no_guest_has() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, _) = launched(&editor, "shop", &CreateInstanceRequest { cpus: 3, ..of("debian") }).await;
    let request = UpdateInstanceRequest { cpus: Some(1), ..UpdateInstanceRequest::default() };
    let less = UpdateInstance { id, request: &request };
    let runs = "a running instance cannot shrink; stop it first, and start it again afterwards";
    cloud.guest("host-1", id, (1, GuestState::Running)).await;
    assert_eq!(refusal(&editor, "shop", &less).await, runs);
    edit(&editor, "shop", &SetPower { id, order: PowerOrder::Stop { patience_s: 3_600 } }).await.unwrap();
    assert_eq!(refusal(&editor, "shop", &less).await, runs, "it has an hour to switch itself off");
    cloud.guest("host-1", id, (2, GuestState::Off)).await;
    edit(&editor, "shop", &SetPower { id, order: PowerOrder::Start }).await.unwrap();
    assert_eq!(refusal(&editor, "shop", &less).await, runs, "it is about to run");
    cloud.guest("host-1", id, (3, GuestState::Off)).await;
    edit(&editor, "shop", &less).await.unwrap();
    assert_eq!(cloud.reserved("host-1").await.instances[&id].cpus, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_order_counts() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let request = CreateInstanceRequest { stays_off: true, ..of("debian") };
    let (id, _) = launched(&editor, "shop", &request).await;
    for order in [PowerOrder::Pause, PowerOrder::Resume] {
        assert_eq!(
            refusal(&editor, "shop", &SetPower { id, order }).await,
            "the instance is off; start it first"
        );
    }
    let mut generation = 1;
    for (order, change) in [
        (PowerOrder::Start, "start"),
        (PowerOrder::Start, "start"),
        (PowerOrder::Pause, "pause"),
        (PowerOrder::Resume, "resume"),
        (PowerOrder::Restart { patience_s: 7 }, "restart"),
        (PowerOrder::Stop { patience_s: 0 }, "stop"),
    ] {
        let record = edit(&editor, "shop", &SetPower { id, order }).await.unwrap();
        generation += 1;
        assert_eq!((record.generation, record.change.as_str()), (generation, change));
    }
    let found: Stored<InstanceRecord> = editor.get(Kind::Instance, "shop", id).await.unwrap();
    assert_eq!((found.record.restarts, found.record.patience_s), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_without_a_name_is_called_after_its_tag() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let tags = [("Name".to_owned(), "Web shop".to_owned())].into();
    let request = CreateInstanceRequest { tags, ..of("debian") };
    for expected in ["web-shop-1", "web-shop-2"] {
        assert_eq!(launched(&editor, "shop", &request).await.1.name, expected);
    }
}
