//! Operations on Eventual namespaces: the last writer wins, and any replica serves reads.
//!
//! A client has read-your-writes and monotonic reads, because it sends its session token for the namespace
//! with every read.
//!
//! A write carries a client timestamp, which makes it safe to retry. If the server rejects the timestamp, one
//! of the two clocks is wrong, and the client lets the server assign one.

use std::time::Duration;

use bytes::Bytes;
use flaredb_proto::{
    v1::{
        RawDeleteRequest, RawGetRequest, RawPutRequest, RawRecord, RawScanRequest, RawScanResponse,
        Staleness, kv_raw_client::KvRawClient,
    },
    validate,
};
use tonic::transport::Channel;

use crate::{
    Error, IntoBytes, RdbClient, check,
    client::{CallPolicy, RESPONSE_BYTES_MAX},
};

/// The result of an eventual read.
#[derive(Debug, Clone, PartialEq)]
pub struct RawRead {
    /// The record, or `None` if the replica does not have it.
    pub record: Option<RawRecord>,
    /// How up to date the replica was.
    pub staleness: Staleness,
}

/// The result of an eventual write, which is durable on a quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stamped {
    /// The write's timestamp, used for last-writer-wins.
    pub ts: u64,
    /// Pass this to another client's [`RdbClient::join_session`] to make the write visible to it.
    pub session_token: Bytes,
}

fn raw_client(channel: Channel) -> KvRawClient<Channel> {
    KvRawClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Whether a write was rejected, and so not applied, because of its timestamp.
fn is_timestamp_error(error: &Error) -> bool {
    matches!(error, Error::Invalid { field, .. } if field == "ts")
}

impl RdbClient {
    /// Writes a record. The write with the highest timestamp wins.
    pub async fn raw_put(
        &self,
        namespace: &str,
        key: impl IntoBytes,
        value: impl IntoBytes,
    ) -> Result<Stamped, Error> {
        let mut request = RawPutRequest {
            key: key.into_bytes(),
            value: value.into_bytes(),
            namespace: namespace.to_owned(),
            ts: 0,
            origin: self.shared.origin,
        };
        check::sizes(&request.key, &request.value)?;
        check::from_validation(validate::raw_put(&request))?;
        request.ts = self.shared.clock.now();
        let send = |channel, request| async move { raw_client(channel).raw_put(request).await };
        let response = match self.call(CallPolicy::IDEMPOTENT, request.clone(), send).await {
            Err(error) if is_timestamp_error(&error) => {
                self.shared.clock.reset();
                self.call(CallPolicy::ONCE, RawPutRequest { ts: 0, ..request }, send).await?
            }
            response => response?,
        };
        Ok(self.observe_write(namespace, response.ts, response.session_token))
    }

    /// Deletes a record, which need not exist. The write with the highest timestamp wins.
    pub async fn raw_delete(&self, namespace: &str, key: impl IntoBytes) -> Result<Stamped, Error> {
        let mut request = RawDeleteRequest {
            key: key.into_bytes(),
            namespace: namespace.to_owned(),
            ts: 0,
            origin: self.shared.origin,
        };
        check::sizes(&request.key, b"")?;
        check::from_validation(validate::raw_delete(&request))?;
        request.ts = self.shared.clock.now();
        let send = |channel, request| async move { raw_client(channel).raw_delete(request).await };
        let response = match self.call(CallPolicy::IDEMPOTENT, request.clone(), send).await {
            Err(error) if is_timestamp_error(&error) => {
                self.shared.clock.reset();
                self.call(CallPolicy::ONCE, RawDeleteRequest { ts: 0, ..request }, send).await?
            }
            response => response?,
        };
        Ok(self.observe_write(namespace, response.ts, response.session_token))
    }

    /// Reads a record from any replica that has caught up with this client's session.
    ///
    /// # Errors
    /// Never a conflict or an unknown outcome.
    pub async fn raw_get(&self, namespace: &str, key: impl IntoBytes) -> Result<RawRead, Error> {
        self.raw_get_within(namespace, key, Duration::ZERO).await
    }

    /// Like [`RdbClient::raw_get`], but the replica may lag by at most `lag_max`, truncated to milliseconds.
    /// Zero means no limit.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if every replica lags further. Never a conflict or an unknown outcome.
    pub async fn raw_get_within(
        &self,
        namespace: &str,
        key: impl IntoBytes,
        lag_max: Duration,
    ) -> Result<RawRead, Error> {
        let key = key.into_bytes();
        let request = RawGetRequest {
            key: key.clone(),
            namespace: namespace.to_owned(),
            session_token: self.session(namespace),
            max_lag_ms: u64::try_from(lag_max.as_millis()).unwrap_or(u64::MAX),
        };
        check::sizes(&key, b"")?;
        check::from_validation(validate::raw_get(&request))?;
        let sent_token = request.session_token.clone();
        let send = |channel, request| async move { raw_client(channel).raw_get(request).await };
        let response = self.call(CallPolicy::REPLICA, request, send).await?;
        let staleness = self.observe_read(namespace, &sent_token, response.staleness);
        self.shared.clock.observe(response.ts);
        let record = response.found.then_some(RawRecord { key, value: response.value, ts: response.ts });
        Ok(RawRead { record, staleness })
    }

    /// Reads one page of a key range from any replica. The request's session token is merged into this
    /// client's session.
    ///
    /// # Errors
    /// Never a conflict or an unknown outcome.
    pub async fn raw_scan_page(&self, mut request: RawScanRequest) -> Result<RawScanResponse, Error> {
        check::from_validation(validate::raw_scan(&request))?;
        self.join_session(&request.namespace, &request.session_token);
        request.session_token = self.session(&request.namespace);
        let namespace = request.namespace.clone();
        let sent_token = request.session_token.clone();
        let send = |channel, request| async move { raw_client(channel).raw_scan(request).await };
        let mut response = self.call(CallPolicy::REPLICA, request, send).await?;
        response.staleness = Some(self.observe_read(&namespace, &sent_token, response.staleness));
        let newest = response.records.iter().map(|record| record.ts).max();
        self.shared.clock.observe(newest.unwrap_or_default());
        Ok(response)
    }

    /// Returns this client's session token for an Eventual namespace, to pass to another client. It is empty
    /// before the first access.
    pub fn session(&self, namespace: &str) -> Bytes {
        self.shared.sessions.token(namespace)
    }

    /// Merges another client's session token, so that later reads include everything that client has seen.
    pub fn join_session(&self, namespace: &str, token: &Bytes) {
        self.shared.sessions.advance(namespace, token);
    }

    fn observe_write(&self, namespace: &str, ts: u64, session_token: Bytes) -> Stamped {
        self.shared.clock.observe(ts);
        self.shared.sessions.advance(namespace, &session_token);
        Stamped { ts, session_token }
    }

    fn observe_read(&self, namespace: &str, sent_token: &Bytes, staleness: Option<Staleness>) -> Staleness {
        let staleness = staleness.unwrap_or_default();
        self.shared.sessions.observe_read(namespace, sent_token, &staleness.session_token);
        staleness
    }
}
