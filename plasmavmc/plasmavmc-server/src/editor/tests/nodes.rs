//! Tests of capacity reservation, cordons and node removal.

use std::collections::BTreeMap;

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::*;
use crate::{
    hosts::total_reserved,
    metadata::records::{CordonRecord, ImageRecord},
};

/// Each client has its own project, so only the nodes' reservation records serialize them.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_launches_fill_capacity_exactly() {
    let nodes = ["host-1", "host-2", "host-3"];
    let cloud = Cloud::new(&nodes).await;
    let editors = [(); 3].map(|()| cloud.editor());
    let record = ImageRecord { is_public: true, ..image("debian") };
    edit(&editors[0], "office", &CreateImage { id: Uuid::now_v7(), record }).await.unwrap();
    for round in 0..2 {
        let mut clients = JoinSet::new();
        for client in 0..20 {
            let editor = editors[client % editors.len()].clone();
            let project = format!("shop-{client}");
            clients.spawn(async move {
                let created = launch(&editor, &project, &from_image("debian")).await;
                (project, created)
            });
        }
        let mut created = Vec::new();
        for (project, result) in clients.join_all().await {
            match result {
                Ok(Created { instance, .. }) => created.push((project, instance)),
                Err(EditError::Unschedulable(refusals)) => {
                    assert!(refusals.to_string().starts_with("3 nodes have "), "{refusals}")
                }
                Err(error) => panic!("{project}: {error}"),
            }
        }
        assert_eq!(created.len(), 12, "in round {round}");
        for node in nodes {
            let capacity = Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 };
            assert_eq!(total_reserved(&cloud.reserved(node).await), capacity, "{node}");
        }
        for (project, id) in created {
            destroy(&editors[1], &project, id).await;
        }
    }
}

/// An editor's node cache may be arbitrarily stale.
#[tokio::test(flavor = "multi_thread")]
async fn freed_capacity_is_found_despite_stale_cache() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor_a = cloud.editor();
    let editor_b = cloud.editor();
    create_debian_image(&editor_a, "shop").await;
    let whole_node = CreateInstanceRequest { cpus: 4, ..from_image("debian") };
    for _ in 0..10 {
        let (id, _) = launch_ok(&editor_a, "shop", &whole_node).await;
        assert!(launch_error(&editor_b, "shop", &whole_node).await.contains("4 are wanted, none is free"));
        destroy(&editor_a, "shop", id).await;
        let (id, _) = launch_ok(&editor_b, "shop", &whole_node).await;
        destroy(&editor_b, "shop", id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_are_spread() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3", "host-4"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let mut nodes = BTreeMap::new();
    for _ in 0..8 {
        let (_, record) = launch_ok(&editor, "shop", &from_image("debian")).await;
        *nodes.entry(record.machine).or_insert(0) += 1;
    }
    assert!(nodes.values().all(|count| *count == 2), "{nodes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cordoned_node_rejects_new_instances() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor_a = cloud.editor();
    let editor_b = cloud.editor();
    create_debian_image(&editor_a, "shop").await;
    let cordon = |is_cancelled| CordonNode { node: "host-1".to_owned(), is_cancelled };
    for _ in 0..5 {
        for _ in 0..2 {
            edit(&editor_a, "", &cordon(false)).await.unwrap();
        }
        let entry =
            photon_records::read::<CordonRecord>(&cloud.store, &keys::cordon("host-1")).await.unwrap();
        assert_eq!(entry.unwrap().1.by, "ada");
        assert_eq!(
            launch_error(&editor_b, "shop", &from_image("debian")).await,
            "host-1 takes no new instances"
        );
        for _ in 0..2 {
            edit(&editor_a, "", &cordon(true)).await.unwrap();
        }
        let (id, _) = launch_ok(&editor_b, "shop", &from_image("debian")).await;
        destroy(&editor_b, "shop", id).await;
    }
    let unknown = CordonNode { node: "host-2".to_owned(), is_cancelled: false };
    assert_eq!(edit_error(&editor_a, "", &unknown).await, r#"there is no node "host-2""#);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_removable_only_without_instances() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &from_image("debian")).await;
    let put = SetVolumeNode { id: record.disks[0].volume, node: "host-1".to_owned() };
    edit(&editor, "shop", &put).await.unwrap();
    let remove = RemoveNode { node: "host-1".to_owned() };
    assert_eq!(
        edit_error(&editor, "", &remove).await,
        "node host-1 has 1 instance, which must be deleted first"
    );
    destroy(&editor, "shop", id).await;
    assert_eq!(cloud.deletions().await, [keys::deletion("host-1", put.id)]);
    // A stale report on an instance that has since moved away.
    cloud.report_guest("host-1", Uuid::now_v7(), (1, GuestState::Running)).await;
    assert!(edit(&editor, "", &remove).await.unwrap());
    let leftover = cloud.records().await.into_iter().find(|(key, _)| key.contains("host-1"));
    assert_eq!(leftover, None);
    assert_eq!(edit_error(&editor, "", &remove).await, r#"there is no node "host-1""#);
    assert_eq!(launch_error(&editor, "shop", &from_image("debian")).await, "there is no node");
    let cache_is_empty = async || {
        while !editor.hosts.all().await.unwrap().is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, cache_is_empty()).await.unwrap();
}
