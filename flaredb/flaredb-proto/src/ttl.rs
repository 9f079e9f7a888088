//! Constructors and conversions of the messages that carry a time to live.

use std::time::Duration;

use prost::bytes::Bytes;

use crate::v1::{
    CommitRequest, CommitWithTtlRequest, Record, RecordWithTtl, ScanResponse, ScanWithTtlResponse, Write,
    WriteWithTtl, write, write_with_ttl,
};

impl WriteWithTtl {
    /// Returns a put whose record expires after `ttl`, rounded up to a millisecond.
    pub fn expiring(key: Bytes, value: Bytes, ttl: Duration) -> Self {
        let ttl_ms = u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        // Zero would make the record permanent.
        Self { key, op: Some(write_with_ttl::Op::Put(value)), ttl_ms: ttl_ms.max(1) }
    }
}

impl From<Write> for WriteWithTtl {
    fn from(write: Write) -> Self {
        let op = write.op.map(|op| match op {
            write::Op::Put(value) => write_with_ttl::Op::Put(value),
            write::Op::Delete(flag) => write_with_ttl::Op::Delete(flag),
        });
        Self { key: write.key, op, ttl_ms: 0 }
    }
}

impl CommitWithTtlRequest {
    /// Returns the batch without its times to live, and the time to live of each write.
    pub fn split(&self) -> (CommitRequest, Vec<u64>) {
        let to_write = |write: &WriteWithTtl| {
            let op = write.op.clone().map(|op| match op {
                write_with_ttl::Op::Put(value) => write::Op::Put(value),
                write_with_ttl::Op::Delete(flag) => write::Op::Delete(flag),
            });
            Write { key: write.key.clone(), op }
        };
        let batch = CommitRequest {
            namespace: self.namespace.clone(),
            compares: self.compares.clone(),
            writes: self.writes.iter().map(to_write).collect(),
            idempotency_id: self.idempotency_id.clone(),
        };
        (batch, self.writes.iter().map(|write| write.ttl_ms).collect())
    }
}

impl RecordWithTtl {
    /// Returns the time until the record expires, or `None` if it is permanent or superseded.
    pub fn time_left(&self) -> Option<Duration> {
        (self.ttl_ms > 0).then(|| Duration::from_millis(self.ttl_ms))
    }
}

impl From<ScanResponse> for ScanWithTtlResponse {
    fn from(page: ScanResponse) -> Self {
        let ScanResponse { records, revision, next_key, folded, .. } = page;
        Self { records: records.into_iter().map(RecordWithTtl::from).collect(), revision, next_key, folded }
    }
}

impl From<Record> for RecordWithTtl {
    fn from(record: Record) -> Self {
        let Record { key, value, version } = record;
        Self { key, value, version, ..Self::default() }
    }
}
