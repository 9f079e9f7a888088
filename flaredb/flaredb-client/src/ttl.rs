//! Records of Strong namespaces that expire.
//!
//! A record with a time to live is deleted like any other, never early and about a second late. Any later write
//! replaces the time to live, and one without makes the record permanent.

use std::time::Duration;

use flaredb_proto::{
    v1::{
        CommitWithTtlRequest, Compare, GetRequest, RecordWithTtl, ScanRequest, ScanWithTtlResponse,
        WriteWithTtl,
    },
    validate,
};

use crate::{
    Error, IntoBytes, RdbClient, Swap, check,
    client::CallPolicy,
    idempotency_id,
    strong::{cas_client, committed_revision},
};

impl RdbClient {
    /// Like [`RdbClient::cas_put`], and the record expires after `ttl`. Writing it again renews it, and gives it
    /// a new version.
    ///
    /// # Errors
    /// As [`RdbClient::commit_with_ttl`], but a mismatch returns [`Swap::Conflict`].
    pub async fn cas_put_with_ttl(
        &self,
        namespace: &str,
        key: impl IntoBytes,
        value: impl IntoBytes,
        expected: u64,
        ttl: Duration,
    ) -> Result<Swap, Error> {
        let key = key.into_bytes();
        let request = CommitWithTtlRequest {
            namespace: namespace.to_owned(),
            compares: vec![Compare { key: key.clone(), version: expected, ..Compare::default() }],
            writes: vec![WriteWithTtl::expiring(key, value.into_bytes(), ttl)],
            idempotency_id: idempotency_id(),
        };
        match self.commit_with_ttl(request).await {
            Err(Error::Conflict { conflicts }) => {
                let conflict = conflicts.into_iter().next().unwrap_or_default();
                Ok(Swap::Conflict { version: conflict.actual, value: conflict.actual_value })
            }
            result => result.map(Swap::Done),
        }
    }

    /// Like [`RdbClient::commit`], and each put can have a time to live.
    ///
    /// # Errors
    /// [`Error::Conflict`] lists every failed compare. Until all nodes support expiry, nothing is written and the
    /// error is [`Error::Unavailable`] or [`Error::Protocol`].
    pub async fn commit_with_ttl(&self, request: CommitWithTtlRequest) -> Result<u64, Error> {
        let (batch, ttls_ms) = request.split();
        check::batch(&batch)?;
        check::from_validation(validate::ttls(&batch.writes, &ttls_ms))?;
        let policy =
            if request.idempotency_id.is_empty() { CallPolicy::ONCE } else { CallPolicy::IDEMPOTENT };
        let send = |channel, request| async move { cas_client(channel).commit_with_ttl(request).await };
        committed_revision(self.call(policy, request, send).await?)
    }

    /// Reads one record linearizably, with the [time that it has left](RecordWithTtl::time_left).
    ///
    /// # Errors
    /// [`Error::Protocol`] from a node that does not support expiry. Never a conflict or an unknown outcome.
    pub async fn get_with_ttl(
        &self,
        namespace: &str,
        key: impl IntoBytes,
    ) -> Result<Option<RecordWithTtl>, Error> {
        let request = GetRequest { key: key.into_bytes(), namespace: namespace.to_owned() };
        check::sizes(&request.key, b"")?;
        check::from_validation(validate::get(&request))?;
        let send = |channel, request| async move { cas_client(channel).get_with_ttl(request).await };
        Ok(self.call(CallPolicy::READ, request, send).await?.record)
    }

    /// Like [`RdbClient::scan_page`], with the time that each record has left.
    ///
    /// # Errors
    /// As [`RdbClient::scan_page`], and [`Error::Protocol`] from a node that does not support expiry.
    pub async fn scan_page_with_ttl(&self, request: ScanRequest) -> Result<ScanWithTtlResponse, Error> {
        check::from_validation(validate::scan(&request))?;
        let send = |channel, request| async move { cas_client(channel).scan_with_ttl(request).await };
        self.call(CallPolicy::READ, request, send).await
    }
}
