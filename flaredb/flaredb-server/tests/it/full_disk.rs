//! Full disks: writes fail with a clear error, reads continue, no data is lost, and writes resume
//! automatically.

use std::{
    fs::File,
    net::SocketAddr,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use flaredb_client::{Error, RdbClient, Swap};
use flaredb_proto::v1::{
    CasRequest, CommitRequest, NamespaceMode, SetProjectBudgetRequest, Write, kv_cas_client::KvCasClient,
    write::Op,
};
use photon_testkit::disk::Disk;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::cloud::{Cloud, RunningNode, create_namespace, free_address, wait_for};

/// Writes must resume within this time after space is freed.
const RESUME_TIME_MAX: Duration = Duration::from_secs(10);

async fn start(cloud: &Cloud, disk: &Disk, id: u64, members: &[SocketAddr], low_bytes: u64) -> RunningNode {
    let mut config = cloud.config(id, members[usize::try_from(id - 1).unwrap()], members);
    config.node.data_dir = disk.path().join("data");
    config.storage.space_low_bytes = low_bytes;
    cloud.start(config).await.unwrap()
}

async fn wait_until_ready(node: &RunningNode) {
    wait_for("the node is ready", async || node.process.health().readiness().is_ready().then_some(())).await;
}

async fn wait_for_low_space(node: &RunningNode) -> String {
    let reason = async || node.process.health().readiness().conditions["space"].reason.clone();
    wait_for("the node reports low disk space", reason).await
}

async fn put(client: &RdbClient, key: &str) -> Result<Swap, Error> {
    client.cas_put("notes", key.to_owned(), "v", 0).await
}

/// Retries until a write succeeds, and checks how long that took. Each attempt uses a new key, because a
/// failed one may have been applied.
async fn assert_writes_resume(client: &RdbClient, since: Instant) {
    for attempt in 0.. {
        match put(client, &format!("resumed/{attempt}")).await {
            Ok(_) => break,
            Err(Error::NoSpace { .. } | Error::Unavailable { .. } | Error::Indeterminate { .. }) => {}
            Err(error) => panic!("{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let elapsed = since.elapsed();
    photon_testkit::budget::time("resuming writes", elapsed, RESUME_TIME_MAX);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn full_node_rejects_writes_serves_reads_and_recovers() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(200);
    let node = start(&cloud, &disk, 1, &[free_address()], 64 << 20).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    put(&client, "before").await.unwrap();
    put(&client, "unwanted").await.unwrap();
    disk.fill();
    let reason = wait_for_low_space(&node).await;
    assert!(reason.starts_with("writes are refused, reads continue: "), "{reason}");
    client.cas_delete("notes", "unwanted", 2).await.unwrap();
    assert!(client.get("notes", "unwanted").await.unwrap().record.is_none(), "deletions are accepted");
    let error = put(&client, "meanwhile").await.unwrap_err();
    assert!(matches!(&error, Error::NoSpace { quota, .. } if quota == "disk"), "{error}");
    let request = CasRequest {
        namespace: "notes".to_owned(),
        key: "meanwhile".into(),
        value: "v".into(),
        ..CasRequest::default()
    };
    let mut cas = KvCasClient::new(node.caller(&cloud.operator()).await);
    let status = cas.compare_and_swap(request).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().starts_with("the disk is full, nothing was written: "), "{}", status.message());
    assert!(client.get("notes", "before").await.unwrap().record.is_some());
    assert!(client.get("notes", "meanwhile").await.unwrap().record.is_none());
    disk.free();
    assert_writes_resume(&client, Instant::now()).await;
    wait_until_ready(&node).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn exhausted_inodes_are_named() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(400);
    let node = start(&cloud, &disk, 1, &[free_address()], 16 << 20).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let limit_inodes = |count: u32| {
        let options = format!("remount,nr_inodes={count}");
        assert!(Command::new("mount").args(["-o", &options]).arg(disk.path()).status().unwrap().success());
    };
    limit_inodes(200);
    let filler = (0..).take_while(|index| File::create(disk.path().join(index.to_string())).is_ok());
    assert!(filler.count() > 0);

    // Only a new log segment or table needs an inode.
    let write = async {
        for index in 0..u32::MAX {
            client.cas_put("notes", index.to_string(), vec![7; 500_000], 0).await.ok();
        }
    };
    let reason = tokio::select! {
        reason = wait_for_low_space(&node) => reason,
        () = write => unreachable!(),
    };

    assert!(reason.contains("has run out of inodes"), "{reason}");
    limit_inodes(1_000);
    assert_writes_resume(&client, Instant::now()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn full_cluster_accepts_only_deletions_at_every_node() {
    let cloud = Cloud::new();
    // On a shared disk, the reserves that both nodes release would add up to enough space for writes.
    let disks = [Disk::of_mib(200), Disk::of_mib(200)];
    let members = [free_address(), free_address()];
    let mut nodes = Vec::new();
    for (id, disk) in (1..).zip(&disks) {
        nodes.push(start(&cloud, disk, id, &members, 64 << 20).await);
    }
    for node in &nodes {
        wait_until_ready(node).await;
    }
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    for node in &nodes {
        put(&client, &node.endpoint).await.unwrap();
    }

    for (node, disk) in nodes.iter().zip(&disks) {
        disk.fill();
        wait_for_low_space(node).await;
    }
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
        for (marker, value, is_accepted) in [
            ("other", vec![7; 100], false),
            ("a/frees-space", vec![7; 1_000], false),
            ("a/frees-space", vec![7; 100], true),
        ] {
            let mut update = request(Op::Put(value.into()));
            update.writes.push(Write { key: marker.into(), op: Some(Op::Delete(true)) });
            assert_eq!(cas.commit(update).await.is_ok(), is_accepted, "{marker}");
        }
        cas.commit(request(Op::Delete(true))).await.unwrap();
        assert_eq!(client.get("notes", &node.endpoint).await.unwrap().record, None);
    }
    disks.iter().for_each(Disk::free);
    for node in nodes {
        node.stop().await;
    }
}

/// Writes until `stop` is cancelled, counting `NoSpace` errors. Returns the acknowledged keys.
async fn write(
    client: RdbClient,
    writer: usize,
    stop: CancellationToken,
    rejections: Arc<AtomicU32>,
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
                rejections.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Err(Error::Indeterminate { .. } | Error::Unavailable { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
    acknowledged
}

/// Spawns `count` writers that run until `stop` is cancelled. Returns them and their shared count of
/// `NoSpace` errors.
fn spawn_writers(
    client: &RdbClient,
    count: usize,
    stop: &CancellationToken,
) -> (JoinSet<Vec<String>>, Arc<AtomicU32>) {
    let rejections = Arc::new(AtomicU32::new(0));
    let mut writers = JoinSet::new();
    for writer in 0..count {
        writers.spawn(write(client.clone(), writer, stop.clone(), Arc::clone(&rejections)));
    }
    (writers, rejections)
}

/// Returns incompressible bytes.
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
async fn large_namespace_is_limited_first_and_can_reuse_freed_space() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(300);
    let node = start(&cloud, &disk, 1, &[free_address()], 64 << 20).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    create_namespace(&client, "large", NamespaceMode::Strong).await;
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
async fn deleting_namespaces_reclaims_space_on_full_disk() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(300);
    let node = start(&cloud, &disk, 1, &[free_address()], 64 << 20).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    // Each namespace is too small to hit its own limit before the disk is full.
    let names: Vec<_> = (0..150).map(|number| format!("n{number}")).collect();
    let value = noise(900 << 10);
    for name in &names {
        create_namespace(&client, name, NamespaceMode::Strong).await;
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
async fn ballast_is_lent_to_unflushed_writes_but_not_to_new_ones() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(400);
    let node = start(&cloud, &disk, 1, &[free_address()], 64 << 20).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let ballast = disk.path().join("data/ballast");
    assert!(ballast.exists());
    // Too little to trigger a flush. The values compress, so a later flush does not change the free space.
    for number in 0..30 {
        client.cas_put("notes", number.to_string(), vec![7; 900 << 10], 0).await.unwrap();
    }

    disk.fill_except(56 << 20);

    let reason = wait_for_low_space(&node).await;
    assert!(!ballast.exists());
    // This would be enough for writes if it did not include the ballast's blocks.
    disk.fill_except(100 << 20);
    wait_for("the node has polled again", async || (wait_for_low_space(&node).await != reason).then_some(()))
        .await;
    assert!(matches!(put(&client, "meanwhile").await, Err(Error::NoSpace { .. })));
    disk.free();
    assert_writes_resume(&client, Instant::now()).await;
    assert!(ballast.exists());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn log_and_database_recover_from_enospc_without_loss() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(160);
    let node = start(&cloud, &disk, 1, &[free_address()], 0).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    disk.fill();
    let stop = CancellationToken::new();
    let (writers, rejections) = spawn_writers(&client, 4, &stop);
    let reason = wait_for_low_space(&node).await;
    assert!(reason.contains("disk"), "{reason}");
    wait_for("writes are refused", async || {
        matches!(put(&client, "meanwhile").await, Err(Error::NoSpace { .. })).then_some(())
    })
    .await;
    // A write that was in flight when the disk filled up may block until its deadline.
    wait_for("a writer was refused", async || (rejections.load(Ordering::Relaxed) > 0).then_some(())).await;
    disk.free();
    assert_writes_resume(&client, Instant::now()).await;
    wait_until_ready(&node).await;
    stop.cancel();
    for key in writers.join_all().await.iter().flatten() {
        assert!(client.get("notes", key.clone()).await.unwrap().record.is_some(), "{key} is lost");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn reads_continue_when_disk_is_filled_externally_under_load() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(400);
    let node = start(&cloud, &disk, 1, &[free_address()], 64 << 20).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let stop = CancellationToken::new();
    let (writers, _rejections) = spawn_writers(&client, 4, &stop);
    wait_for("something was written", async || client.get("notes", "0/50").await.ok()?.record).await;
    disk.fill();
    wait_for_low_space(&node).await;
    for _attempt in 0..50 {
        assert!(client.get("notes", "0/50").await.unwrap().record.is_some());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    stop.cancel();
    writers.join_all().await;
    disk.free();
    assert_writes_resume(&client, Instant::now()).await;
    wait_until_ready(&node).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn node_shuts_down_on_full_disk() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(100);
    let node = start(&cloud, &disk, 1, &[free_address()], 0).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    disk.fill();
    let stop = CancellationToken::new();
    let (writers, _rejections) = spawn_writers(&client, 1, &stop);
    wait_for_low_space(&node).await;
    stop.cancel();
    node.stop().await;
    writers.join_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn stopped_expiry_is_reported_until_it_resumes() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(100);
    let node = start(&cloud, &disk, 1, &[free_address()], 0).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    client.cas_put_with_ttl("notes", "lock", "v", 0, Duration::from_secs(3_600)).await.unwrap();
    let warning = async || node.process.health().readiness().conditions["expiry"].reason.clone();
    assert_eq!(warning().await, None);

    disk.fill();
    let stop = CancellationToken::new();
    let (writers, _rejections) = spawn_writers(&client, 1, &stop);

    let reason = wait_for("the node warns", warning).await;
    assert!(reason.starts_with("warning: records do not expire"), "{reason}");
    stop.cancel();
    disk.free();
    wait_for("the warning ends", async || warning().await.is_none().then_some(())).await;
    writers.join_all().await;
    node.stop().await;
}

async fn leader_index(client: &RdbClient) -> usize {
    wait_for("there is a leader", async || {
        let status = client.cluster().status().await.ok()?;
        usize::try_from(status.regions.first()?.leader_id).ok()?.checked_sub(1)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs root"]
async fn full_leader_steps_down_and_full_cluster_rejects_writes() {
    let cloud = Cloud::new();
    let disks: Vec<Disk> = (0..3).map(|_| Disk::of_mib(200)).collect();
    let members: Vec<SocketAddr> = (0..3).map(|_| free_address()).collect();
    let mut nodes = Vec::new();
    for (id, disk) in (1..).zip(&disks) {
        nodes.push(start(&cloud, disk, id, &members, 64 << 20).await);
    }
    for node in &nodes {
        wait_until_ready(node).await;
    }
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    put(&client, "before").await.unwrap();
    let full_node = leader_index(&client).await;
    disks[full_node].fill();
    wait_for_low_space(&nodes[full_node]).await;
    wait_for("another node is the leader", async || (leader_index(&client).await != full_node).then_some(()))
        .await;
    for number in 0..50 {
        put(&client, &format!("with one full/{number}")).await.unwrap();
    }
    for (index, disk) in disks.iter().enumerate().filter(|(index, _)| *index != full_node) {
        disk.fill();
        wait_for_low_space(&nodes[index]).await;
    }
    wait_for("writes are refused", async || {
        matches!(put(&client, "meanwhile").await, Err(Error::NoSpace { .. })).then_some(())
    })
    .await;
    for node in &nodes {
        assert!(cloud.client([node]).get("notes", "before").await.unwrap().record.is_some());
    }
    disks.iter().for_each(Disk::free);
    assert_writes_resume(&client, Instant::now()).await;
    for node in &nodes {
        wait_until_ready(node).await;
        let node_client = cloud.client([node]);
        assert!(node_client.get("notes", "with one full/49").await.unwrap().record.is_some());
    }
    for node in nodes {
        node.stop().await;
    }
}

/// The follower keeps receiving heartbeats, so leader contact is no measure of its staleness.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs root"]
async fn follower_with_full_disk_reports_lag() {
    const AGE_MAX: Duration = Duration::from_secs(1);
    let cloud = Cloud::new();
    let disk = Disk::of_mib(160);
    let members: Vec<SocketAddr> = (0..3).map(|_| free_address()).collect();
    let mut nodes = vec![start(&cloud, &disk, 1, &members, 0).await];
    for id in 2..=3 {
        let address = members[usize::try_from(id - 1).unwrap()];
        nodes.push(cloud.start(cloud.config(id, address, &members)).await.unwrap());
    }
    for node in &nodes {
        wait_until_ready(node).await;
    }
    let follower = cloud.client([&nodes[0]]);
    let client = cloud.client(&nodes[1..]);
    wait_for("node 2 leads", async || client.cluster().transfer_leader(2).await.ok()).await;
    create_namespace(&client, "sessions", NamespaceMode::Eventual).await;
    client.raw_put("sessions", "k", "v").await.unwrap();
    let fresh_read = async || follower.raw_get_within("sessions", "k", AGE_MAX).await;
    wait_for("the follower has the record", async || fresh_read().await.ok()?.record).await;
    disk.fill();
    let error = wait_for("the follower lags and rejects the read", async || {
        client.raw_put("sessions", "other", vec![7; 256 << 10]).await.unwrap();
        let lag_ms = follower.raw_get("sessions", "k").await.unwrap().staleness.lag_ms;
        // Between the two reads, the follower may free some space and catch up.
        if u128::from(lag_ms) > 2 * AGE_MAX.as_millis() { fresh_read().await.err() } else { None }
    })
    .await;
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    disk.free();
    wait_for("the follower has caught up", async || fresh_read().await.ok()?.record).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn projects_stop_before_system_namespaces() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(200);
    let node = start(&cloud, &disk, 1, &[free_address()], 16 << 20).await;
    wait_until_ready(&node).await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let budget = SetProjectBudgetRequest { bytes_max: Some(1 << 30), ..Default::default() };
    client.projects().set_budget(budget).await.unwrap();
    let carts = client.projects().create("", "carts", 1 << 30).await.unwrap().full_name;
    client.cas_put(&carts, "k", "v", 0).await.unwrap();

    disk.fill_except(64 << 20);

    assert!(matches!(client.cas_put(&carts, "k", "w", 1).await, Err(Error::NoSpace { .. })));
    put(&client, "system").await.unwrap();
    assert_eq!(client.cas_delete(&carts, "k", 1).await.unwrap(), Swap::Done(2));
    node.stop().await;
}
