//! Converts a commit to an etcd transaction and interprets the response. No I/O.
//!
//! The transaction succeeds if the commit's compares hold and neither the gate nor the commit's marker
//! exists. Otherwise it reads every compared record, the gate and the marker at one revision. A marker gives
//! the revision at which the commit was already applied, and a gate gives the backend to send it to. If
//! neither exists, a compare failed.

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

use super::{header_revision, markers::Marker, record, revision, version};
use crate::{Commit, Found, StoreError, Version, Write};

/// With more compares than this, the failure branch reads only versions, because each value can be 1 MiB.
const VALUES_MAX: usize = 8;

/// The outcome of a commit's transaction.
#[derive(Debug, PartialEq)]
pub(super) enum TxnOutcome {
    /// The revision that this or an earlier attempt created, or the current one if the commit changed
    /// nothing.
    Committed(Version),
    /// At least one compare failed.
    Conflict(PartialConflict),
    /// The records were migrated before the commit was applied. Holds the gate.
    Moved(KeyValue),
}

/// The failed compares, possibly without the records' values.
#[derive(Debug, PartialEq)]
pub(super) struct PartialConflict {
    pub(super) found: Vec<Found>,
    /// The revision at which the compares were evaluated.
    pub(super) revision: i64,
    /// Whether `found` includes the values.
    pub(super) has_values: bool,
}

/// Builds a commit's transaction, guarded by the service's gate and the idempotency marker.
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

/// Computes a marker's value, which distinguishes a retry from another commit with the same id. The encoding
/// must not change.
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
    let truncated = u128::from_be_bytes(std::array::from_fn(|index| hash[index]));
    format!("{truncated:032x}").into()
}

/// Builds a transaction that reads the record, or the gate if it exists.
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

/// Compares `version == 0`. Over a range, this holds only if the range is empty.
fn is_absent(key: Bytes) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Version.into(),
        key,
        target_union: Some(TargetUnion::Version(0)),
        ..Compare::default()
    }
}

/// Whether the failure branch reads the values of the compared keys.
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

/// Interprets the response to a commit's transaction. Fails if it does not match the request or a key is not
/// UTF-8.
pub(super) fn parse_outcome(commit: &Commit, txn_response: TxnResponse) -> Result<TxnOutcome, StoreError> {
    let current = header_revision(txn_response.header.as_ref());
    if txn_response.succeeded {
        return Ok(TxnOutcome::Committed(current));
    }
    let mut reads = txn_response.responses.into_iter().map(|response| match response.response {
        Some(Response::ResponseRange(mut range)) => Ok(range.kvs.pop()),
        _ => Err(malformed_response(commit)),
    });
    let found = commit.compares.iter().map(|compare| {
        let actual = reads.next().unwrap_or_else(|| Err(malformed_response(commit)))?;
        let is_met = version(actual.as_ref().map_or(0, |found| found.mod_revision)) == compare.version;
        let actual = actual.map(record).transpose()?;
        Ok((!is_met).then(|| Found { key: compare.key.clone(), expected: compare.version, actual }))
    });
    let mut found = found.filter_map(Result::transpose).collect::<Result<Vec<_>, StoreError>>()?;
    for _prefix in &commit.nothing_under {
        let first = reads.next().unwrap_or_else(|| Err(malformed_response(commit)))?;
        if let Some(actual) = first.map(record).transpose()? {
            found.push(Found { key: actual.key.clone(), expected: Version::ABSENT, actual: Some(actual) });
        }
    }
    let gate = reads.next().unwrap_or_else(|| Err(malformed_response(commit)))?;
    let marker: Option<KeyValue> = reads.next().transpose()?.flatten();
    if let Some(marker) = marker {
        // Markers of earlier releases are empty.
        if !marker.value.is_empty() && marker.value != digest(commit) {
            return Err(StoreError::invalid("idempotency_id", "the id of a different commit", "a new id"));
        }
        return Ok(TxnOutcome::Committed(version(marker.mod_revision)));
    }
    if let Some(gate) = gate {
        return Ok(TxnOutcome::Moved(gate));
    }
    if found.is_empty() {
        return Err(malformed_response(commit));
    }
    let has_values = reads_values(commit);
    Ok(TxnOutcome::Conflict(PartialConflict { found, revision: revision(current), has_values }))
}

/// The error for a failed transaction whose response shows no cause. The commit's outcome is unknown.
fn malformed_response(commit: &Commit) -> StoreError {
    let source = "the response does not say why the transaction failed".into();
    StoreError::Indeterminate { id: commit.idempotency_id.clone(), source }
}

