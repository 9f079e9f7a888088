//! The namespace `default`, and the empty name that stands for it.

use flaredb_client::{CommitRequest, Error, ScanRequest, Watch, Write, write::Op};
use flaredb_proto::v1::{GetManyRequest, NamespaceMode, kv_cas_client::KvCasClient};
use futures::{TryStreamExt as _, future::try_join_all, stream};
use tonic::Code;

use crate::cloud::{Cloud, create_namespace, namespace_names};

/// Returns the next revision that has events.
async fn next_change(watch: &mut Watch) -> Result<u64, Error> {
    // Progress arrives twice a second.
    for _ in 0..60 {
        let response = watch.try_next().await?.unwrap();
        if !response.events.is_empty() {
            return Ok(response.revision);
        }
    }
    panic!("the watch reports only progress");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_name_addresses_default() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    assert_eq!(namespace_names(&client).await, ["default"]);
    assert_eq!(client.get("", "a").await.unwrap().record, None);
    assert!(matches!(client.raw_put("", "a", "v").await, Err(Error::WrongMode { .. })));
    let mut watch = client.watch("", "", 0).await.unwrap();

    // Concurrent first writes all succeed.
    let versions = try_join_all(["a", "b", "c"].map(|key| client.create("", key, "v"))).await.unwrap();
    client.cas_delete("", "a", versions[0]).await.unwrap();
    let writes = vec![Write { key: "b".into(), op: Some(Op::Delete(true)) }];
    client.commit(CommitRequest { writes, ..CommitRequest::default() }).await.unwrap();

    for revision in 1..=5 {
        assert_eq!(next_change(&mut watch).await.unwrap(), revision);
    }
    let records: Vec<_> = client.scan_prefix("", "").try_collect().await.unwrap();
    assert_eq!(records, [client.get("default", "c").await.unwrap().record.unwrap()]);
    assert_eq!(namespace_names(&client).await, ["default"]);

    // A service may use only the namespace with its own name.
    let request = GetManyRequest { namespace: String::new(), keys: vec!["c".into()] };
    let mut owner = KvCasClient::new(node.caller(&cloud.service("default")).await);
    assert!(owner.get_many(request.clone()).await.unwrap().into_inner().reads[0].found);
    let mut other = KvCasClient::new(node.caller(&cloud.service("fiberlb")).await);
    let status = other.get_many(request).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    assert!(status.message().ends_with("namespace default"), "{status}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_survives_deletion_and_restore() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    let maintenance = client.maintenance();
    let namespaces = client.namespaces();
    let first = client.create("", "a", "v").await.unwrap();
    let second = client.create("", "b", "v").await.unwrap();
    let chunks: Vec<_> = maintenance.save_snapshot().await.unwrap().try_collect().await.unwrap();
    let result = maintenance.restore_snapshot(stream::iter(chunks.clone())).await;
    assert!(matches!(result, Err(Error::NotNow { .. })), "{result:?}");

    namespaces.delete("default").await.unwrap();
    let page = client.scan_page(ScanRequest { revision: first, ..ScanRequest::default() }).await;
    assert!(matches!(page, Err(Error::TooOld { .. })), "{page:?}");
    assert!(client.create("", "a", "v").await.unwrap() > second);
    namespaces.delete("default").await.unwrap();
    namespaces.delete("default").await.unwrap();

    // Readers do not block a restore, and a watcher learns that it must read again.
    assert_eq!(client.get("", "a").await.unwrap().record, None);
    let mut watch = client.watch("", "", 0).await.unwrap();
    maintenance.restore_snapshot(stream::iter(chunks)).await.unwrap();
    let error = next_change(&mut watch).await.unwrap_err();
    assert!(matches!(error, Error::TooOld { .. }), "{error}");
    assert_eq!(client.get("", "a").await.unwrap().record.unwrap().version, first);

    // A `default` that an operator created keeps its mode.
    namespaces.delete("default").await.unwrap();
    create_namespace(&client, "default", NamespaceMode::Eventual).await;
    assert!(matches!(client.create("", "a", "v").await, Err(Error::WrongMode { .. })));
    client.raw_put("", "a", "v").await.unwrap();
    client.raw_put("default", "b", "v").await.unwrap();
    client.raw_delete("", "b").await.unwrap();
    let records: Vec<_> = client.raw_scan_prefix("", "").try_collect().await.unwrap();
    assert_eq!(records, [client.raw_get("", "a").await.unwrap().record.unwrap()]);
    node.stop().await;
}
