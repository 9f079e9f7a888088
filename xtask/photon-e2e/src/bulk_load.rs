//! Bulk loading by several clients.

pub(crate) mod objects;

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use flaredb_client::{CommitRequest, RdbClient, Write, idempotency_id, write};
use tokio::task::JoinSet;

const WRITERS: u64 = 8;
/// Retries per batch, in addition to the client library's own.
const RETRIES_MAX: u32 = 5;

/// A range of numbered records to write.
#[derive(Clone, Debug)]
pub(crate) struct BulkLoad {
    pub(crate) namespace: &'static str,
    /// The key numbers; see [`key`].
    pub(crate) numbers: Range<u64>,
    pub(crate) value_bytes: usize,
    /// Records per batch.
    pub(crate) batch: u64,
}

/// The key with this number.
pub(crate) fn key(number: u64) -> String {
    format!("key/{number:012}")
}

impl BulkLoad {
    /// Writes all records with concurrent writers.
    pub(crate) async fn write(&self, client: &RdbClient) -> Result<()> {
        self.write_with(client, |number, value_bytes| put(key(number), value(number, value_bytes))).await
    }

    async fn write_with(&self, client: &RdbClient, record: fn(u64, usize) -> Write) -> Result<()> {
        let next = Arc::new(AtomicU64::new(self.numbers.start));
        let mut writers = JoinSet::new();
        for _ in 0..WRITERS {
            let load = self.clone();
            let client = client.clone();
            let next = Arc::clone(&next);
            writers.spawn(async move {
                loop {
                    let first = next.fetch_add(load.batch, Ordering::Relaxed);
                    if first >= load.numbers.end {
                        return anyhow::Ok(());
                    }
                    load.write_batch(&client, first, record).await?;
                }
            });
        }
        while let Some(result) = writers.join_next().await {
            result??;
        }
        Ok(())
    }

    async fn write_batch(
        &self,
        client: &RdbClient,
        first: u64,
        record: fn(u64, usize) -> Write,
    ) -> Result<()> {
        let put = |number| record(number, self.value_bytes);
        let writes = (first..(first + self.batch).min(self.numbers.end)).map(put).collect();
        commit(client, self.namespace, writes).await.map(drop)
    }
}

/// Builds a put operation.
pub(crate) fn put(key: String, value: Bytes) -> Write {
    Write { key: key.into(), op: Some(write::Op::Put(value)) }
}

/// The result of committing a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Committed {
    pub(crate) revision: u64,
    /// The number of failed attempts before the commit.
    pub(crate) failures: u32,
}

/// Commits a batch, retrying with the same idempotency ID.
pub(crate) async fn commit(client: &RdbClient, namespace: &str, writes: Vec<Write>) -> Result<Committed> {
    let request = CommitRequest {
        namespace: namespace.to_owned(),
        writes,
        idempotency_id: idempotency_id(),
        ..CommitRequest::default()
    };
    let mut failures = 0;
    loop {
        match client.commit(request.clone()).await {
            Ok(revision) => return Ok(Committed { revision, failures }),
            Err(error) if failures < RETRIES_MAX => {
                tracing::info!(%error, "retrying a failed write");
                failures += 1;
            }
            Err(error) => return Err(error).context("the write failed after all retries"),
        }
    }
}

/// Returns incompressible bytes that differ for each record.
pub(crate) fn value(number: u64, bytes: usize) -> Bytes {
    let mut state = number.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let chunks = std::iter::repeat_with(|| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    });
    chunks.flatten().take(bytes).collect()
}
