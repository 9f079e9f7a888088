//! Disks that fill up: clear refusals, reads that go on, nothing lost, and writes that resume by themselves.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use flaredb_client::{Error, RdbClient, Swap};
use flaredb_proto::v1::{
    CasRequest, CommitRequest, NamespaceMode, Write, kv_cas_client::KvCasClient, write::Op,
};
use photon_testkit::disk::Disk;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::cloud::{Cloud, Running, create, free_address, wait_for};

/// Writes must resume within this, once there is room.
const RESUMED_MAX: Duration = Duration::from_secs(10);

async fn start(cloud: &Cloud, disk: &Disk, id: u64, members: &[SocketAddr], low_bytes: u64) -> Running {
    let mut config = cloud.config(id, members[usize::try_from(id - 1).unwrap()], members);
    config.node.data_dir = disk.path().join("data");
    config.storage.space_low_bytes = low_bytes;
    cloud.start(config).await.unwrap()
}

async fn ready(node: &Running) {
    wait_for("the node is ready", async || node.process.health().readiness().is_ready().then_some(())).await;
}

async fn short(node: &Running) -> String {
    let reason = async || node.process.health().readiness().conditions["space"].reason.clone();
    wait_for("the node says that it is short of space", reason).await
}

async fn put(client: &RdbClient, key: &str) -> Result<Swap, Error> {
    client.cas_put("notes", key.to_owned(), "v", 0).await
}

