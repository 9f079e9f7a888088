//! Reads, writes and their errors.

use chainfire_proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    compare::{CompareTarget, TargetUnion},
    request_op::Request as Op,
};
use tonic::Code;

use crate::cloud::{Cloud, free_address, wait_for};

fn put(key: &str, value: Vec<u8>) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() }
}

fn op(request: Op) -> RequestOp {
    RequestOp { request: Some(request) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn put_range_and_delete_work_and_set_headers() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let first = node.kv().put(put("a", b"1".to_vec())).await.unwrap().into_inner().header.unwrap();
    assert!(first.cluster_id != 0 && first.member_id == 1 && first.raft_term > 0);
    assert_eq!(node.put("b", "2").await.unwrap(), first.revision + 1);
    let response = node.range("a", "c").await.unwrap();
    let keys: Vec<&[u8]> = response.kvs.iter().map(|kv| &kv.key[..]).collect();
    assert_eq!((keys, response.count), (vec![&b"a"[..], b"b"], 2));
    let delete = DeleteRangeRequest { key: "a".into(), ..DeleteRangeRequest::default() };
    assert_eq!(node.kv().delete_range(delete).await.unwrap().into_inner().deleted, 1);
    assert_eq!(node.get("a").await, None);
    let historical_read =
        RangeRequest { key: "a".into(), revision: first.revision, ..RangeRequest::default() };
    assert_eq!(node.kv().range(historical_read).await.unwrap().into_inner().count, 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn txn_applies_one_branch_at_one_revision() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let absent = Compare {
        key: "lock".into(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..Compare::default()
    };
    let txn = TxnRequest {
        compare: vec![absent],
        success: vec![
            op(Op::RequestPut(put("lock", b"me".to_vec()))),
            op(Op::RequestPut(put("other", b"me".to_vec()))),
        ],
        failure: vec![op(Op::RequestRange(RangeRequest { key: "lock".into(), ..RangeRequest::default() }))],
    };
    let first = node.kv().txn(txn.clone()).await.unwrap().into_inner();
    let second = node.kv().txn(txn).await.unwrap().into_inner();
    assert!(first.succeeded && !second.succeeded);
    assert_eq!(
        first.header.unwrap().revision,
        second.header.unwrap().revision,
        "the second one wrote nothing"
    );
    let kvs = node.range("a", "z").await.unwrap().kvs;
    assert!(kvs.iter().all(|kv| kv.mod_revision == first.header.unwrap().revision), "{kvs:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_match_etcd() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.client.txn_ops_max = 3).await;
    node.put("a", "1").await.unwrap();
    let revision = node.put("a", "2").await.unwrap();
    node.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
    let read_at = |revision| RangeRequest { key: "a".into(), revision, ..RangeRequest::default() };
    let ops = (0..4).map(|number| op(Op::RequestPut(put(&number.to_string(), Vec::new()))));
    let too_many = TxnRequest { success: ops.collect(), ..TxnRequest::default() };
    let mut kv = node.kv();
    let errors = [
        kv.put(put("", Vec::new())).await.unwrap_err(),
        kv.put(put("large", vec![0; node.config.client.request_bytes_max + 1])).await.unwrap_err(),
        kv.txn(too_many).await.unwrap_err(),
        kv.range(read_at(revision - 1)).await.unwrap_err(),
        kv.range(read_at(revision + 1)).await.unwrap_err(),
        kv.compact(CompactionRequest { revision, physical: false }).await.unwrap_err(),
    ];
    let errors = errors.map(|status| (status.code(), status.message().to_owned()));
    let expected = [
        (Code::InvalidArgument, "etcdserver: key is not provided"),
        (Code::InvalidArgument, "etcdserver: request is too large"),
        (Code::InvalidArgument, "etcdserver: too many operations in txn request"),
        (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
        (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
        (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
    ];
    assert_eq!(errors, expected.map(|(code, message)| (code, message.to_owned())));
    let error =
        kv.put(put("larger", vec![0; node.config.client.request_bytes_max + (1 << 20)])).await.unwrap_err();
    assert_eq!(error.code(), Code::ResourceExhausted);
    assert!(error.message().starts_with("grpc: received message larger than max ("), "{error}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_rejects_puts_but_allows_reads_and_deletes() {
    let cloud = Cloud::new();
    let address = free_address();
    let mut config = cloud.config(1, address, &[address]);
    // More free space than any disk has.
    config.storage.space_low_bytes = u64::MAX / 4;
    let node = cloud.start(config).await.unwrap();
    let error = wait_for("writes are rejected for lack of space", async || {
        let error = node.put("a", "1").await.err()?;
        (error.code() == Code::ResourceExhausted).then_some(error)
    })
    .await;
    assert_eq!(error.message(), "etcdserver: mvcc: database space exceeded");
    node.range("a", "").await.unwrap();
    let deletion = DeleteRangeRequest { key: "a".into(), ..DeleteRangeRequest::default() };
    node.kv().delete_range(deletion).await.unwrap();
    node.stop().await;
}
