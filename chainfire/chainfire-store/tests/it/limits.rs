//! Per-command limits must not prevent anything that etcd allows.

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        DeleteRangeRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
        request_op::Request as Op, response_op::Response,
    },
};
use chainfire_store::{
    LEASE_KEYS_MAX,
    internal::{Caller, Free, command::Request, outcome::Outcome},
    refusal,
};

use crate::driver::{Driver, encode, put_with_lease, refused};

/// Only the full tier uses the real limit, at which each test takes about 20 CPU-seconds.
fn key_limit() -> usize {
    photon_testkit::cases(2_500, LEASE_KEYS_MAX)
}

fn key(number: usize) -> Bytes {
    format!("k{number:07}").into()
}

/// Writes `keys` keys with the prefix `k`.
fn fill(driver: &mut Driver, keys: usize, lease: i64) {
    let put = |number: usize| {
        let put = PutRequest { key: key(number), lease, ..PutRequest::default() };
        RequestOp { request: Some(Op::RequestPut(put)) }
    };
    let numbers: Vec<usize> = (0..keys).collect();
    for numbers in numbers.chunks(2_000) {
        let success = numbers.iter().copied().map(put).collect();
        let txn = Request::Txn(TxnRequest { success, ..TxnRequest::default() });
        let outcome = driver.apply_all(&[encode(&Caller::default(), txn)]).remove(0);
        assert!(matches!(outcome, Outcome::Txn(_)), "{outcome:?}");
    }
}

fn count(driver: &Driver) -> i64 {
    let range =
        RangeRequest { key: "k".into(), range_end: "l".into(), count_only: true, ..Default::default() };
    driver.store.range(&Caller::default(), &range).unwrap().count
}

fn free(driver: &mut Driver) -> bool {
    match driver.apply(Request::Free(Free {})) {
        Outcome::Freed(freed) => freed.all,
        other => panic!("{other:?}"),
    }
}

#[test]
fn large_lease_is_revoked_immediately_and_keys_are_collected_later() {
    let mut driver = Driver::with_key_limit(key_limit()).upgrade();
    driver.grant(7);
    fill(&mut driver, key_limit() + 10, 7);
    assert_eq!(driver.store.lease_keys(7).unwrap().len(), key_limit() + 10);
    let outcome = driver.apply(Request::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    assert!(matches!(outcome, Outcome::Freed(freed) if !freed.all), "the outcome must report leftover keys");
    assert!(driver.store.lease(7).unwrap().is_none() && driver.store.has_leftovers(7).unwrap());
    assert_eq!(count(&driver), 10);
    assert_eq!(driver.grant(7), refused(refusal::LEASE_EXISTS));
    assert_eq!(driver.apply(put_with_lease("a", "1", 7)), refused(refusal::LEASE_NOT_FOUND));
    // A leftover key that is overwritten is detached from the lease and survives.
    driver.apply(Request::Put(PutRequest { key: key(key_limit() + 5), ..PutRequest::default() }));
    assert!(driver.store.has_to_free().unwrap() && !free(&mut driver));
    assert!(!driver.store.has_leftovers(7).unwrap() && free(&mut driver));
    assert_eq!(count(&driver), 1);
    assert!(!driver.store.has_to_free().unwrap());
}

#[test]
fn large_range_is_split_into_chunks() {
    let mut driver = Driver::with_key_limit(key_limit()).upgrade();
    let chunk_keys = key_limit() * 2 / 5;
    fill(&mut driver, chunk_keys * 3 / 2, 0);
    let chunk_end = |range: &KeyRange| driver.store.first_chunk_end(range).unwrap();
    let first = chunk_end(&KeyRange::prefix("k")).unwrap();
    assert_eq!(first, key(chunk_keys));
    assert_eq!(chunk_end(&KeyRange::new(first, "l")), None);
    assert_eq!(chunk_end(&KeyRange::From(key(chunk_keys * 3 / 5))), None);
}

#[test]
fn txn_limit_counts_only_returned_data() {
    let mut driver = Driver::with_key_limit(key_limit()).upgrade();
    fill(&mut driver, key_limit() + 1, 0);
    let range = RangeRequest { key: "k".into(), range_end: "l".into(), limit: 2, ..Default::default() };
    let delete = DeleteRangeRequest { key: "m".into(), range_end: "n".into(), prev_kv: false };
    for number in 0..9 {
        let key = format!("m{number}").into();
        let value = vec![7; 8 << 20].into();
        driver.apply(Request::Put(PutRequest { key, value, ..PutRequest::default() }));
    }
    let ops = [Op::RequestRange(range), Op::RequestDeleteRange(delete)];
    let success = ops.map(|op| RequestOp { request: Some(op) }).into();
    let outcome = driver.apply(Request::Txn(TxnRequest { success, ..TxnRequest::default() }));
    let Outcome::Txn(mut response) = outcome else { panic!("{outcome:?}") };
    let Some(Response::ResponseDeleteRange(deleted)) = response.responses.remove(1).response else {
        panic!()
    };
    let Some(Response::ResponseRange(read)) = response.responses.remove(0).response else { panic!() };
    let keys = i64::try_from(key_limit() + 1).unwrap();
    assert_eq!((read.kvs.len(), read.count, deleted.deleted), (2, keys, 9));
}

#[test]
fn format_1_keeps_its_stricter_limits() {
    let mut driver = Driver::with_key_limit(key_limit());
    driver.grant(7);
    fill(&mut driver, key_limit(), 7);
    assert_eq!(driver.apply(put_with_lease("a", "1", 7)), refused(refusal::REQUEST_TOO_LARGE));
    let key = "k".into();
    let range_end = "l".into();
    let range = Op::RequestRange(RangeRequest { key, range_end, limit: 2, ..RangeRequest::default() });
    driver.put("k", "one more");
    let put = Op::RequestPut(PutRequest { key: "a".into(), ..PutRequest::default() });
    let success = [range, put].map(|op| RequestOp { request: Some(op) }).into();
    let txn = Request::Txn(TxnRequest { success, ..TxnRequest::default() });
    assert_eq!(driver.apply(txn), refused(refusal::REQUEST_TOO_LARGE));
}
