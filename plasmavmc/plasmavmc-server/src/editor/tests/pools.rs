//! Tests of placement and reservations in storage pools.

use plasmavmc_proto::v1::{CreateVolumeRequest, MoveMode, UpdateVolumeRequest};

use super::*;
use crate::{
    hosts::{reserved_by_pool, total_reserved},
    metadata::records::OrphansRecord,
    metadata::records::PoolRecord,
};

/// Registers a node with 8 GiB in its data directory and 100 GiB in the pool `fast`.
async fn register_with_pool(cloud: &Cloud, node: &str, problem: Option<&str>) {
    let pool = PoolRecord { capacity_gib: 100, problem: problem.map(str::to_owned), ..PoolRecord::default() };
    let host = HostRecord {
        capacity: Resources { cpus: 4, memory_mib: 4_096, disk_gib: 8 },
        pools: [("fast".to_owned(), pool)].into(),
        ..HostRecord::default()
    };
    cloud.store.compare_and_set(&keys::host(node), Version::ABSENT, encode(&host).unwrap()).await.unwrap();
}

fn in_pool(pool: &str, size_gib: u64) -> CreateInstanceRequest {
    CreateInstanceRequest { pool: pool.to_owned(), disk_bytes: size_gib * GIB, ..from_image("debian") }
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_are_charged_to_their_pool() {
    let cloud = Cloud::new(&["a"]).await;
    register_with_pool(&cloud, "b", None).await;
    register_with_pool(&cloud, "c", Some("is not mounted")).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let (id, record) = launch_ok(&editor, "shop", &in_pool("fast", 60)).await;
    assert_eq!(record.machine, "b");
    assert_eq!(total_reserved(&cloud.reserved("b").await).disk_gib, 0);
    assert_eq!(
        launch_error(&editor, "shop", &in_pool("fast", 41)).await,
        "storage pool fast on a is not configured; storage pool fast on b has too little disk space: \
         41 GiB are wanted, 40 are free; storage pool fast on c is not mounted"
    );
    for (size_gib, fits) in [(101, false), (100, true)] {
        let request = UpdateVolumeRequest { size_bytes: Some(size_gib * GIB), ..Default::default() };
        let change = UpdateVolume { id: record.disks[0].volume, request: &request };
        assert_eq!(edit(&editor, "shop", &change).await.is_ok(), fits);
    }
    let change = MoveInstance { mode: MoveMode::Unspecified, id, node: Some("a"), timeout_s: 0 };
    assert_eq!(edit_error(&editor, "shop", &change).await, "storage pool fast on a is not configured");
    destroy(&editor, "shop", id).await;
    assert_eq!(cloud.reserved("b").await, ReservedRecord::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_go_to_a_node_with_all_pools() {
    let cloud = Cloud::new(&[]).await;
    register_with_pool(&cloud, "a", None).await;
    register_with_pool(&cloud, "b", None).await;
    cloud.register_node("large", Resources { cpus: 4, memory_mib: 4_096, disk_gib: 1_000 }).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    let request = CreateVolumeRequest { size_bytes: 50 * GIB, pool: "fast".to_owned(), ..Default::default() };
    let (data, _) = edit(&editor, "shop", &CreateVolume { request: &request }).await.unwrap();
    let request = CreateInstanceRequest {
        machine: "a".to_owned(),
        volumes: vec![data.to_string()],
        ..in_pool("default", 2)
    };
    let (_, record) = launch_ok(&editor, "shop", &request).await;
    for id in record.disks.iter().map(|disk| disk.volume) {
        edit(&editor, "shop", &SetVolumeNode { id, node: "a".to_owned() }).await.unwrap();
        edit(&editor, "shop", &PlaceReplica { id, node: "a", preferred_node: None }).await.unwrap();
    }
    for node in ["a", "b"] {
        let reserved = cloud.reserved(node).await;
        assert_eq!(total_reserved(&reserved).disk_gib, 2);
        assert_eq!(reserved_by_pool(&reserved)["fast"], 50);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_must_exist_and_waits_for_the_upgrade() {
    let cloud = Cloud::new(&[]).await;
    register_with_pool(&cloud, "a", None).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    assert!(launch_error(&editor, "shop", &in_pool("slow", 2)).await.ends_with("accepted: default, fast"));
    let editor = editor.with_features(FeatureGate::closed());
    assert!(launch_error(&editor, "shop", &in_pool("fast", 2)).await.contains("needs all nodes"));
    launch_ok(&editor, "shop", &in_pool("default", 2)).await;

    launch_ok(&cloud.editor(), "shop", &in_pool("fast", 2)).await;
    let restarted = cloud.editor().with_features(FeatureGate::closed());
    launch_ok(&restarted, "shop", &in_pool("fast", 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adopted_orphan_keeps_its_pool() {
    let cloud = Cloud::new(&[]).await;
    register_with_pool(&cloud, "a", None).await;
    let id = Uuid::now_v7();
    let orphans = OrphansRecord {
        volumes: [(id, 50 * GIB)].into(),
        pools: [(id, "fast".to_owned())].into(),
        ..Default::default()
    };
    cloud
        .store
        .compare_and_set(&keys::orphans("a"), Version::ABSENT, encode(&orphans).unwrap())
        .await
        .unwrap();
    edit(&cloud.editor(), "shop", &AdoptVolume { id, node: "a", name: "found" }).await.unwrap();
    assert_eq!(reserved_by_pool(&cloud.reserved("a").await)["fast"], 50);
}
