//! A disk that fills up: etcd's refusal, reads that go on, nothing lost, and writes that resume by themselves.

use chainfire_proto::etcdserverpb::{AlarmRequest, AlarmType, CompactionRequest, StatusRequest};
use chainfire_server::Config;
use photon_runtime::OpenTls;
use photon_testkit::disk::Disk;
use tonic::Code;

use crate::{
    cloud::{Cloud, Running, wait_for},
    http,
};

/// What etcd says when its disk is full.
const REFUSAL: &str = "etcdserver: mvcc: database space exceeded";

/// A node with a disk of its own.
async fn node_on(cloud: &Cloud, disk: &Disk) -> Running {
    let configure = |config: &mut Config| {
        config.node.data_dir = disk.path().join("data");
        config.storage.space_low_bytes = 64 << 20;
        config.client.tls = OpenTls::Off;
    };
    cloud.single_with(configure).await
}

/// What `etcdctl alarm list` and `etcdctl endpoint status` show.
async fn alarms(node: &Running) -> (Vec<AlarmType>, Vec<String>) {
    let list = node.maintenance().alarm(AlarmRequest::default()).await.unwrap().into_inner().alarms;
    let errors = node.maintenance().status(StatusRequest {}).await.unwrap().into_inner().errors;
    (list.iter().map(|alarm| alarm.alarm()).collect(), errors)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn full_disk_loses_nothing_and_writes_resume_when_there_is_room() {
    let (cloud, disk) = (Cloud::new(), Disk::of_mib(200));
    let node = node_on(&cloud, &disk).await;
    node.put("before", "1").await.unwrap();
    disk.fill();
    let refused = wait_for("writes are refused", async || node.put("meanwhile", "1").await.err()).await;
    assert_eq!((refused.code(), refused.message()), (Code::ResourceExhausted, REFUSAL));
    assert_eq!(node.get("before").await.as_deref(), Some("1"));
    assert_eq!(alarms(&node).await, (vec![AlarmType::Nospace], vec!["memberID:1 alarm:NOSPACE ".to_owned()]));
    let unwell = r#"{"health":"false","reason":"ALARM NOSPACE"}"#;
    assert_eq!(http::get(&node, "/health").await, (503, unwell.to_owned()));
    disk.free();
    wait_for("writes resume", async || node.put("after", "1").await.ok()).await;
    let quiet = async || (alarms(&node).await == Default::default()).then_some(());
    wait_for("there is no alarm any more", quiet).await;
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
async fn compaction_gives_a_small_disk_that_history_has_filled_its_room_back() {
    let (cloud, disk) = (Cloud::new(), Disk::of_mib(300));
    let node = node_on(&cloud, &disk).await;
    let value: String = (0..1 << 20).map(|_| char::from(rand::random_range(b' '..=b'~'))).collect();
    let mut revision = 0;
    let refused = loop {
        match node.put("large", &value).await {
            Ok(written) => revision = written,
            Err(refused) => break refused,
        }
    };
    assert_eq!((refused.code(), refused.message()), (Code::ResourceExhausted, REFUSAL));
    let compaction = CompactionRequest { revision, physical: false };
    node.kv().compact(compaction).await.unwrap();
    wait_for("writes resume", async || node.put("after", "1").await.ok()).await;
    assert_eq!(node.get("large").await.as_deref(), Some(value.as_str()));
    node.stop().await;
}
