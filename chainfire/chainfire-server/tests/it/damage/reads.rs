//! A node in a process of its own, whose reads fail or hang.

use std::fs::{self, File};

use chainfire_proto::etcdserverpb::{
    MoveLeaderRequest, PutRequest, RangeRequest, StatusRequest, WatchCreateRequest, WatchRequest,
    kv_client::KvClient, maintenance_client::MaintenanceClient, watch_client::WatchClient,
    watch_request::RequestUnion,
};
use chainfire_server::Config;
use futures::{StreamExt as _, stream};
use photon_testkit::{TIMEOUT, wait_for};
use tokio::{
    process::{Child, Command},
    time::timeout,
};
use tonic::{Code, Status, transport::Channel};

use super::{MARKED, stop};
use crate::{
    cloud::Cloud,
    read_faults::{self, EIO, FILE_SYSTEM_ERRORS, RESOURCE_ERRORS, ReadFault, error_text},
};

struct FaultyNode<'a> {
    cloud: &'a Cloud,
    config: Config,
    fault: ReadFault,
    channel: Channel,
}

impl<'a> FaultyNode<'a> {
    async fn new(cloud: &'a Cloud, config: Config) -> Self {
        read_faults::compile(&cloud.path("failed_reads.so")).await;
        let channel = cloud.channel(&config, &cloud.member());
        Self { cloud, config, fault: ReadFault(cloud.path("fault")), channel }
    }

    fn spawn(&self) -> Child {
        let config = self.cloud.write("faulty.json", &serde_json::to_string(&self.config).unwrap());
        let mut command = Command::new(env!("CARGO_BIN_EXE_chainfire"));
        command.arg("serve").arg("--config").arg(config).env_clear().kill_on_drop(true);
        self.fault.preload(&self.cloud.path("failed_reads.so"), &mut command);
        command.stderr(File::create(self.cloud.path("faulty.log")).unwrap()).spawn().unwrap()
    }

    /// Runs a process that cannot start, and returns its log.
    async fn fail_to_start(&self) -> String {
        let status = timeout(TIMEOUT, self.spawn().wait()).await.unwrap().unwrap();
        assert_eq!(status.code(), Some(1));
        fs::read_to_string(self.cloud.path("faulty.log")).unwrap()
    }

    async fn count(&self, key: &'static str) -> Result<i64, Status> {
        let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
        Ok(KvClient::new(self.channel.clone()).range(request).await?.into_inner().count)
    }

    async fn wait_for_error(&self, text: &str) {
        wait_for("the status has the error", async || {
            let status = MaintenanceClient::new(self.channel.clone()).status(StatusRequest {}).await.ok()?;
            status.get_ref().errors.iter().any(|error| error.contains(text)).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_errors_of_the_disk_or_file_system_quarantine_and_they_can_pass() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.storage.audit_interval_ms = 200).await;
    node.put("k", MARKED).await.unwrap();
    let node = FaultyNode::new(&cloud, stop(node).await).await;
    let report = node.config.node.data_dir.join("damage.txt");

    for errno in RESOURCE_ERRORS {
        node.fault.fail(".sst", errno);
        let log = node.fail_to_start().await;
        assert!(log.contains(&error_text(errno)) && !log.contains("damaged") && !report.exists(), "{log}");
    }
    for errno in FILE_SYSTEM_ERRORS {
        node.fault.fail(".sst", errno);
        let log = node.fail_to_start().await;
        assert!(log.contains(&error_text(errno)) && log.contains("is damaged or unreadable"), "{log}");
        fs::remove_file(&report).unwrap();
    }

    node.fault.end();
    let _process = node.spawn();
    wait_for("the node serves", async || node.count("k").await.ok()).await;
    for errno in [EIO].into_iter().chain(FILE_SYSTEM_ERRORS) {
        node.fault.fail(".raftlog", errno);
        node.wait_for_error(&error_text(errno)).await;
        assert_eq!(node.count("k").await.unwrap_err().code(), Code::Unavailable);
        node.fault.end();
        assert_eq!(wait_for("the node serves again", async || node.count("k").await.ok()).await, 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leader_whose_reads_hang_hands_over_and_ends_its_watches() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    nodes[2].put("k", MARKED).await.unwrap();
    assert_eq!(nodes[2].get("k").await.unwrap(), MARKED);
    let sick = FaultyNode::new(&cloud, stop(nodes.remove(2)).await).await;
    let _process = sick.spawn();
    let target_id = sick.config.node.id;
    let create = WatchCreateRequest { key: "other".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let open_watch = async || {
        let requests = stream::iter([create.clone()]).chain(stream::pending());
        WatchClient::new(sick.channel.clone()).watch(requests).await.ok()
    };
    let mut watch = wait_for("the node serves", open_watch).await.into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);
    wait_for("the node leads", async || {
        for node in &nodes {
            drop(node.maintenance().move_leader(MoveLeaderRequest { target_id }).await);
        }
        (nodes[0].leader().await == target_id).then_some(())
    })
    .await;
    sick.fault.hang(".sst");

    let overwrite = PutRequest { key: "k".into(), value: "new".into(), ..PutRequest::default() };
    let error = KvClient::new(sick.channel.clone()).put(overwrite).await.unwrap_err();

    assert_eq!(error.message(), "etcdserver: request timed out");
    sick.wait_for_error("the replica is stalled: as the leader").await;
    wait_for("writes resume", async || nodes[0].put("meanwhile", "1").await.ok()).await;
    assert_ne!(nodes[0].leader().await, target_id);
    assert_eq!(nodes[1].get("k").await.unwrap(), "new");
    let error = timeout(TIMEOUT, watch.message()).await.unwrap().unwrap_err();
    assert!(error.code() == Code::Unavailable && error.message().contains("stalled"), "{error:?}");
    assert_eq!(sick.count("k").await.unwrap_err().code(), Code::Unavailable);

    sick.fault.end();
    assert_eq!(wait_for("the node serves again", async || sick.count("meanwhile").await.ok()).await, 1);
    for node in nodes {
        node.stop().await;
    }
}
