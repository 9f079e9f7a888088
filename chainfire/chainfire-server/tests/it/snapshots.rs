//! Saving snapshots and restoring them into a new cluster, including one saved by etcd.

use std::{fs, path::PathBuf, time::SystemTime};

use chainfire_proto::{
    etcdserverpb::{
        LeaseGrantRequest, LeaseLeasesRequest, MemberAddRequest, PutRequest, RangeRequest, SnapshotRequest,
        WatchCreateRequest, WatchResponse, lease_client::LeaseClient,
    },
    mvccpb::KeyValue,
};
use chainfire_server::{
    Config,
    restore::{Args, Choices, RestoreError, restore, restore_with},
};
use sha2::{Digest as _, Sha256};

use crate::{
    cloud::{Cloud, Running, free_address, wait_for},
    streams::{create, half_closed_watch, next},
    users::{enable, token, with_token},
};

/// Saved by etcd 3.4.23; its history is compacted up to revision 20.
const ETCD_SNAPSHOT: &[u8] = include_bytes!("../../src/snapshot_file/etcd-3.4.db");

async fn save(node: &Running, token: &str) -> Vec<u8> {
    let request = with_token(token, SnapshotRequest {});
    let mut chunks = node.maintenance().snapshot(request).await.unwrap().into_inner();
    let mut file = Vec::new();
    let mut announced_sizes = Vec::new();
    while let Some(chunk) = chunks.message().await.unwrap() {
        file.extend(chunk.blob);
        announced_sizes.push(file.len() as u64 + chunk.remaining_bytes);
    }
    let size = file.len() as u64;
    assert!(
        announced_sizes.iter().all(|end| *end == size),
        "{size} bytes, but the chunks announced {announced_sizes:?}"
    );
    file
}

/// The restore arguments for this node.
fn args(snapshot: PathBuf, config: &Config) -> Args {
    Args {
        snapshot,
        data_dir: config.node.data_dir.clone(),
        cluster: config.cluster.id.clone(),
        node_id: config.node.id,
        members: config.cluster.initial_members.clone(),
    }
}

/// Restores `file` and starts a single-node cluster from it.
async fn start_from_snapshot(cloud: &Cloud, file: &[u8]) -> Running {
    fs::write(cloud.path("saved.db"), file).unwrap();
    let address = free_address();
    let mut config = cloud.config(1, address, &[address]);
    config.node.data_dir = cloud.path("new1");
    let args = args(cloud.path("saved.db"), &config);
    restore(&args).unwrap();
    assert!(matches!(restore(&args), Err(RestoreError::Occupied(_))));
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    node
}