#[cfg(test)]
mod tests {
    use chainfire_proto::etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp};

    use super::*;
    use crate::Compare as VersionCompare;

    fn commit(compares: usize) -> Commit {
        let compare = |number| VersionCompare { key: format!("/x/{number}"), version: Version(5) };
        let put = Write::Put { key: "/x/0".to_owned(), value: Bytes::from_static(b"1") };
        let compares = (0..compares).map(compare).collect();
        Commit { compares, writes: vec![put], ..Commit::default() }
    }

    fn key_at(key: &str, mod_revision: i64) -> Option<KeyValue> {
        Some(KeyValue { key: key.to_owned().into(), mod_revision, ..KeyValue::default() })
    }

    fn failure_response(reads: Vec<Option<KeyValue>>) -> TxnResponse {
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

    fn failure_outcome(compares: usize, reads: Vec<Option<KeyValue>>) -> Result<TxnOutcome, StoreError> {
        parse_outcome(&commit(compares), failure_response(reads))
    }

    #[test]
    fn marker_adds_compare_put_and_read() {
        let txn = request(&commit(1), "/g".into(), Some(Marker { key: "/m".into(), lease: 3 }));
        assert_eq!((txn.compare.len(), txn.success.len(), txn.failure.len()), (3, 2, 3));
        assert_eq!(txn.compare[1..], [at_revision("/g".into(), 0), at_revision("/m".into(), 0)]);
        assert_eq!(txn.failure[2], read("/m".into(), false));
        let Some(Request::RequestPut(put)) = &txn.success[1].request else { panic!("{txn:?}") };
        assert_eq!((&put.key[..], put.lease), (&b"/m"[..], 3));
    }

    #[test]
    fn marker_of_a_different_commit_is_rejected() {
        let marker = |commit| key_at("/m", 7).map(|marker| KeyValue { value: digest(&commit), ..marker });

        assert_eq!(
            failure_outcome(1, vec![None, None, marker(commit(1))]).unwrap(),
            TxnOutcome::Committed(Version(7))
        );
        let reused = failure_outcome(1, vec![None, None, marker(commit(2))]);
        assert!(matches!(reused, Err(StoreError::Invalid { field: "idempotency_id", .. })), "{reused:?}");
    }

    #[test]
    fn marker_takes_precedence_over_failed_compare() {
        let outcome = failure_outcome(1, vec![key_at("/x/0", 9), None, key_at("/m", 7)]).unwrap();
        assert_eq!(outcome, TxnOutcome::Committed(Version(7)));
    }

    #[test]
    fn gate_redirects_only_unapplied_commits() {
        let outcome = failure_outcome(1, vec![key_at("/x/0", 5), key_at("/g", 8), key_at("/m", 7)]).unwrap();
        assert_eq!(outcome, TxnOutcome::Committed(Version(7)));
        let moved = failure_outcome(1, vec![key_at("/x/0", 5), key_at("/g", 8), None]).unwrap();
        assert!(matches!(moved, TxnOutcome::Moved(gate) if gate.mod_revision == 8));
    }

    #[test]
    fn failed_compares_report_actual_versions() {
        let outcome =
            failure_outcome(3, vec![key_at("/x/0", 5), key_at("/x/1", 9), None, None, None]).unwrap();
        let TxnOutcome::Conflict(PartialConflict { found, revision: 20, has_values: true }) = outcome else {
            panic!("{outcome:?}")
        };
        let versions: Vec<_> = found.iter().map(|found| (found.key.as_str(), found.version().0)).collect();
        assert_eq!(versions, [("/x/1", 9), ("/x/2", 0)]);
    }

    #[test]
    fn non_empty_prefix_reports_first_record() {
        let commit = Commit { nothing_under: vec!["/x/a/".to_owned()], ..commit(1) };
        let txn = request(&commit, "/g".into(), None);
        assert_eq!((&txn.compare[1].key[..], &txn.compare[1].range_end[..]), (&b"/x/a/"[..], &b"/x/a0"[..]));
        let reads = vec![key_at("/x/0", 5), key_at("/x/a/b", 4), None];
        let outcome = parse_outcome(&commit, failure_response(reads)).unwrap();
        let TxnOutcome::Conflict(PartialConflict { found, .. }) = outcome else { panic!("{outcome:?}") };
        assert_eq!((found.len(), found[0].key.as_str(), found[0].expected), (1, "/x/a/b", Version::ABSENT));
    }

    #[test]
    fn many_compares_omit_values() {
        let reads = (0..=VALUES_MAX).map(|_| None).chain([None, None]).collect();
        let outcome = failure_outcome(VALUES_MAX + 1, reads).unwrap();
        assert!(
            matches!(outcome, TxnOutcome::Conflict(PartialConflict { has_values: false, .. })),
            "{outcome:?}"
        );
    }

    #[test]
    fn unexplained_failure_is_indeterminate() {
        for reads in [vec![key_at("/x/0", 5), None, None], vec![]] {
            let error = failure_outcome(1, reads).unwrap_err();
            assert!(error.may_have_happened(), "{error}");
        }
    }
}
