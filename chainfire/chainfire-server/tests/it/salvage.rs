//! `snapshot save --data-dir` on the directory of a killed process. FlareDB's tests cover the shared code.

use std::fs;

use chainfire_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest,
    compare::{CompareTarget, TargetUnion},
    kv_client::KvClient,
    lease_client::LeaseClient,
    request_op::Request,
};
use chainfire_server::{
    Config,
    restore::{Args, Choices, restore_with},
};
use serde_json::Value;
use tokio::process::{Child, Command};
use tonic::transport::Channel;

use crate::{
    cloud::{Cloud, Running, free_address, wait_for},
    damaged_files::{fingerprint, overwrite},
};

const CHAINFIRE: &str = env!("CARGO_BIN_EXE_chainfire");
/// Incompressible, so that tests can find them in data files.
const MARKED_VALUE: &str = "Zq7#kP2!vX9@mB4$";
const LEASE: i64 = i64::from_be_bytes(*b"Hw3%nT8&");
/// The part of the lease's rows that holds its id.
const MARKED_LEASE: &str = "w3%nT8&";

async fn spawn(cloud: &Cloud, config: &Config) -> (Child, Channel) {
    let file = cloud.write("node.json", &serde_json::to_string(config).unwrap());
    let mut command = Command::new(CHAINFIRE);
    command.arg("serve").arg("--config").arg(file).env_clear().kill_on_drop(true);
    let child = command.stderr(fs::File::create(cloud.path("node.log")).unwrap()).spawn().unwrap();
    let channel = cloud.channel(config, &cloud.member());
    let read = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    wait_for("the node serves", async || KvClient::new(channel.clone()).range(read.clone()).await.ok()).await;
    (child, channel)
}

fn put(key: &str, value: impl Into<Vec<u8>>) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.into().into(), ..PutRequest::default() }
}

