//! A commit as a transaction of etcd's, and what its answer says. Pure.
//!
//! The transaction holds if the commit's compares do, the service's records have not moved, and there is no marker of its
//! id. If it does not, it reads every compared record, the gate and the marker, all at the same revision: a marker that is
//! there says at which revision the same commit was carried out before, a gate where it has to be sent now, and otherwise
//! some compare did not hold.

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
        response_op::Response,
    },
    mvccpb::KeyValue,
};
use sha2::{Digest as _, Sha256};

use super::{markers::Marker, newest, record, revision, version};
use crate::{Commit, Found, StoreError, Version, Write};

/// So many records are read with their values, each at most 1 MiB; of more compares, only the versions.
const VALUES_MAX: usize = 8;

/// What became of a commit.
#[derive(Debug, PartialEq)]
pub(super) enum Carried {
    /// It made this revision, now or before; or it changed nothing, and this is the newest.
    At(Version),
    /// Compares did not hold.
    Refused(Unread),
    /// The service's records have moved, as this gate says, and the commit was not carried out before.
    Moved(KeyValue),
}

/// What compares found.
#[derive(Debug, PartialEq)]
pub(super) struct Unread {
    pub(super) found: Vec<Found>,
    /// When.
    pub(super) revision: i64,
    /// Whether the values are there already.
    pub(super) values: bool,
}

/// The transaction of a commit, with the service's gate and the marker of its id.
pub(super) fn request(commit: &Commit, gate: Bytes, marker: Option<Marker>) -> TxnRequest {
    let keys_only = !reads_values(commit);
    let mut txn = TxnRequest::default();
    for compare in &commit.compares {
        let key = Bytes::from(compare.key.clone());
        txn.compare.push(at_revision(key.clone(), revision(compare.version)));
        txn.failure.push(read(key, keys_only));
    }
    for prefix in &commit.nothing_under {
        let (key, range_end) = KeyRange::prefix(prefix.clone().into_bytes()).into_request();
        txn.compare.push(Compare { range_end: range_end.clone(), ..is_absent(key.clone()) });
        let first = RangeRequest { key, range_end, limit: 1, keys_only, ..RangeRequest::default() };
        txn.failure.push(RequestOp { request: Some(Request::RequestRange(first)) });
    }
    txn.compare.push(at_revision(gate.clone(), 0));
    txn.failure.push(read(gate, false));
    txn.success = commit.writes.iter().map(write).collect();
    if let Some(Marker { key, lease }) = marker {
        txn.compare.push(at_revision(key.clone(), 0));
        txn.failure.push(read(key.clone(), false));
        let put = PutRequest { key, lease, value: digest(commit), ..PutRequest::default() };
        txn.success.push(RequestOp { request: Some(Request::RequestPut(put)) });
    }
    txn
}

/// A marker's value, which tells a retry from another commit with the same id. Its encoding must not change.
fn digest(commit: &Commit) -> Bytes {
    let mut hasher = Sha256::new();
    let mut field = |tag: u8, bytes: &[u8]| {
        hasher.update([tag]);
        hasher.update((bytes.len() as u64).to_be_bytes());
        hasher.update(bytes);
    };
    for compare in &commit.compares {
        field(b'c', compare.key.as_bytes());
        field(b'v', &compare.version.0.to_be_bytes());
    }
    for prefix in &commit.nothing_under {
        field(b'n', prefix.as_bytes());
    }
    for write in &commit.writes {
        field(b'w', write.key().as_bytes());
        if let Write::Put { value, .. } = write {
            field(b'p', value);
        }
    }
    // Hexadecimal, because operators list these keys in a terminal.
    let hash = hasher.finalize();
    format!("{:032x}", u128::from_be_bytes(std::array::from_fn(|index| hash[index]))).into()
}

/// The transaction that reads a record where it is, or else the gate.
pub(super) fn get(key: Bytes, gate: Bytes) -> TxnRequest {
    TxnRequest {
        compare: vec![at_revision(gate.clone(), 0)],
        success: vec![read(key, false)],
        failure: vec![read(gate, false)],
    }
}

pub(crate) fn at_revision(key: Bytes, mod_revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key,
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        ..Compare::default()
    }
}

/// Of all keys of a range, this holds only if there is none: every one that is there has a version.
fn is_absent(key: Bytes) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Version.into(),
        key,
        target_union: Some(TargetUnion::Version(0)),
        ..Compare::default()
    }
}

