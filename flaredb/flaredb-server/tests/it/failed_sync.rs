//! When a disk sync fails, the process exits immediately, without retrying the sync or acknowledging the
//! write.
//!
//! An `LD_PRELOAD` library fails the syncs of a real process once a trigger file exists, and records which
//! directories were synced.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use flaredb_client::{Error, RdbClient};
use flaredb_proto::v1::NamespaceMode;
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use crate::cloud::{Cloud, create_namespace, free_address, wait_for};

/// Compiles the `LD_PRELOAD` library to the given path.
fn compile_preload_library(path: &Path) {
    // Tests run in their package's directory.
    let source = "tests/it/failed_sync.c";
    let mut compiler = std::process::Command::new("cc");
    let result = compiler.args(["-shared", "-fPIC", "-O1", "-o"]).arg(path).arg(source).status();
    assert!(result.is_ok_and(|status| status.success()), "this test needs a C compiler, cc");
}

struct Node<'a> {
    cloud: &'a Cloud,
    client: RdbClient,
    config: PathBuf,
    data_dir: PathBuf,
}

impl<'a> Node<'a> {
    fn new(cloud: &'a Cloud) -> Self {
        compile_preload_library(&cloud.path("failed_sync.so"));
        let address = free_address();
        let config = cloud.config(1, address, &[address]);
        let client = cloud.client_for_endpoints(vec![config.node.endpoint.clone()]);
        let data_dir = config.node.data_dir.clone();
        let config = cloud.write("node.json", &serde_json::to_string(&config).unwrap());
        Self { cloud, client, config, data_dir }
    }

    async fn start(&self) -> Child {
        let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
        command.arg("serve").arg("--config").arg(&self.config).env_clear().kill_on_drop(true);
        command.env("LD_PRELOAD", self.cloud.path("failed_sync.so"));
        command.env("FAIL_SYNC", self.cloud.path("fail")).stderr(Stdio::piped());
        command.env("SYNCED_FOLDERS", self.cloud.path("synced"));
        let child = command.spawn().unwrap();
        wait_for("the node responds", async || self.client.namespaces().list().await.ok()).await;
        child
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_sync_exits_without_retry_or_ack() {
    let cloud = Cloud::new();
    let node = Node::new(&cloud);
    let child = node.start().await;
    create_namespace(&node.client, "notes", NamespaceMode::Strong).await;
    node.client.cas_put("notes", "before", "v", 0).await.unwrap();
    cloud.write("fail", "");
    let result = node.client.cas_put("notes", "meanwhile", "v", 0).await;
    assert!(matches!(result, Err(Error::Indeterminate { .. } | Error::Unavailable { .. })), "{result:?}");
    let output = timeout(Duration::from_secs(5), child.wait_with_output()).await.unwrap().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("the Raft log could not be written"), "{stderr}");
    assert_eq!(fs::read(cloud.path("fail")).unwrap(), b"x", "one sync failed and none was tried after it");
    fs::remove_file(cloud.path("fail")).unwrap();
    let _child = node.start().await;
    assert!(node.client.get("notes", "before").await.unwrap().record.is_some());
    node.client.cas_put("notes", "after", "v", 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_directories_are_synced_before_first_ack() {
    let cloud = Cloud::new();
    let node = Node::new(&cloud);
    let _child = node.start().await;
    let synced_dirs = fs::read_to_string(cloud.path("synced")).unwrap();
    for dir in ["", "raft", "raft/log"] {
        let dir = node.data_dir.join(dir).canonicalize().unwrap();
        assert!(
            synced_dirs.lines().any(|line| Path::new(line) == dir),
            "{} is not in {synced_dirs}",
            dir.display()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_save_syncs_parent_directory() {
    let cloud = Cloud::new();
    compile_preload_library(&cloud.path("failed_sync.so"));
    let node = cloud.start_single_node().await;
    let backups = cloud.path("backups");
    fs::create_dir(&backups).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
    command.args(["snapshot", "save"]).arg(backups.join("all.snapshot")).env_clear();
    command.env("FLAREDB_ENDPOINTS", &node.endpoint).env("FLAREDB_CA", cloud.path("ca.crt"));
    command.env("FLAREDB_TOKEN", cloud.admin_token()).env("LD_PRELOAD", cloud.path("failed_sync.so"));
    command.env("SYNCED_FOLDERS", cloud.path("synced"));
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let synced_dirs = fs::read_to_string(cloud.path("synced")).unwrap_or_default();
    let backups = backups.canonicalize().unwrap();
    assert!(
        synced_dirs.lines().any(|line| Path::new(line) == backups),
        "the directory is not in {synced_dirs:?}"
    );
    node.stop().await;
}