/// Puts `value` if the key was last changed at `revision`, and returns the new revision.
async fn swap(channel: &Channel, key: &str, revision: i64, value: &str) -> i64 {
    let compare = Compare {
        key: key.to_owned().into(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    };
    let success = vec![RequestOp { request: Some(Request::RequestPut(put(key, value))) }];
    let txn = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
    let response = KvClient::new(channel.clone()).txn(txn).await.unwrap().into_inner();
    assert!(response.succeeded);
    response.header.unwrap().revision
}

/// Creates the directory of a node that starts with `key-0` to `key-9`, a lease and its key in its tables.
/// Returns the revision of `key-5`, which has the marked value.
async fn create_tables(cloud: &Cloud, config: &Config) -> i64 {
    let source = cloud.single().await;
    let mut marked_revision = 0;
    for number in 0..10 {
        let noise = || (0..9_000).map(|_| rand::random::<u8>());
        let marker = if number == 5 { MARKED_VALUE } else { "" };
        let value: Vec<u8> = noise().chain(marker.bytes()).chain(noise()).collect();
        let response = source.kv().put(put(&format!("key-{number}"), value)).await.unwrap().into_inner();
        if number == 5 {
            marked_revision = response.header.unwrap().revision;
        }
    }
    let grant = LeaseGrantRequest { id: LEASE, ttl: 3_600 };
    LeaseClient::new(source.channel.clone()).lease_grant(grant).await.unwrap();
    source.kv().put(PutRequest { lease: LEASE, ..put("leased", "v") }).await.unwrap();
    let mut chunks =
        source.maintenance().snapshot(chainfire_proto::etcdserverpb::SnapshotRequest {}).await.unwrap();
    let mut file = Vec::new();
    while let Some(chunk) = chunks.get_mut().message().await.unwrap() {
        file.extend(chunk.blob);
    }
    source.stop().await;
    fs::write(cloud.path("saved"), file).unwrap();
    restore(cloud, config);
    marked_revision
}

fn new_config(cloud: &Cloud, name: &str) -> Config {
    let address = free_address();
    let mut config = cloud.config(1, address, &[address]);
    config.node.data_dir = cloud.path(name);
    config
}

fn restore(cloud: &Cloud, config: &Config) {
    let args = Args {
        snapshot: cloud.path("saved"),
        data_dir: config.node.data_dir.clone(),
        cluster: config.cluster.id.clone(),
        node_id: 1,
        members: config.cluster.initial_members.clone(),
    };
    restore_with(&args, Choices::default()).unwrap();
}

async fn run_save(cloud: &Cloud, config: &Config) -> std::process::Output {
    let mut command = Command::new(CHAINFIRE);
    command.args(["snapshot", "save", "--output", "json"]).arg(cloud.path("saved"));
    command.arg("--data-dir").arg(&config.node.data_dir).env_clear().output().await.unwrap()
}

/// Saves a stopped node, and returns the losses and a node called `name` that was restored from the file.
async fn salvage(cloud: &Cloud, config: &Config, name: &str) -> (Vec<Value>, Running) {
    let before = fingerprint(&config.node.data_dir);
    let output = run_save(cloud, config).await;
    assert!(fingerprint(&config.node.data_dir) == before, "the directory has changed");
    let stderr = String::from_utf8_lossy(&output.stderr);
    let losses: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{stderr}"));
    assert_eq!(output.status.code(), Some(if losses.is_empty() { 0 } else { 2 }), "{stderr}");
    let config = new_config(cloud, name);
    restore(cloud, &config);
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    (losses, node)
}

/// Returns the granted TTL and the keys of the lease.
async fn lease(node: &Running) -> (i64, Vec<bytes::Bytes>) {
    let request = LeaseTimeToLiveRequest { id: LEASE, keys: true };
    let response =
        LeaseClient::new(node.channel.clone()).lease_time_to_live(request).await.unwrap().into_inner();
    (response.granted_ttl, response.keys)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_is_saved_intact_and_around_damage() {
    let cloud = Cloud::new();
    let config = new_config(&cloud, "killed");
    let marked_revision = create_tables(&cloud, &config).await;
    let (mut child, channel) = spawn(&cloud, &config).await;
    let delete = DeleteRangeRequest { key: "key-1".into(), ..DeleteRangeRequest::default() };
    KvClient::new(channel.clone()).delete_range(delete).await.unwrap();
    swap(&channel, "key-5", marked_revision, "rewritten").await;
    let revision = swap(&channel, "logged", 0, "first").await;
    let revision = swap(&channel, "logged", revision, "second").await;
    let refusal = run_save(&cloud, &config).await;
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("a running node uses"), "{refusal:?}");
    let all_keys = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
    let expected = KvClient::new(channel).range(all_keys).await.unwrap().into_inner().kvs;
    child.kill().await.unwrap();

    let (losses, node) = salvage(&cloud, &config, "intact").await;
    assert!(losses.is_empty(), "{losses:?}");
    assert!(node.range("\0", "\0").await.unwrap().kvs == expected);
    assert_eq!(lease(&node).await, (3_600, vec!["leased".into()]));
    node.stop().await;

    assert!(overwrite(&config.node.data_dir.join("state"), MARKED_VALUE, 1));
    let (losses, node) = salvage(&cloud, &config, "around-damage").await;
    let summary = |loss: &Value| ["kind", "first_key", "last_key"].map(|field| loss[field].clone());
    let summaries: Vec<_> = losses.iter().map(summary).collect();
    assert_eq!(summaries, [["records", "key-4", "key-6"], ["replayed", "logged", "logged"]]);
    let records = node.range("\0", "\0").await.unwrap().kvs;
    let contents = |records: &[chainfire_proto::mvccpb::KeyValue]| {
        Vec::from_iter(records.iter().map(|kv| (kv.key.clone(), kv.value.clone(), kv.mod_revision)))
    };
    assert!(contents(&records) == contents(&expected));
    assert!(swap(&node.channel, "logged", revision, "third").await > revision + 1_000_000);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_of_a_lost_lease_gets_a_new_one() {
    let cloud = Cloud::new();
    let config = new_config(&cloud, "stopped");
    create_tables(&cloud, &config).await;
    assert!(overwrite(&config.node.data_dir.join("state"), MARKED_LEASE, 1));

    let (losses, node) = salvage(&cloud, &config, "restored").await;

    assert_eq!(Vec::from_iter(losses.iter().map(|loss| &loss["kind"])), ["settings"]);
    assert_eq!(node.range("\0", "\0").await.unwrap().count, 11);
    assert_eq!(lease(&node).await, (60, vec!["leased".into()]));
    node.stop().await;
}
