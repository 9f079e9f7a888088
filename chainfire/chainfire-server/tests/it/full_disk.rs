//! On a full disk, writes fail with etcd's error, reads continue and no data is lost. Writes resume once
//! space is freed.

use chainfire_proto::etcdserverpb::{AlarmRequest, AlarmType, CompactionRequest, StatusRequest};
use chainfire_server::Config;
use photon_runtime::OpenTls;
use photon_testkit::disk::Disk;
use tonic::Code;

use crate::{
    cloud::{Cloud, Running, wait_for},
    http,
};

/// etcd's error message for a full disk.
const NO_SPACE_MESSAGE: &str = "etcdserver: mvcc: database space exceeded";

/// Starts a node with its data directory on `disk`.
async fn node_on(cloud: &Cloud, disk: &Disk) -> Running {
    let configure = |config: &mut Config| {
        config.node.data_dir = disk.path().join("data");
        config.storage.space_low_bytes = 64 << 20;
        config.client.tls = OpenTls::Off;
    };
    cloud.single_with(configure).await
}

/// The alarms and errors shown by `etcdctl alarm list` and `etcdctl endpoint status`.
async fn alarms(node: &Running) -> (Vec<AlarmType>, Vec<String>) {
    let list = node.maintenance().alarm(AlarmRequest::default()).await.unwrap().into_inner().alarms;
    let errors = node.maintenance().status(StatusRequest {}).await.unwrap().into_inner().errors;
    (list.iter().map(|alarm| alarm.alarm()).collect(), errors)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn full_disk_loses_no_data_and_writes_resume() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(200);
    let node = node_on(&cloud, &disk).await;
    node.put("before", "1").await.unwrap();
    disk.fill();
    let error = wait_for("writes are refused", async || node.put("meanwhile", "1").await.err()).await;
    assert_eq!((error.code(), error.message()), (Code::ResourceExhausted, NO_SPACE_MESSAGE));
    assert_eq!(node.get("before").await.as_deref(), Some("1"));
    assert_eq!(alarms(&node).await, (vec![AlarmType::Nospace], vec!["memberID:1 alarm:NOSPACE ".to_owned()]));
    let unhealthy_body = r#"{"health":"false","reason":"ALARM NOSPACE"}"#;
    assert_eq!(http::get(&node, "/health").await, (503, unhealthy_body.to_owned()));
    disk.free();
    wait_for("writes resume", async || node.put("after", "1").await.ok()).await;
    let no_alarms = async || (alarms(&node).await == Default::default()).then_some(());
    wait_for("the alarm clears", no_alarms).await;
    let config = node.config.clone();
    node.stop().await;
    let node = cloud.start(config).await.unwrap();
    node.ready().await;
    for key in ["before", "after"] {
        assert_eq!(node.get(key).await.as_deref(), Some("1"), "{key} is lost");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn compaction_reclaims_space_on_full_disk() {
    let cloud = Cloud::new();
    let disk = Disk::of_mib(300);
    let node = node_on(&cloud, &disk).await;
    let value: String = (0..1 << 20).map(|_| char::from(rand::random_range(b' '..=b'~'))).collect();
    let mut revision = 0;
    let error = loop {
        match node.put("large", &value).await {
            Ok(new_revision) => revision = new_revision,
            Err(error) => break error,
        }
    };
    assert_eq!((error.code(), error.message()), (Code::ResourceExhausted, NO_SPACE_MESSAGE));
    let compaction = CompactionRequest { revision, physical: false };
    node.kv().compact(compaction).await.unwrap();
    wait_for("writes resume", async || node.put("after", "1").await.ok()).await;
    assert_eq!(node.get("large").await.as_deref(), Some(value.as_str()));
    node.stop().await;
}
