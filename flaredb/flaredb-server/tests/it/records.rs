//! Record operations: compare-and-swap, scans at a fixed revision, watches and timestamps.

use std::collections::BTreeSet;

use flaredb_client::{
    CommitRequest, Compare, Error, RdbClient, ScanRequest, Swap, Write, idempotency_id, write::Op,
};
use flaredb_proto::v1::{
    GetManyRequest, NamespaceMode, RawPutRequest, kv_cas_client::KvCasClient, kv_raw_client::KvRawClient,
};
use futures::{StreamExt as _, TryStreamExt as _, future::join_all};
use tonic::{Code, Status};

use crate::cloud::{Cloud, RunningNode, create_namespace, wait_for};

async fn start_with_strong_namespace(cloud: &Cloud) -> (RunningNode, RdbClient) {
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    (node, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cas_applies_only_at_expected_version() {
    let cloud = Cloud::new();
    let (node, client) = start_with_strong_namespace(&cloud).await;
    assert_eq!(client.cas_put("notes", "k", "one", 0).await.unwrap(), Swap::Done(1));
    let conflict = Swap::Conflict { version: 1, value: "one".into() };
    assert_eq!(client.cas_put("notes", "k", "two", 0).await.unwrap(), conflict);
    assert_eq!(client.cas_delete("notes", "k", 9).await.unwrap(), conflict);
    assert_eq!(client.cas_put("notes", "k", "two", 1).await.unwrap(), Swap::Done(2));
    assert_eq!(client.cas_delete("notes", "k", 2).await.unwrap(), Swap::Done(3));
    assert_eq!(client.cas_put("notes", "k", "three", 0).await.unwrap(), Swap::Done(4));
    let read = client.get("notes", "k").await.unwrap();
    assert_eq!((read.record.unwrap().version, read.revision), (4, 4));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn get_many_keeps_order_and_stops_at_size_limit() {
    let cloud = Cloud::new();
    let (node, client) = start_with_strong_namespace(&cloud).await;
    for key in ["large1", "large2", "large3"] {
        client.cas_put("notes", key, vec![7_u8; 600 << 10], 0).await.unwrap();
    }
    client.cas_put("notes", "small", "v", 0).await.unwrap();
    let mut caller = KvCasClient::new(node.caller(&cloud.operator()).await);
    let mut read = async |keys: Vec<&'static str>| {
        let keys = keys.into_iter().map(Into::into).collect();
        let response = caller.get_many(GetManyRequest { namespace: "notes".to_owned(), keys }).await?;
        let reads = response.into_inner().reads.into_iter();
        Ok::<_, Status>(reads.map(|read| (read.found, read.version)).collect::<Vec<_>>())
    };
    let mixed_reads = read(vec!["small", "nothing", "large2", "small"]).await.unwrap();
    assert_eq!(mixed_reads, [(true, 4), (false, 0), (true, 2), (true, 4)]);
    let truncated_reads = read(vec!["large3", "large1", "large2", "small"]).await.unwrap();
    assert_eq!(truncated_reads, [(true, 3), (true, 1)]);
    assert_eq!(read(vec!["small"; 256]).await.unwrap().len(), 256);
    for invalid_keys in [Vec::new(), vec!["small"; 257], vec!["small", ""]] {
        assert_eq!(read(invalid_keys).await.unwrap_err().code(), Code::InvalidArgument);
    }
    node.stop().await;
}

fn batch(keys: &[&'static str]) -> CommitRequest {
    let write = |key: &&'static str| Write { key: (*key).into(), op: Some(Op::Put("v".into())) };
    CommitRequest {
        namespace: "notes".to_owned(),
        compares: Vec::new(),
        writes: keys.iter().map(write).collect(),
        idempotency_id: idempotency_id(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_with_idempotency_id_applies_once_as_one_revision() {
    let cloud = Cloud::new();
    let (node, client) = start_with_strong_namespace(&cloud).await;
    wait_for("the storage format is upgraded", async || {
        let identity = std::fs::read_to_string(cloud.path("node1/identity.json")).ok()?;
        identity.contains("format").then_some(())
    })
    .await;
    let request = batch(&["a", "b"]);
    assert_eq!(client.commit(request.clone()).await.unwrap(), 1);
    let reused_id = CommitRequest { idempotency_id: request.idempotency_id.clone(), ..batch(&["c"]) };
    let error = client.commit(reused_id).await.unwrap_err();
    assert!(matches!(&error, Error::Invalid { field, .. } if field == "idempotency_id"), "{error}");
    client.cas_put("notes", "a", "later", 1).await.unwrap();
    assert_eq!(client.commit(request).await.unwrap(), 1);
    assert_eq!(client.get("notes", "a").await.unwrap().record.unwrap().value, "later");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_stream_continues_after_failed_batch() {
    let cloud = Cloud::new();
    let (node, client) = start_with_strong_namespace(&cloud).await;
    let (sender, commits) = client.commit_each().await.unwrap();
    let unknown_namespace = CommitRequest { namespace: "nowhere".to_owned(), ..batch(&["a"]) };
    let conflicting = CommitRequest {
        compares: vec![Compare { key: "b".into(), version: 77, ..Compare::default() }],
        ..batch(&["b"])
    };
    let send_task = async move {
        for request in [batch(&["a", "b"]), unknown_namespace, conflicting] {
            sender.send(request).await.unwrap();
        }
        for _ in 0..500 {
            sender.send(batch(&["c"])).await.unwrap();
        }
    };
    let ((), mut responses) = tokio::join!(send_task, commits.collect::<Vec<_>>());
    let rest = responses.split_off(3);
    assert!(
        matches!(&responses[..], [Ok(_), Err(Error::NotFound { .. }), Err(Error::Conflict { .. })]),
        "{responses:?}"
    );
    let revisions: BTreeSet<u64> = rest.into_iter().map(Result::unwrap).collect();
    assert_eq!(revisions.len(), 500);
    assert_eq!(client.get("notes", "c").await.unwrap().revision, 501);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_stream_has_no_unknown_outcome_on_shutdown() {
    let cloud = Cloud::new();
    let (node, client) = start_with_strong_namespace(&cloud).await;
    let (sender, mut commits) = client.commit_each().await.unwrap();
    let send_task = async move { while sender.send(batch(&["a"])).await.is_ok() {} };
    let responses = async move {
        commits.next().await.unwrap().unwrap();
        let (rest, ()) = tokio::join!(commits.collect::<Vec<_>>(), node.stop());
        rest
    };
    let ((), responses) = tokio::join!(send_task, responses);
    let errors: Vec<_> = responses.into_iter().filter_map(Result::err).collect();
    assert!(errors.iter().all(|error| matches!(error, Error::Unavailable { .. })), "{errors:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_batches_apply_exactly_once() {
    let cloud = Cloud::new();
    let (node, client) = start_with_strong_namespace(&cloud).await;
    let writers = (0..40).map(|_| async {
        let mut revisions = Vec::new();
        for _ in 0..10 {
            revisions.push(client.commit(batch(&["a"])).await.unwrap());
        }
        revisions
    });
    let revisions: BTreeSet<u64> = join_all(writers).await.into_iter().flatten().collect();
    assert_eq!(revisions, (1..=400).collect());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scan_pages_share_one_revision_despite_writes() {
    let cloud = Cloud::new();
    let (node, client) = start_with_strong_namespace(&cloud).await;
    client.commit(batch(&["a", "b", "c"])).await.unwrap();
    let page = |start: &'static [u8], revision| ScanRequest {
        namespace: "notes".to_owned(),
        start_key: start.into(),
        limit: 2,
        revision,
        ..ScanRequest::default()
    };
    let first = client.scan_page(page(b"", 0)).await.unwrap();
    assert_eq!((first.records.len(), first.revision, &first.next_key[..]), (2, 1, &b"c"[..]));
    client.cas_put("notes", "c", "changed", 1).await.unwrap();
    client.cas_put("notes", "d", "new", 0).await.unwrap();
    let second = client.scan_page(page(b"c", first.revision)).await.unwrap();
    assert_eq!((second.records.len(), second.records[0].version, second.next_key.len()), (1, 1, 0));
    let future = client.scan_page(page(b"", 99)).await;
    assert!(matches!(future, Err(Error::Invalid { field, .. }) if field == "revision"));
    let records: Vec<_> = client.scan_prefix("notes", "").try_collect().await.unwrap();
    assert_eq!(records.len(), 4);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_delivers_whole_revisions_in_order() {
    let cloud = Cloud::new();
    let (node, client) = start_with_strong_namespace(&cloud).await;
    client.commit(batch(&["/a/1", "/a/2", "/b"])).await.unwrap();
    let mut watch = client.watch("notes", "/a/", 1).await.unwrap();
    client.cas_put("notes", "/b", "unseen", 1).await.unwrap();
    client.cas_delete("notes", "/a/1", 1).await.unwrap();
    let mut changes = Vec::new();
    while changes.len() < 2 {
        let revision = watch.try_next().await.unwrap().unwrap();
        if !revision.events.is_empty() {
            let events = revision.events.iter().map(|event| (event.key.clone(), event.value.is_some()));
            changes.push((revision.revision, events.collect::<Vec<_>>()));
        }
    }
    let first = vec![("/a/1".into(), true), ("/a/2".into(), true)];
    assert_eq!(changes, [(1, first), (3, vec![("/a/1".into(), false)])]);
    client.namespaces().delete("notes").await.unwrap();
    let end = loop {
        match watch.try_next().await {
            Ok(Some(revision)) => assert!(revision.events.is_empty()),
            end => break end,
        }
    };
    assert!(matches!(end, Err(Error::NotFound { .. })), "{end:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_accepts_next_revision_and_rejects_later_ones() {
    let cloud = Cloud::new();
    let (node, client) = start_with_strong_namespace(&cloud).await;
    client.cas_put("notes", "k", "v", 0).await.unwrap();
    let mut watch = client.watch("notes", "", 2).await.unwrap();
    let future_watch = client.watch("notes", "", 3).await;
    assert!(matches!(future_watch, Err(Error::TooOld { requested: 3, oldest: 2 })), "{future_watch:?}");
    client.cas_put("notes", "k", "w", 1).await.unwrap();
    let revision = loop {
        let response = watch.try_next().await.unwrap().unwrap();
        if !response.events.is_empty() {
            break response.revision;
        }
    };
    assert_eq!(revision, 2);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn larger_timestamp_wins_regardless_of_arrival_order() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    create_namespace(&client, "sessions", NamespaceMode::Eventual).await;
    let mut raw = KvRawClient::new(node.caller(&cloud.operator()).await);
    let put = |value: &'static str, ts| RawPutRequest {
        namespace: "sessions".to_owned(),
        key: "k".into(),
        value: value.into(),
        ts,
        origin: 0,
    };
    let newer = raw.raw_put(put("newer", 0)).await.unwrap().into_inner();
    raw.raw_put(put("older", newer.ts - 1)).await.unwrap();
    let read = client.raw_get("sessions", "k").await.unwrap();
    assert_eq!(read.record.unwrap().value, "newer");
    let deletion = client.raw_delete("sessions", "k").await.unwrap();
    assert!(deletion.ts > newer.ts);
    raw.raw_put(put("late", deletion.ts - 1)).await.unwrap();
    assert_eq!(client.raw_get("sessions", "k").await.unwrap().record, None);
    let status = raw.raw_put(put("future", deletion.ts + (60_000 << 16))).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    node.stop().await;
}