/// Writes one key after the other until one is written; those that may have been are not written again.
async fn resumed(client: &RdbClient, since: Instant) {
    for attempt in 0.. {
        match put(client, &format!("resumed/{attempt}")).await {
            Ok(_) => break,
            Err(Error::NoSpace { .. } | Error::Unavailable { .. } | Error::Indeterminate { .. }) => {}
            Err(error) => panic!("{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let took = since.elapsed();
    photon_testkit::budget::time("resuming writes", took, RESUMED_MAX);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn full_node_refuses_writes_by_type_serves_reads_and_resumes_by_itself() {
    let (cloud, disk) = (Cloud::new(), Disk::of_mib(200));
    let node = start(&cloud, &disk, 1, &[free_address()], 64 << 20).await;
    ready(&node).await;
    let client = cloud.client([&node]);
    create(&client, "notes", NamespaceMode::Strong).await;
    put(&client, "before").await.unwrap();
    put(&client, "unwanted").await.unwrap();
    disk.fill();
    let reason = short(&node).await;
    assert!(reason.starts_with("writes are refused, reads continue: "), "{reason}");
    client.cas_delete("notes", "unwanted", 2).await.unwrap();
    assert!(client.get("notes", "unwanted").await.unwrap().record.is_none(), "a deletion passes");
    let refused = put(&client, "meanwhile").await.unwrap_err();
    assert!(matches!(&refused, Error::NoSpace { quota, .. } if quota == "disk"), "{refused}");
    let request = CasRequest {
        namespace: "notes".to_owned(),
        key: "meanwhile".into(),
        value: "v".into(),
        ..CasRequest::default()
    };
    let status = KvCasClient::new(node.caller(&cloud.operator()).await).compare_and_swap(request).await;
    let status = status.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().starts_with("the disk is full, nothing was written: "), "{}", status.message());
    assert!(client.get("notes", "before").await.unwrap().record.is_some());
    assert!(client.get("notes", "meanwhile").await.unwrap().record.is_none());
    disk.free();
    resumed(&client, Instant::now()).await;
    ready(&node).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn full_cluster_accepts_only_deletions_at_every_node() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(400);
    let members = [free_address(), free_address()];
    let mut nodes = Vec::new();
    for (id, address) in (1..).zip(members) {
        let mut config = cloud.config(id, address, &members);
        config.node.data_dir = disk.path().join(id.to_string());
        config.storage.space_low_bytes = 64 << 20;
        nodes.push(cloud.start(config).await.unwrap());
    }
    for node in &nodes {
        ready(node).await;
    }
    let client = cloud.client(&nodes);
    create(&client, "notes", NamespaceMode::Strong).await;
    for node in &nodes {
        put(&client, &node.endpoint).await.unwrap();
    }

    disk.fill();
    wait_for("writes are refused", async || {
        let probe = client.cas_put("notes", "probe", "v", 1).await;
        matches!(probe, Err(Error::NoSpace { .. })).then_some(())
    })
    .await;

    for node in &nodes {
        let mut cas = KvCasClient::new(node.caller(&cloud.operator()).await);
        let request = |op| CommitRequest {
            namespace: "notes".to_owned(),
            writes: vec![Write { key: node.endpoint.clone().into(), op: Some(op) }],
            ..CommitRequest::default()
        };
        let status = cas.commit(request(Op::Put("larger".into()))).await.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
        cas.commit(request(Op::Delete(true))).await.unwrap();
        assert_eq!(client.get("notes", &node.endpoint).await.unwrap().record, None);
    }
    disk.free();
    for node in nodes {
        node.stop().await;
    }
}

/// Writes until told to stop, and counts what is refused for want of room; returns what was acknowledged.
async fn write(
    client: RdbClient,
    writer: usize,
    stop: CancellationToken,
    refused: Arc<AtomicU32>,
) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if stop.is_cancelled() {
            break;
        }
        let key = format!("{writer}/{number}");
        match client.cas_put("notes", key.clone(), vec![7; 64 << 10], 0).await {
            Ok(_) => acknowledged.push(key),
            Err(Error::NoSpace { .. }) => {
                refused.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Err(Error::Indeterminate { .. } | Error::Unavailable { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
    acknowledged
}

/// Writers, as many as given, until `stop`.
fn writers(
    client: &RdbClient,
    count: usize,
    stop: &CancellationToken,
) -> (JoinSet<Vec<String>>, Arc<AtomicU32>) {
    let refused = Arc::new(AtomicU32::new(0));
    let mut writers = JoinSet::new();
    for writer in 0..count {
        writers.spawn(write(client.clone(), writer, stop.clone(), Arc::clone(&refused)));
    }
    (writers, refused)
}

/// Bytes that do not compress.
fn noise(count: usize) -> Vec<u8> {
    let mut state = 1_u64;
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    };
    (0..count).map(next).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn large_namespace_is_stopped_before_the_others_and_grows_back_after_a_deletion() {
    let (cloud, disk) = (Cloud::new(), Disk::of_mib(300));
    let node = start(&cloud, &disk, 1, &[free_address()], 64 << 20).await;
    ready(&node).await;
    let client = cloud.client([&node]);
    create(&client, "notes", NamespaceMode::Strong).await;
    create(&client, "large", NamespaceMode::Strong).await;
    let value = noise(512 << 10);
    for number in 0.. {
        match client.cas_put("large", number.to_string(), value.clone(), 0).await {
            Ok(_) | Err(Error::Indeterminate { .. } | Error::Unavailable { .. }) => {}
            Err(Error::NoSpace { .. }) => break,
            Err(error) => panic!("{error}"),
        }
    }
    put(&client, "meanwhile").await.unwrap();
    let first = client.get("large", "0").await.unwrap().record.unwrap();
    client.cas_delete("large", "0", first.version).await.unwrap();
    client.cas_put("large", "0", value, 0).await.unwrap();
    client.cas_put("large", "quota", "1", 0).await.expect("a small new setting is admitted");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn deleted_namespaces_give_the_small_disk_that_they_have_filled_its_room_back() {
    let (cloud, disk) = (Cloud::new(), Disk::of_mib(300));
    let node = start(&cloud, &disk, 1, &[free_address()], 64 << 20).await;
    ready(&node).await;
    let client = cloud.client([&node]);
    create(&client, "notes", NamespaceMode::Strong).await;
    // Each is too small to be stopped before the disk is full.
    let (names, value): (Vec<_>, _) =
        ((0..150).map(|number| format!("n{number}")).collect(), noise(900 << 10));
    for name in &names {
        create(&client, name, NamespaceMode::Strong).await;
    }
    for (number, name) in names.iter().cycle().enumerate() {
        match client.cas_put(name, number.to_string(), value.clone(), 0).await {
            Ok(_) | Err(Error::Indeterminate { .. } | Error::Unavailable { .. }) => {}
            Err(Error::NoSpace { .. }) => break,
            Err(error) => panic!("{error}"),
        }
    }
    for name in &names {
        client.namespaces().delete(name).await.unwrap();
    }
    wait_for("writes resume", async || put(&client, "after").await.ok()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn log_and_database_that_meet_a_full_disk_lose_nothing_and_go_on() {
    let (cloud, disk) = (Cloud::new(), Disk::of_mib(160));
    let node = start(&cloud, &disk, 1, &[free_address()], 0).await;
    ready(&node).await;
    let client = cloud.client([&node]);
    create(&client, "notes", NamespaceMode::Strong).await;
    disk.fill();
    let stop = CancellationToken::new();
    let (writers, refused) = writers(&client, 4, &stop);
    let reason = short(&node).await;
    assert!(reason.contains("disk"), "{reason}");
    wait_for("writes are refused", async || {
        matches!(put(&client, "meanwhile").await, Err(Error::NoSpace { .. })).then_some(())
    })
    .await;
    // A write that was under way when the disk was full may wait for room until its deadline.
    wait_for("a writer was refused", async || (refused.load(Ordering::Relaxed) > 0).then_some(())).await;
    disk.free();
    resumed(&client, Instant::now()).await;
    ready(&node).await;
    stop.cancel();
    for key in writers.join_all().await.iter().flatten() {
        assert!(client.get("notes", key.clone()).await.unwrap().record.is_some(), "{key} is lost");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn node_that_somebody_else_fills_under_load_goes_on_to_serve_reads() {
    let (cloud, disk) = (Cloud::new(), Disk::of_mib(400));
    let node = start(&cloud, &disk, 1, &[free_address()], 64 << 20).await;
    ready(&node).await;
    let client = cloud.client([&node]);
    create(&client, "notes", NamespaceMode::Strong).await;
    let stop = CancellationToken::new();
    let (writers, _refused) = writers(&client, 4, &stop);
    wait_for("something was written", async || client.get("notes", "0/50").await.ok()?.record).await;
    disk.fill();
    short(&node).await;
    for _again in 0..50 {
        assert!(client.get("notes", "0/50").await.unwrap().record.is_some());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    stop.cancel();
    writers.join_all().await;
    disk.free();
    resumed(&client, Instant::now()).await;
    ready(&node).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn node_on_a_full_disk_stops_when_it_is_told_to() {
    let (cloud, disk) = (Cloud::new(), Disk::of_mib(100));
    let node = start(&cloud, &disk, 1, &[free_address()], 0).await;
    ready(&node).await;
    let client = cloud.client([&node]);
    create(&client, "notes", NamespaceMode::Strong).await;
    disk.fill();
    let stop = CancellationToken::new();
    let (writers, _refused) = writers(&client, 1, &stop);
    short(&node).await;
    stop.cancel();
    node.stop().await;
    writers.join_all().await;
}

async fn leader(client: &RdbClient) -> usize {
    wait_for("there is a leader", async || {
        let status = client.cluster().status().await.ok()?;
        usize::try_from(status.regions.first()?.leader_id).ok()?.checked_sub(1)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs root"]
async fn leader_that_is_short_of_space_hands_over_and_three_full_disks_refuse() {
    let cloud = Cloud::new();
    let disks: Vec<Disk> = (0..3).map(|_| Disk::of_mib(200)).collect();
    let members: Vec<SocketAddr> = (0..3).map(|_| free_address()).collect();
    let mut nodes = Vec::new();
    for (id, disk) in (1..).zip(&disks) {
        nodes.push(start(&cloud, disk, id, &members, 64 << 20).await);
    }
    for node in &nodes {
        ready(node).await;
    }
    let client = cloud.client(&nodes);
    create(&client, "notes", NamespaceMode::Strong).await;
    put(&client, "before").await.unwrap();
    let full = leader(&client).await;
    disks[full].fill();
    short(&nodes[full]).await;
    wait_for("another node leads", async || (leader(&client).await != full).then_some(())).await;
    for number in 0..50 {
        put(&client, &format!("with one full/{number}")).await.unwrap();
    }
    for (index, disk) in disks.iter().enumerate().filter(|(index, _)| *index != full) {
        disk.fill();
        short(&nodes[index]).await;
    }
    wait_for("writes are refused", async || {
        matches!(put(&client, "meanwhile").await, Err(Error::NoSpace { .. })).then_some(())
    })
    .await;
    for node in &nodes {
        assert!(cloud.client([node]).get("notes", "before").await.unwrap().record.is_some());
    }
    disks.iter().for_each(Disk::free);
    resumed(&client, Instant::now()).await;
    for node in &nodes {
        ready(node).await;
        let one = cloud.client([node]);
        assert!(one.get("notes", "with one full/49").await.unwrap().record.is_some());
    }
    for node in nodes {
        node.stop().await;
    }
}

/// It hears the leader all the time, so that says nothing of how old its records are.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs root"]
async fn follower_that_has_no_room_for_the_log_tells_how_old_its_records_are() {
    const AGE_MAX: Duration = Duration::from_secs(1);
    let (cloud, disk) = (Cloud::new(), Disk::of_mib(160));
    let members: Vec<SocketAddr> = (0..3).map(|_| free_address()).collect();
    let mut nodes = vec![start(&cloud, &disk, 1, &members, 0).await];
    for id in 2..=3 {
        let address = members[usize::try_from(id - 1).unwrap()];
        nodes.push(cloud.start(cloud.config(id, address, &members)).await.unwrap());
    }
    for node in &nodes {
        ready(node).await;
    }
    let (follower, client) = (cloud.client([&nodes[0]]), cloud.client(&nodes[1..]));
    client.cluster().transfer_leader(2).await.unwrap();
    create(&client, "sessions", NamespaceMode::Eventual).await;
    client.raw_put("sessions", "k", "v").await.unwrap();
    let fresh = async || follower.raw_get_within("sessions", "k", AGE_MAX).await;
    wait_for("the follower has it", async || fresh().await.ok()?.record).await;
    disk.fill();
    let refused = wait_for("the follower is behind and refuses", async || {
        client.raw_put("sessions", "other", vec![7; 256 << 10]).await.unwrap();
        let lag_ms = follower.raw_get("sessions", "k").await.unwrap().staleness.lag_ms;
        // Between the two reads it may make room for itself and catch up.
        if u128::from(lag_ms) > 2 * AGE_MAX.as_millis() { fresh().await.err() } else { None }
    })
    .await;
    assert!(matches!(refused, Error::Unavailable { .. }), "{refused:?}");
    disk.free();
    wait_for("the follower has caught up", async || fresh().await.ok()?.record).await;
    for node in nodes {
        node.stop().await;
    }
}
