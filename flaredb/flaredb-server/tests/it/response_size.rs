//! Large responses reach a generated client with its default limit of 4 MiB.

use bytes::Bytes;
use flaredb_client::Error;
use flaredb_proto::{
    limits::VALUE_BYTES_MAX,
    v1::{
        CommitRequest, Compare, NamespaceMode, RawScanRequest, ScanRequest, WatchRequest, Write,
        kv_cas_client::KvCasClient, kv_raw_client::KvRawClient, write::Op,
    },
};
use futures::TryStreamExt as _;

use crate::cloud::{Cloud, create_namespace};

const KEYS: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_conflicts_and_fragments_fit_default_limit() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    let value = Bytes::from(vec![7; VALUE_BYTES_MAX]);
    let writes = KEYS.map(|key| Write { key: key.into(), op: Some(Op::Put(value.clone())) }).into();
    let revision = client.commit(CommitRequest { writes, ..CommitRequest::default() }).await.unwrap();
    create_namespace(&client, "cache", NamespaceMode::Eventual).await;
    for key in KEYS {
        client.raw_put("cache", key, &value).await.unwrap();
    }
    let caller = node.caller(&cloud.operator()).await;
    let mut cas = KvCasClient::new(caller.clone());

    let page = cas.scan(ScanRequest::default()).await.unwrap().into_inner();
    assert_eq!(page.next_key, KEYS[page.records.len()]);
    let request = RawScanRequest { namespace: "cache".to_owned(), ..RawScanRequest::default() };
    let page = KvRawClient::new(caller).raw_scan(request).await.unwrap().into_inner();
    assert_eq!(page.next_key, KEYS[page.records.len()]);

    let compares = KEYS.map(|key| Compare { key: key.into(), ..Compare::default() }).into();
    let request = CommitRequest { compares, ..CommitRequest::default() };
    let conflicts = cas.commit(request.clone()).await.unwrap().into_inner().conflicts;
    let has_value: Vec<_> = conflicts.iter().map(|conflict| conflict.actual_value == value).collect();
    assert_eq!(has_value, [true, true, true, false, false, false, false]);
    let Err(Error::Conflict { conflicts }) = client.commit(request).await else { panic!("no conflict") };
    assert!(conflicts.iter().all(|conflict| conflict.actual_value == value));

    let request = WatchRequest { from_revision: revision, fragment: true, ..WatchRequest::default() };
    let mut fragments = cas.watch(request).await.unwrap().into_inner();
    let mut events = Vec::new();
    for has_more in [true, true, false] {
        let response = fragments.message().await.unwrap().unwrap();
        assert_eq!(response.revision, revision);
        assert_eq!(response.fragment, has_more);
        events.extend(response.events);
    }
    let mut watch = client.watch("", "", revision).await.unwrap();
    let whole = watch.try_next().await.unwrap().unwrap();
    assert_eq!(whole.events.len(), KEYS.len());
    assert!(whole.events == events && !whole.fragment);
    node.stop().await;
}