/// Whether the values of what is compared are read with it.
fn reads_values(commit: &Commit) -> bool {
    commit.compares.len() + commit.nothing_under.len() <= VALUES_MAX
}

pub(crate) fn read(key: Bytes, keys_only: bool) -> RequestOp {
    let range = RangeRequest { key, keys_only, ..RangeRequest::default() };
    RequestOp { request: Some(Request::RequestRange(range)) }
}

fn write(write: &Write) -> RequestOp {
    let request = match write {
        Write::Put { key, value } => Request::RequestPut(PutRequest {
            key: Bytes::from(key.clone()),
            value: value.clone(),
            ..PutRequest::default()
        }),
        Write::Delete { key } => Request::RequestDeleteRange(DeleteRangeRequest {
            key: Bytes::from(key.clone()),
            ..DeleteRangeRequest::default()
        }),
    };
    RequestOp { request: Some(request) }
}

/// What the answer to a commit's transaction says.
///
/// # Errors
/// When it is no answer to it, or a key in it is not text.
pub(super) fn carried(commit: &Commit, answer: TxnResponse) -> Result<Carried, StoreError> {
    let now = newest(answer.header.as_ref());
    if answer.succeeded {
        return Ok(Carried::At(now));
    }
    let mut reads = answer.responses.into_iter().map(|response| match response.response {
        Some(Response::ResponseRange(mut range)) => Ok(range.kvs.pop()),
        _ => Err(nonsense(commit)),
    });
    let found = commit.compares.iter().map(|compare| {
        let actual = reads.next().unwrap_or_else(|| Err(nonsense(commit)))?;
        let is_met = version(actual.as_ref().map_or(0, |found| found.mod_revision)) == compare.version;
        let actual = actual.map(record).transpose()?;
        Ok((!is_met).then(|| Found { key: compare.key.clone(), expected: compare.version, actual }))
    });
    let mut found = found.filter_map(Result::transpose).collect::<Result<Vec<_>, StoreError>>()?;
    for _prefix in &commit.nothing_under {
        let first = reads.next().unwrap_or_else(|| Err(nonsense(commit)))?;
        if let Some(actual) = first.map(record).transpose()? {
            found.push(Found { key: actual.key.clone(), expected: Version::ABSENT, actual: Some(actual) });
        }
    }
    let gate = reads.next().unwrap_or_else(|| Err(nonsense(commit)))?;
    let marker: Option<KeyValue> = reads.next().transpose()?.flatten();
    if let Some(marker) = marker {
        // Markers of earlier releases are empty.
        if !marker.value.is_empty() && marker.value != digest(commit) {
            return Err(StoreError::invalid("idempotency_id", "the id of a different commit", "a new id"));
        }
        return Ok(Carried::At(version(marker.mod_revision)));
    }
    if let Some(gate) = gate {
        return Ok(Carried::Moved(gate));
    }
    if found.is_empty() {
        return Err(nonsense(commit));
    }
    let values = reads_values(commit);
    Ok(Carried::Refused(Unread { found, revision: revision(now), values }))
}

/// The transaction did not hold, and nothing that it says is why: then nobody knows what became of it.
fn nonsense(commit: &Commit) -> StoreError {
    let source = "the response does not say why the transaction failed".into();
    StoreError::Indeterminate { id: commit.idempotency_id.clone(), source }
}

