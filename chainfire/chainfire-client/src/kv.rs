//! Reads, writes, transactions and paginated scans.

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
        RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse, kv_client::KvClient,
        request_op::Request as Op,
    },
    mvccpb::KeyValue,
};
use tonic::transport::Channel;

use crate::{Client, Error, client::CallOptions};

const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Maximum page size. A larger page is requested again with fewer records.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// A request for one page of a scan.
#[derive(Debug, Clone)]
pub struct PageRequest {
    /// The remaining key range.
    pub range: KeyRange,
    /// Maximum number of records. Must be at least 1.
    pub limit: u32,
    /// The revision of the first page, or 0 when requesting the first page.
    pub revision: i64,
}

/// One page of a scan.
#[derive(Debug, Clone, PartialEq)]
pub struct Page {
    /// The records, in key order.
    pub records: Vec<KeyValue>,
    /// The revision at which the records were read.
    pub revision: i64,
    /// The start key of the next page, or `None` if this is the last page.
    pub next: Option<Bytes>,
}

fn kv_client(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Returns the store revision from a response header. etcd always sends the header.
pub(crate) fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

impl Client {
    /// Reads records. The read is linearizable unless the request sets `serializable`.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        let send = |channel, request| async move { kv_client(channel).range(request).await };
        self.call(CallOptions::READ.at_revision(request.revision), request, send).await
    }

    /// Writes a record. Returns [`Error::Indeterminate`] without retrying if the outcome is unknown.
    pub async fn put(&self, request: PutRequest) -> Result<PutResponse, Error> {
        let send = |channel, request| async move { kv_client(channel).put(request).await };
        self.call(CallOptions::ONCE, request, send).await
    }

    /// Deletes records. Returns [`Error::Indeterminate`] without retrying if the outcome is unknown.
    pub async fn delete_range(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse, Error> {
        let send = |channel, request| async move { kv_client(channel).delete_range(request).await };
        self.call(CallOptions::ONCE, request, send).await
    }

    /// Executes a transaction. Returns [`Error::Indeterminate`] without retrying if the outcome of a write is
    /// unknown.
    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Error> {
        let options = if is_read_only(&request) { CallOptions::READ } else { CallOptions::ONCE };
        self.transact(options, request).await
    }

    /// Executes an idempotent transaction, retrying on an unknown outcome until the deadline. The caller must
    /// ensure that the compares fail once the transaction has been applied.
    pub async fn txn_repeatable(&self, request: TxnRequest) -> Result<TxnResponse, Error> {
        self.transact(CallOptions::REPEATABLE, request).await
    }

    async fn transact(&self, options: CallOptions, request: TxnRequest) -> Result<TxnResponse, Error> {
        let send = |channel, request| async move { kv_client(channel).txn(request).await };
        self.call(options, request, send).await
    }

    /// Compacts history up to `revision`. Succeeds if that revision is already compacted.
    pub async fn compact(&self, revision: i64) -> Result<(), Error> {
        let send = |channel, request| async move { kv_client(channel).compact(request).await };
        let request = CompactionRequest { revision, physical: false };
        match self.call(CallOptions::REPEATABLE.at_revision(revision), request, send).await {
            Ok(_) | Err(Error::TooOld { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the latest revision.
    pub async fn revision(&self) -> Result<i64, Error> {
        // Only the response header is needed, so read an unused key.
        self.revision_at(&KeyRange::One(Bytes::from_static(b"\0"))).await
    }

    /// Like [`Client::revision`], for a user who is only permitted to read `range`.
    pub async fn revision_at(&self, range: &KeyRange) -> Result<i64, Error> {
        // As in etcd, `\0` is the smallest key.
        let first = Some(range.start()).filter(|start| !start.is_empty()).cloned();
        let key = first.unwrap_or_else(|| Bytes::from_static(b"\0"));
        let request = RangeRequest { key, count_only: true, ..Default::default() };
        let response = self.range(request).await?;
        Ok(revision(response.header.as_ref()))
    }

    /// Reads one page of a range. The page holds fewer records than requested if they are large. Request the
    /// next page from [`Page::next`] at the same [`Page::revision`].
    ///
    /// # Errors
    /// [`Error::TooOld`] if the revision has been compacted, or any other [`Error`] except
    /// [`Error::Indeterminate`].
    pub async fn page(&self, request: PageRequest) -> Result<Page, Error> {
        let mut limit = request.limit.max(1);
        let (key, range_end) = request.range.into_request();
        loop {
            let request = RangeRequest {
                key: key.clone(),
                range_end: range_end.clone(),
                limit: limit.into(),
                revision: request.revision,
                ..RangeRequest::default()
            };
            let options = CallOptions::READ.at_revision(request.revision);
            let requested_revision = request.revision;
            match self.call(options, request, send_page_request).await {
                Err(Error::TooLarge { .. }) if limit > 1 => limit /= 2,
                response => return Ok(page_from_response(response?, requested_revision)),
            }
        }
    }
}

async fn send_page_request(
    channel: Channel,
    request: tonic::Request<RangeRequest>,
) -> Result<tonic::Response<RangeResponse>, tonic::Status> {
    KvClient::new(channel).max_decoding_message_size(PAGE_BYTES_MAX).range(request).await
}

fn page_from_response(response: RangeResponse, requested_revision: i64) -> Page {
    let revision =
        if requested_revision > 0 { requested_revision } else { revision(response.header.as_ref()) };
    let last = response.kvs.last().filter(|_| response.more);
    let next = last.map(|last| successor(&last.key));
    Page { records: response.kvs, revision, next }
}

/// Returns the smallest key greater than `key`.
fn successor(key: &Bytes) -> Bytes {
    key.iter().copied().chain([0]).collect()
}

/// Whether neither branch of the transaction writes.
fn is_read_only(request: &TxnRequest) -> bool {
    let mut operations = request.success.iter().chain(&request.failure);
    operations.all(|RequestOp { request }| match request {
        Some(Op::RequestRange(_)) | None => true,
        Some(Op::RequestTxn(inner)) => is_read_only(inner),
        Some(Op::RequestPut(_) | Op::RequestDeleteRange(_)) => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(request: Op) -> RequestOp {
        RequestOp { request: Some(request) }
    }

    #[test]
    fn txn_with_write_in_any_branch_is_not_read_only() {
        let read = || operation(Op::RequestRange(RangeRequest::default()));
        let write = || operation(Op::RequestPut(PutRequest::default()));
        let txn = |success, failure| TxnRequest { compare: Vec::new(), success, failure };
        assert!(is_read_only(&txn(vec![read()], vec![])));
        assert!(!is_read_only(&txn(vec![read()], vec![write()])));
        let inner = operation(Op::RequestTxn(txn(vec![], vec![write()])));
        assert!(!is_read_only(&txn(vec![inner], vec![])));
    }

    #[test]
    fn next_page_starts_after_last_key() {
        let kvs = vec![KeyValue { key: "a".into(), ..KeyValue::default() }];
        let header = Some(ResponseHeader { revision: 9, ..ResponseHeader::default() });
        let page = |more| RangeResponse { header, kvs: kvs.clone(), more, count: 1 };
        assert_eq!(page_from_response(page(true), 0).next, Some(Bytes::from_static(b"a\0")));
        assert_eq!(page_from_response(page(false), 0).next, None);
        assert_eq!(
            (page_from_response(page(true), 0).revision, page_from_response(page(true), 5).revision),
            (9, 5)
        );
    }
}
