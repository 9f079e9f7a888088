//! Who gets which room.

use std::collections::BTreeMap;

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::*;
use crate::{
    hosts::total,
    metadata::records::{CordonRecord, ImageRecord},
};

/// They work in projects of their own, where nothing but the machines' records keeps them apart.
#[tokio::test(flavor = "multi_thread")]
async fn many_who_fight_for_little_room_get_all_of_it_and_no_more() {
    let machines = ["host-1", "host-2", "host-3"];
    let cloud = Cloud::new(&machines).await;
    let editors = [(); 3].map(|()| cloud.editor());
    let record = ImageRecord { is_public: true, ..image("debian") };
    edit(&editors[0], "office", &CreateImage { id: Uuid::now_v7(), record }).await.unwrap();
    for round in 0..2 {
        let mut clients = JoinSet::new();
        for client in 0..20 {
            let (editor, project) = (editors[client % editors.len()].clone(), format!("shop-{client}"));
            clients.spawn(async move {
                let made = launch(&editor, &project, &of("debian")).await;
                (project, made)
            });
        }
        let mut made = Vec::new();
        for (project, answer) in clients.join_all().await {
            match answer {
                Ok(Created { instance, .. }) => made.push((project, instance)),
                Err(EditError::NoRoom(why)) => {
                    assert!(why.to_string().starts_with("3 nodes have "), "{why}")
                }
                Err(error) => panic!("{project}: {error}"),
            }
        }
        assert_eq!(made.len(), 12, "in round {round}");
        for machine in machines {
            let whole = Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 };
            assert_eq!(total(&cloud.reserved(machine).await), whole, "{machine}");
        }
        for (project, id) in made {
            destroy(&editors[1], &project, id).await;
        }
    }
}

/// What this process knows of the machines may be as old as it likes.
#[tokio::test(flavor = "multi_thread")]
async fn room_that_has_just_become_free_is_found() {
    let cloud = Cloud::new(&["host-1"]).await;
    let [one, other] = [(); 2].map(|()| cloud.editor());
    debian(&one, "shop").await;
    let whole = CreateInstanceRequest { cpus: 4, ..of("debian") };
    for _ in 0..10 {
        let (id, _) = launched(&one, "shop", &whole).await;
        assert!(unlaunched(&other, "shop", &whole).await.contains("4 are wanted, none is free"));
        destroy(&one, "shop", id).await;
        let (id, _) = launched(&other, "shop", &whole).await;
        destroy(&other, "shop", id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_are_spread() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3", "host-4"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let mut machines = BTreeMap::new();
    for _ in 0..8 {
        let (_, record) = launched(&editor, "shop", &of("debian")).await;
        *machines.entry(record.machine).or_insert(0) += 1;
    }
    assert!(machines.values().all(|count| *count == 2), "{machines:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_new_comes_to_a_cordoned_machine() {
    let cloud = Cloud::new(&["host-1"]).await;
    let [one, other] = [(); 2].map(|()| cloud.editor());
    debian(&one, "shop").await;
    let cordon = |is_cancelled| CordonMachine { machine: "host-1".to_owned(), is_cancelled };
    for _ in 0..5 {
        for _ in 0..2 {
            edit(&one, "", &cordon(false)).await.unwrap();
        }
        let found =
            photon_records::read::<CordonRecord>(&cloud.store, &keys::cordon("host-1")).await.unwrap();
        assert_eq!(found.unwrap().1.by, "ada");
        assert_eq!(unlaunched(&other, "shop", &of("debian")).await, "host-1 takes no new instances");
        for _ in 0..2 {
            edit(&one, "", &cordon(true)).await.unwrap();
        }
        let (id, _) = launched(&other, "shop", &of("debian")).await;
        destroy(&other, "shop", id).await;
    }
    let unknown = CordonMachine { machine: "host-2".to_owned(), is_cancelled: false };
    assert_eq!(refusal(&one, "", &unknown).await, r#"there is no node "host-2""#);
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_is_forgotten_when_it_has_no_instances() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    let (id, record) = launched(&editor, "shop", &of("debian")).await;
    let put = PutVolume { id: record.disks[0].volume, machine: "host-1".to_owned() };
    edit(&editor, "shop", &put).await.unwrap();
    let remove = RemoveMachine { machine: "host-1".to_owned() };
    assert_eq!(
        refusal(&editor, "", &remove).await,
        "node host-1 has 1 instance, which must be deleted first"
    );
    destroy(&editor, "shop", id).await;
    assert_eq!(cloud.deletions().await, [keys::deletion("host-1", put.id)]);
    // It has said this of an instance that is elsewhere by now.
    cloud.guest("host-1", Uuid::now_v7(), (1, GuestState::Running)).await;
    assert!(edit(&editor, "", &remove).await.unwrap());
    let left = cloud.records().await.into_iter().find(|(key, _)| key.contains("host-1"));
    assert_eq!(left, None);
    assert_eq!(refusal(&editor, "", &remove).await, r#"there is no node "host-1""#);
    assert_eq!(unlaunched(&editor, "shop", &of("debian")).await, "there is no node");
    let until = async || {
        while !editor.hosts.all().await.unwrap().is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, until()).await.unwrap();
}