#[cfg(test)]
mod tests {
    use chainfire_proto::etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp};

    use super::*;
    use crate::Compare as Wanted;

    fn commit(compares: usize) -> Commit {
        let compare = |number| Wanted { key: format!("/x/{number}"), version: Version(5) };
        let put = Write::Put { key: "/x/0".to_owned(), value: Bytes::from_static(b"1") };
        let compares = (0..compares).map(compare).collect();
        Commit { compares, writes: vec![put], ..Commit::default() }
    }

    fn at(key: &str, mod_revision: i64) -> Option<KeyValue> {
        Some(KeyValue { key: key.to_owned().into(), mod_revision, ..KeyValue::default() })
    }

    fn answer(reads: Vec<Option<KeyValue>>) -> TxnResponse {
        let read = |found: Option<KeyValue>| {
            let range = RangeResponse { kvs: found.into_iter().collect(), ..RangeResponse::default() };
            ResponseOp { response: Some(Response::ResponseRange(range)) }
        };
        TxnResponse {
            header: Some(ResponseHeader { revision: 20, ..ResponseHeader::default() }),
            succeeded: false,
            responses: reads.into_iter().map(read).collect(),
        }
    }

    fn judged(compares: usize, reads: Vec<Option<KeyValue>>) -> Result<Carried, StoreError> {
        carried(&commit(compares), answer(reads))
    }

    #[test]
    fn marker_is_a_compare_a_write_and_the_last_read() {
        let txn = request(&commit(1), "/g".into(), Some(Marker { key: "/m".into(), lease: 3 }));
        assert_eq!((txn.compare.len(), txn.success.len(), txn.failure.len()), (3, 2, 3));
        assert_eq!(txn.compare[1..], [at_revision("/g".into(), 0), at_revision("/m".into(), 0)]);
        assert_eq!(txn.failure[2], read("/m".into(), false));
        let Some(Request::RequestPut(put)) = &txn.success[1].request else { panic!("{txn:?}") };
        assert_eq!((&put.key[..], put.lease), (&b"/m"[..], 3));
    }

    #[test]
    fn marker_of_a_different_commit_is_rejected() {
        let marker = |commit| at("/m", 7).map(|marker| KeyValue { value: digest(&commit), ..marker });

        assert_eq!(judged(1, vec![None, None, marker(commit(1))]).unwrap(), Carried::At(Version(7)));
        let reused = judged(1, vec![None, None, marker(commit(2))]);
        assert!(matches!(reused, Err(StoreError::Invalid { field: "idempotency_id", .. })), "{reused:?}");
    }

    #[test]
    fn marker_counts_even_where_a_compare_does_not_hold_any_more() {
        let done = judged(1, vec![at("/x/0", 9), None, at("/m", 7)]).unwrap();
        assert_eq!(done, Carried::At(Version(7)));
    }

    #[test]
    fn commit_that_meets_the_gate_was_carried_out_before_it_or_never_here() {
        let done = judged(1, vec![at("/x/0", 5), at("/g", 8), at("/m", 7)]).unwrap();
        assert_eq!(done, Carried::At(Version(7)));
        let moved = judged(1, vec![at("/x/0", 5), at("/g", 8), None]).unwrap();
        assert!(matches!(moved, Carried::Moved(gate) if gate.mod_revision == 8));
    }

    #[test]
    fn compares_that_did_not_hold_are_told_with_what_was_there() {
        let refused = judged(3, vec![at("/x/0", 5), at("/x/1", 9), None, None, None]).unwrap();
        let Carried::Refused(Unread { found, revision: 20, values: true }) = refused else {
            panic!("{refused:?}")
        };
        let seen: Vec<_> = found.iter().map(|found| (found.key.as_str(), found.version().0)).collect();
        assert_eq!(seen, [("/x/1", 9), ("/x/2", 0)]);
    }

    #[test]
    fn record_where_there_shall_be_none_is_told() {
        let commit = Commit { nothing_under: vec!["/x/a/".to_owned()], ..commit(1) };
        let txn = request(&commit, "/g".into(), None);
        assert_eq!((&txn.compare[1].key[..], &txn.compare[1].range_end[..]), (&b"/x/a/"[..], &b"/x/a0"[..]));
        let reads = vec![at("/x/0", 5), at("/x/a/b", 4), None];
        let refused = carried(&commit, answer(reads)).unwrap();
        let Carried::Refused(Unread { found, .. }) = refused else { panic!("{refused:?}") };
        assert_eq!((found.len(), found[0].key.as_str(), found[0].expected), (1, "/x/a/b", Version::ABSENT));
    }

    #[test]
    fn values_of_many_compares_are_not_read_in_the_transaction() {
        let reads = (0..=VALUES_MAX).map(|_| None).chain([None, None]).collect();
        let refused = judged(VALUES_MAX + 1, reads).unwrap();
        assert!(matches!(refused, Carried::Refused(Unread { values: false, .. })), "{refused:?}");
    }

    #[test]
    fn answer_that_gives_no_reason_is_no_refusal() {
        for reads in [vec![at("/x/0", 5), None, None], vec![]] {
            let error = judged(1, reads).unwrap_err();
            assert!(error.may_have_happened(), "{error}");
        }
    }
}