async fn leases(node: &Running) -> Vec<i64> {
    let list = LeaseClient::new(node.channel.clone()).lease_leases(LeaseLeasesRequest {}).await.unwrap();
    list.into_inner().leases.iter().map(|lease| lease.id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn restored_data_is_served_and_replicated_to_new_member() {
    let cloud = Cloud::new();
    let old = cloud.single().await;
    for number in 0..200 {
        old.put(&format!("k/{number}"), &"x".repeat(10_000)).await.unwrap();
    }
    let revision = old.put("last", "1").await.unwrap();
    let records = old.range("k/", "k0").await.unwrap().kvs;
    let file = save(&old, "").await;
    old.stop().await;
    let first = start_from_snapshot(&cloud, &file).await;
    assert_eq!(first.get("last").await.as_deref(), Some("1"));
    assert_eq!(first.range("k/", "k0").await.unwrap().kvs, records);
    assert_eq!(first.put("new", "1").await.unwrap(), revision + 1);
    let address = free_address();
    let request = MemberAddRequest { peer_ur_ls: vec![format!("https://{address}")], is_learner: false };
    let id = first.cluster().member_add(request).await.unwrap().into_inner().member.unwrap().id;
    let second = cloud.start(cloud.config(id, address, &[])).await.unwrap();
    second.ready().await;
    wait_for("the new node has all keys", async || {
        (second.range("k/", "k0").await.ok()?.count == 200 && second.get("new").await.is_some()).then_some(())
    })
    .await;
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn restore_preserves_leases_and_users() {
    let cloud = Cloud::new();
    let old = cloud.single().await;
    let grant = LeaseGrantRequest { ttl: 5, id: 7 };
    LeaseClient::new(old.channel.clone()).lease_grant(grant).await.unwrap();
    let put = PutRequest { key: "a/leased".into(), lease: 7, ..PutRequest::default() };
    old.kv().put(put).await.unwrap();
    enable(&old).await;
    let file = save(&old, &token(&old, "root", "root's").await.unwrap()).await;
    old.stop().await;
    let new = start_from_snapshot(&cloud, &file).await;
    // The first leader creates the token signing key.
    let alice = wait_for("alice can authenticate", async || token(&new, "alice", "alice's").await.ok()).await;
    wait_for("the lease expires and its key is deleted", async || {
        let range = RangeRequest { key: "a/leased".into(), ..RangeRequest::default() };
        let response = new.kv().range(with_token(&alice, range)).await.ok()?;
        response.into_inner().kvs.is_empty().then_some(())
    })
    .await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn etcd_snapshot_is_restored() {
    let cloud = Cloud::new();
    let node = start_from_snapshot(&cloud, ETCD_SNAPSHOT).await;
    let response = node.range("k/1", "").await.unwrap();
    let expected = KeyValue {
        key: "k/1".into(),
        value: "again".into(),
        create_revision: 2,
        mod_revision: 34,
        version: 2,
        lease: 0,
    };
    assert_eq!((response.header.unwrap().revision, response.kvs), (35, vec![expected]));
    assert_eq!(node.range("k/", "k0").await.unwrap().count, 28);
    let leased = node.range("leased", "").await.unwrap().kvs.remove(0);
    assert_eq!(leases(&node).await, [leased.lease]);
    let read_at = |revision| RangeRequest { key: "k/1".into(), revision, ..RangeRequest::default() };
    let previous = node.kv().range(read_at(33)).await.unwrap().into_inner().kvs.remove(0);
    assert_eq!((&previous.value[..], previous.mod_revision), (&b"v1"[..], 2));
    let error = node.kv().range(read_at(19)).await.unwrap_err();
    assert!(error.message().contains("compacted"), "{error}");
    check_etcd_passwords(&node).await;
    node.stop().await;
}

/// Checks that password hashes created by etcd are accepted.
async fn check_etcd_passwords(node: &Running) {
    use chainfire_proto::etcdserverpb::{AuthEnableRequest, AuthUserGrantRoleRequest};
    let grant = AuthUserGrantRoleRequest { user: "root".to_owned(), role: "root".to_owned() };
    crate::users::auth(node).user_grant_role(grant).await.unwrap();
    crate::users::auth(node).auth_enable(AuthEnableRequest {}).await.unwrap();
    let bob = token(node, "bob", "pw").await.unwrap();
    let range = RangeRequest { key: "k/1".into(), ..RangeRequest::default() };
    assert_eq!(node.kv().range(with_token(&bob, range)).await.unwrap().into_inner().count, 1);
}

/// Restores `file` with the given options. Returns the node's configuration and revision.
fn restore_file(cloud: &Cloud, file: &[u8], choices: Choices) -> Result<(Config, i64), RestoreError> {
    fs::write(cloud.path("saved.db"), file).unwrap();
    let address = free_address();
    let mut config = cloud.config(1, address, &[address]);
    config.node.data_dir = cloud.path(&format!("of-{}", address.port()));
    let restored = restore_with(&args(cloud.path("saved.db"), &config), choices)?;
    Ok((config, restored.revision))
}

#[test]
fn raw_etcd_database_requires_skip_hash_check() {
    let cloud = Cloud::new();
    let without_hash = &ETCD_SNAPSHOT[..ETCD_SNAPSHOT.len() - 32];
    let error = restore_file(&cloud, without_hash, Choices::default()).unwrap_err();
    assert!(error.to_string().contains("--skip-hash-check"), "{error}");
    let unchecked = Choices { skip_hash_check: true, ..Choices::default() };
    assert_eq!(restore_file(&cloud, without_hash, unchecked).unwrap().1, 35);
    // A file with a hash is also accepted, even if the hash is wrong.
    assert_eq!(restore_file(&cloud, &[without_hash, &[7; 32]].concat(), unchecked).unwrap().1, 35);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_cluster_never_reuses_old_revisions() {
    let cloud = Cloud::new();
    let (config, revision) = restore_file(&cloud, ETCD_SNAPSHOT, Choices::default()).unwrap();
    assert_eq!(revision, 35, "the revision is unchanged until the first write");
    let unix_time_s = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()).unwrap();
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    let rolled_back_read = RangeRequest { key: "k/1".into(), revision: 36, ..RangeRequest::default() };
    let compacted = node.kv().range(rolled_back_read.clone()).await.unwrap_err();
    assert!(compacted.message().contains("compacted"), "{compacted}");
    // Also skips the revisions of an earlier restore of this file, if it wrote fewer than 100 per second.
    assert!(node.put("k/1", "anew").await.unwrap() >= 100 * unix_time_s);
    assert_eq!(node.kv().range(rolled_back_read).await.unwrap_err().message(), compacted.message());
    node.stop().await;
    let as_etcdutl = Choices { bump_revision: Some(1_000), mark_compacted: true, ..Choices::default() };
    assert_eq!(restore_file(&cloud, ETCD_SNAPSHOT, as_etcdutl).unwrap().1, 1_035);
}

/// Creates a watch and returns its first response after `created`.
async fn first_watch_response(node: &Running, start_revision: i64) -> WatchResponse {
    let mut responses = half_closed_watch(node, WatchCreateRequest { start_revision, ..create("k/1") }).await;
    assert!(next(&mut responses).await.unwrap().created);
    next(&mut responses).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_watches_from_rolled_back_revisions_are_cancelled() {
    let cloud = Cloud::new();
    let (config, revision) = restore_file(&cloud, ETCD_SNAPSHOT, Choices::default()).unwrap();
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    let before_write = first_watch_response(&node, revision + 2).await;
    let new_revision = node.put("k/1", "anew").await.unwrap();
    let after_write = first_watch_response(&node, revision + 2).await;
    for cancelled in [before_write, after_write] {
        assert!(cancelled.canceled && cancelled.events.is_empty(), "{cancelled:?}");
        assert!((revision + 2..=new_revision).contains(&cancelled.compact_revision), "{cancelled:?}");
    }
    for start_revision in [revision + 1, new_revision] {
        assert_eq!(first_watch_response(&node, start_revision).await.events.len(), 1);
    }
    node.stop().await;
}

#[test]
fn corrupt_snapshot_creates_no_data_dir() {
    let cloud = Cloud::new();
    let address = free_address();
    let config = cloud.config(1, address, &[address]);
    let mut modified = ETCD_SNAPSHOT.to_vec();
    modified[9_000] ^= 1;
    for damaged in [&ETCD_SNAPSHOT[..ETCD_SNAPSHOT.len() - 4_096], &ETCD_SNAPSHOT[..20], &modified, b""] {
        fs::write(cloud.path("damaged.db"), damaged).unwrap();
        let error = restore(&args(cloud.path("damaged.db"), &config)).unwrap_err();
        assert!(error.to_string().contains("cut short or damaged"), "{error}");
        assert!(!config.node.data_dir.exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_does_not_start_after_partial_restore() {
    let cloud = Cloud::new();
    let address = free_address();
    let config = cloud.config(1, address, &[address]);
    // Point the last key's row outside its page, but keep the hash valid.
    let (database, _hash) = ETCD_SNAPSHOT.split_at(ETCD_SNAPSHOT.len() - 32);
    let mut damaged = database.to_vec();
    damaged[4 * 4_096 + 16 + 33 * 16 + 4..][..4].fill(0xff);
    let hash = Sha256::digest(&damaged);
    fs::write(cloud.path("damaged.db"), [&damaged[..], &hash].concat()).unwrap();
    let error = restore(&args(cloud.path("damaged.db"), &config)).unwrap_err();
    assert_eq!(error.to_string(), "the snapshot is damaged at page 4: a row is out of bounds");
    assert!(cloud.start(config).await.is_err());
}
