//! Operations on Strong namespaces: linearizable reads and compare-and-swap writes of versioned records.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use flaredb_proto::{
    v1::{
        CasDeleteRequest, CasRequest, CommitRequest, CommitResponse, Compare, Conflict, GetRequest,
        GetResponse, Record, ScanRequest, ScanResponse, Write, kv_cas_client::KvCasClient, write::Op,
    },
    validate,
};
use tonic::{Response, Status, transport::Channel};

use crate::{
    Error, IntoBytes, RdbClient, check,
    client::Node,
    client::{CallPolicy, RESPONSE_BYTES_MAX},
};

/// The result of a linearizable read.
#[derive(Debug, Clone, PartialEq)]
pub struct Read {
    /// The record, or `None` if it does not exist.
    pub record: Option<Record>,
    /// The revision of the namespace that was read.
    pub revision: u64,
}

/// The result of a compare-and-swap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Swap {
    /// The write was applied at this revision. For a put, it is also the record's new version.
    Done(u64),
    /// The record was at another version; nothing was changed.
    Conflict {
        /// The current version, or 0 if the record does not exist.
        version: u64,
        /// The current value, or empty if the record does not exist.
        value: Bytes,
    },
}

pub(crate) fn cas_client(channel: Channel) -> KvCasClient<Channel> {
    KvCasClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Generates a unique id for [`CommitRequest::idempotency_id`]: 48 bits of milliseconds and 80 random bits.
///
/// The database looks up and stores ascending ids at a lower cost than random ones. A wrong clock loses only
/// that advantage.
pub fn idempotency_id() -> Bytes {
    const RANDOM_BITS: u32 = 80;
    let time_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let random = rand::random::<u128>() >> (u128::BITS - RANDOM_BITS);
    Bytes::copy_from_slice(&(time_ms << RANDOM_BITS | random).to_be_bytes())
}

impl RdbClient {
    /// Reads one record linearizably.
    ///
    /// Concurrent reads from this client and its clones are batched into shared RPCs.
    ///
    /// # Errors
    /// Never a conflict or an unknown outcome.
    pub async fn get(&self, namespace: &str, key: impl IntoBytes) -> Result<Read, Error> {
        let key = key.into_bytes();
        let request = GetRequest { key: key.clone(), namespace: namespace.to_owned() };
        check::sizes(&key, b"")?;
        check::from_validation(validate::get(&request))?;
        let request = &request;
        let attempt = |node: Arc<Node>, timeout| async move { self.get_at(&node, request, timeout).await };
        let (_node, response) = self.call_with_retries(CallPolicy::READ, attempt).await?;
        Ok(to_read(key, response))
    }

    /// Like [`RdbClient::get`], but requires the namespace to have reached `revision`. A linearizable read
    /// includes every acknowledged revision, so this fails only for a revision from another history.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the namespace has not reached `revision`. Otherwise as [`RdbClient::get`].
    pub async fn get_at_least(
        &self,
        namespace: &str,
        key: impl IntoBytes,
        revision: u64,
    ) -> Result<Read, Error> {
        let read = self.get(namespace, key).await?;
        if read.revision < revision {
            return Err(Error::invalid(
                "revision",
                revision.to_string(),
                format!("at most {}", read.revision),
            ));
        }
        Ok(read)
    }

    /// Writes a record if it is at version `expected`, where 0 means absent. A mismatch returns
    /// [`Swap::Conflict`], not an error.
    ///
    /// The request has no idempotency id, so an unknown outcome is returned to the caller.
    /// [`RdbClient::commit`] can resolve it by retrying. Concurrent swaps share a stream, as batches do.
    pub async fn cas_put(
        &self,
        namespace: &str,
        key: impl IntoBytes,
        value: impl IntoBytes,
        expected: u64,
    ) -> Result<Swap, Error> {
        let request = CasRequest {
            key: key.into_bytes(),
            value: value.into_bytes(),
            expected_version: expected,
            namespace: namespace.to_owned(),
            idempotency_id: Bytes::new(),
        };
        check::sizes(&request.key, &request.value)?;
        check::from_validation(validate::cas(&request))?;
        let write = Write { key: request.key.clone(), op: Some(Op::Put(request.value.clone())) };
        let unary = |channel, timeout| {
            let request = self.request(request.clone(), timeout);
            async move {
                let response = cas_client(channel).compare_and_swap(request).await?;
                Ok(response
                    .map(|cas| to_swap(cas.success, cas.new_version, cas.current_version, cas.current_value)))
            }
        };
        self.swap(namespace, write, expected, unary).await
    }

    /// Creates a record and returns its version.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the record exists.
    pub async fn create(
        &self,
        namespace: &str,
        key: impl IntoBytes,
        value: impl IntoBytes,
    ) -> Result<u64, Error> {
        let key = key.into_bytes();
        match self.cas_put(namespace, key.clone(), value, 0).await? {
            Swap::Done(version) => Ok(version),
            Swap::Conflict { version: actual, value: actual_value } => {
                Err(Error::Conflict { conflicts: vec![Conflict { key, expected: 0, actual, actual_value }] })
            }
        }
    }

    /// Deletes a record if it is at version `expected`, which must not be 0 (absent). A mismatch returns
    /// [`Swap::Conflict`], not an error.
    pub async fn cas_delete(
        &self,
        namespace: &str,
        key: impl IntoBytes,
        expected: u64,
    ) -> Result<Swap, Error> {
        let request = CasDeleteRequest {
            key: key.into_bytes(),
            expected_version: expected,
            namespace: namespace.to_owned(),
            idempotency_id: Bytes::new(),
        };
        check::sizes(&request.key, b"")?;
        check::from_validation(validate::cas_delete(&request))?;
        let write = Write { key: request.key.clone(), op: Some(Op::Delete(true)) };
        let unary = |channel, timeout| {
            let request = self.request(request.clone(), timeout);
            async move {
                let response = cas_client(channel).compare_and_delete(request).await?;
                Ok(response
                    .map(|cas| to_swap(cas.success, cas.revision, cas.current_version, cas.current_value)))
            }
        };
        self.swap(namespace, write, expected, unary).await
    }

    /// Sends a conditional write as a batch if the leader's stream is open, and otherwise through `unary`.
    async fn swap<F>(
        &self,
        namespace: &str,
        write: Write,
        expected: u64,
        unary: impl Fn(Channel, Option<Duration>) -> F,
    ) -> Result<Swap, Error>
    where
        F: Future<Output = Result<Response<Swap>, Status>>,
    {
        let unary = &unary;
        let attempt = |node: Arc<Node>, timeout| {
            let batch = CommitRequest {
                namespace: namespace.to_owned(),
                compares: vec![Compare { key: write.key.clone(), version: expected, ..Compare::default() }],
                writes: vec![write.clone()],
                ..CommitRequest::default()
            };
            async move {
                self.stream_or(&node, batch, batch_to_swap, |_batch| unary(node.channel(), timeout)).await
            }
        };
        let (_node, swap) = self.call_with_retries(CallPolicy::ONCE, attempt).await?;
        Ok(swap)
    }

    /// Applies a batch of writes atomically if all compares succeed, and returns its revision.
    ///
    /// Concurrent batches from this client and its clones share a stream to the leader.
    ///
    /// With an [`idempotency_id`], an unknown outcome is resolved by retrying until the deadline. Without
    /// one, it is returned to the caller.
    ///
    /// # Errors
    /// [`Error::Conflict`] lists every failed compare.
    pub async fn commit(&self, request: CommitRequest) -> Result<u64, Error> {
        check::batch(&request)?;
        let policy =
            if request.idempotency_id.is_empty() { CallPolicy::ONCE } else { CallPolicy::IDEMPOTENT };
        let attempt = |node: Arc<Node>, timeout| {
            let batch = request.clone();
            async move { self.commit_at(&node, batch, timeout).await }
        };
        let (_node, response) = self.call_with_retries(policy, attempt).await?;
        committed_revision(response)
    }

    /// Reads one page of a key range. For the next page, start at `next_key` and request the same revision.
    ///
    /// # Errors
    /// [`Error::TooOld`] if the revision is no longer retained. Never a conflict or an unknown outcome.
    pub async fn scan_page(&self, request: ScanRequest) -> Result<ScanResponse, Error> {
        check::from_validation(validate::scan(&request))?;
        let send = |channel, request| async move { cas_client(channel).scan(request).await };
        self.call(CallPolicy::READ, request, send).await
    }
}

fn to_read(key: Bytes, response: GetResponse) -> Read {
    let GetResponse { found, value, version, revision } = response;
    Read { record: found.then_some(Record { key, value, version }), revision }
}

/// Returns the batch's revision, or its conflicts as an error.
pub(crate) fn committed_revision(response: CommitResponse) -> Result<u64, Error> {
    if response.success {
        Ok(response.revision)
    } else {
        Err(Error::Conflict { conflicts: response.conflicts })
    }
}

/// Converts the response to a batch with one compare.
fn batch_to_swap(response: CommitResponse) -> Swap {
    let conflict = response.conflicts.into_iter().next().unwrap_or_default();
    to_swap(response.success, response.revision, conflict.actual, conflict.actual_value)
}

fn to_swap(success: bool, revision: u64, version: u64, value: Bytes) -> Swap {
    if success { Swap::Done(revision) } else { Swap::Conflict { version, value } }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ids_are_distinct_and_start_with_the_time() {
        let ids: BTreeSet<Bytes> = (0..10_000).map(|_| idempotency_id()).collect();

        assert_eq!(ids.len(), 10_000);
        let id = u128::from_be_bytes(ids.first().unwrap()[..].try_into().unwrap());
        assert!(UNIX_EPOCH.elapsed().unwrap().as_millis().abs_diff(id >> 80) < 3_600_000);
    }
}
