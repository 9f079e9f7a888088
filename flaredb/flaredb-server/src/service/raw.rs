//! `KvRaw`: last-writer-wins records of Eventual namespaces.
//!
//! A write is as durable as a Strong one. A read returns the local replica's state and reports its staleness.
//! With a session token, the read waits until the replica has applied everything that the caller has seen.
//!
//! After a partition, a replica may regain contact with the leader long before it has caught up. Lag is
//! therefore measured from when the replica was last confirmed up to date, not from the last leader contact.

use std::time::Duration;

use bytes::Bytes;
use flaredb_engine::NamespaceInfo;
use flaredb_node::reads;
use flaredb_proto::{
    v1::{
        KvDelete, KvPut, NamespaceMode, RawDeleteRequest, RawDeleteResponse, RawGetRequest, RawGetResponse,
        RawPutRequest, RawPutResponse, RawRecord, RawScanRequest, RawScanResponse, Staleness,
        flare_request::Command, kv_raw_server::KvRaw,
    },
    validate,
};
use photon_runtime::Action;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status};

use super::{Api, caller::Caller, clients::ClientKind, spawn_blocking_read};
use crate::{
    clock,
    region::{self, Region, Route, WriteOutcome, check_mode},
    session::Session,
    status::RequestError,
};

/// How long to wait for the read index that confirms this replica is up to date.
const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(500);

/// How long to wait for a session's log index before also requesting a read index, in case the log never
/// reaches it.
const SESSION_TIMEOUT: Duration = Duration::from_millis(100);

#[tonic::async_trait]
impl KvRaw for Api {
    async fn raw_put(&self, mut request: Request<RawPutRequest>) -> Result<Response<RawPutResponse>, Status> {
        Caller::of(&request)?.resolve(&mut request.get_mut().namespace);
        let region = self.authorize_namespace(&request, Action::Write, &request.get_ref().namespace)?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        validate::raw_put(&request).map_err(RequestError::from)?;
        let route = client.route(region).await?;
        let ts = self.write_timestamp(region, &request.namespace, &request.key, request.ts).await?;
        let command = |namespace_id| {
            Command::KvPut(KvPut {
                namespace_id,
                key: request.key.clone(),
                value: request.value.clone(),
                ts,
                origin: request.origin,
            })
        };
        let (ts, session_token) = write(region, route, &request.namespace, command).await?;
        Ok(Response::new(RawPutResponse { success: true, ts, session_token }))
    }

    async fn raw_get(&self, mut request: Request<RawGetRequest>) -> Result<Response<RawGetResponse>, Status> {
        Caller::of(&request)?.resolve(&mut request.get_mut().namespace);
        let region = self.authorize_namespace(&request, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::raw_get(&request).map_err(RequestError::from)?;
        let namespace = eventual_namespace(region, &request.namespace, &request.session_token).await?;
        check_lag(region, request.max_lag_ms).await?;
        let session_before_read = region.session();
        let result = reads::lookup(|| region.state.raw_get(namespace.id, &request.key)).await;
        let record = result.map_err(|error| RequestError::from_read_error(&namespace.name, error))?;
        let staleness = Some(staleness(region, session_before_read));
        Ok(Response::new(match record {
            None => RawGetResponse { staleness, ..RawGetResponse::default() },
            Some(record) => RawGetResponse { found: true, value: record.value, ts: record.ts, staleness },
        }))
    }

    async fn raw_scan(
        &self,
        mut request: Request<RawScanRequest>,
    ) -> Result<Response<RawScanResponse>, Status> {
        Caller::of(&request)?.resolve(&mut request.get_mut().namespace);
        let region = self.authorize_namespace(&request, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::raw_scan(&request).map_err(RequestError::from)?;
        Ok(Response::new(scan(region, request).await?))
    }

    async fn raw_delete(
        &self,
        mut request: Request<RawDeleteRequest>,
    ) -> Result<Response<RawDeleteResponse>, Status> {
        Caller::of(&request)?.resolve(&mut request.get_mut().namespace);
        let region = self.authorize_namespace(&request, Action::Write, &request.get_ref().namespace)?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        validate::raw_delete(&request).map_err(RequestError::from)?;
        let route = client.route(region).await?;
        let ts = self.write_timestamp(region, &request.namespace, &request.key, request.ts).await?;
        let command = |namespace_id| {
            Command::KvDelete(KvDelete { namespace_id, key: request.key.clone(), ts, origin: request.origin })
        };
        let (ts, session_token) = write(region, route, &request.namespace, command).await?;
        Ok(Response::new(RawDeleteResponse { success: true, ts, session_token }))
    }
}

impl Api {
    /// Returns the caller's timestamp or, if that is 0, one from this node's clock that is newer than the
    /// stored record.
    async fn write_timestamp(
        &self,
        region: &Region,
        namespace: &str,
        key: &[u8],
        ts: u64,
    ) -> Result<u64, RequestError> {
        let mut ts_min = 0;
        if let Some(info) = region.state.namespace(namespace) {
            // A read error can be ignored: a replica that cannot read is not the leader and writes nothing.
            let current_ts = reads::lookup(|| region.state.raw_ts(info.id, key)).await.unwrap_or_default();
            ts_min = info.oldest_ts.max(current_ts.saturating_add(1));
        }
        self.clock.timestamp_for_write(ts, ts_min).map_err(|error| {
            RequestError::invalid("ts", error.to_string(), "a timestamp of a correct clock, or 0")
        })
    }
}

async fn write(
    region: &Region,
    route: Route,
    namespace: &str,
    command: impl Fn(u32) -> Command,
) -> Result<(u64, Bytes), RequestError> {
    match region.write(route, namespace, NamespaceMode::Eventual, command).await? {
        WriteOutcome::Done(ts) => Ok((ts, session_after_write(region, route).await.encode())),
        WriteOutcome::Conflicts(_) => Err(region::unexpected_outcome("an eventual write")),
    }
}

/// Returns a session that includes a committed write. A follower may not have applied a forwarded write yet.
async fn session_after_write(region: &Region, route: Route) -> Session {
    if route == Route::Local || matches!(timeout(READ_INDEX_TIMEOUT, region.read_index()).await, Ok(Ok(_))) {
        return region.session();
    }
    // The write's index is unknown. An index beyond the log makes `wait_for_session` catch up with the
    // leader.
    Session { region: region.id, index: u64::MAX }
}

/// Returns an Eventual namespace, once this replica has caught up with the session token.
async fn eventual_namespace(
    region: &Region,
    name: &str,
    token: &Bytes,
) -> Result<NamespaceInfo, RequestError> {
    region.hub.recovered().await;
    wait_for_session(region, token).await?;
    let namespace = region.namespace(name).await?;
    check_mode(&namespace, NamespaceMode::Eventual)?;
    Ok(namespace)
}

/// Fails if this replica lags by more than `max_lag_ms`. 0 means no limit.
async fn check_lag(region: &Region, max_lag_ms: u64) -> Result<(), RequestError> {
    if max_lag_ms == 0 || lag_ms(region) <= max_lag_ms {
        return Ok(());
    }
    // Freshness is only confirmed periodically, so confirm it now for a caller with a tighter bound.
    let requested_at = Instant::now();
    if let Ok(Ok(_index)) = timeout(READ_INDEX_TIMEOUT, region.read_index()).await {
        region.hub.confirm(requested_at);
        return Ok(());
    }
    let lag_ms = lag_ms(region);
    Err(RequestError::Unavailable(format!(
        "this replica's data may be {lag_ms} ms old, at most {max_lag_ms} ms are allowed"
    )))
}

/// Returns the time since this replica was last confirmed up to date.
fn lag_ms(region: &Region) -> u64 {
    region.hub.confirmed().map_or(u64::MAX, |confirmed_at| clock::millis(confirmed_at.elapsed()))
}

/// Waits until this replica has applied the session's index, bounded only by the caller's deadline.
///
/// A token issued before a restore may name an index that the new log never reaches, so catching up with the
/// leader also satisfies it.
async fn wait_for_session(region: &Region, token: &Bytes) -> Result<(), RequestError> {
    if token.is_empty() {
        return Ok(());
    }
    let session = Session::decode(token).filter(|session| session.region == region.id).ok_or_else(|| {
        RequestError::invalid("session_token", "other bytes", "a token that a write or read returned")
    })?;
    let catch_up = async {
        sleep(SESSION_TIMEOUT).await;
        region.read_index().await
    };
    tokio::select! {
        result = region.group.wait_until_applied(session.index) => {
            result.map_err(|_stopped| RequestError::Unavailable("this replica has stopped".to_owned()))
        }
        Ok(_index) = catch_up => Ok(()),
    }
}

async fn scan(region: &Region, request: RawScanRequest) -> Result<RawScanResponse, RequestError> {
    let namespace = eventual_namespace(region, &request.namespace, &request.session_token).await?;
    check_lag(region, request.max_lag_ms).await?;
    let session_before_read = region.session();
    let state = region.state.clone();
    let read = move || {
        let end = (!request.end_key.is_empty()).then_some(&request.end_key[..]);
        let limit = usize::try_from(request.limit).unwrap_or(usize::MAX);
        state.raw_scan(namespace.id, &request.start_key, end, limit)
    };
    let page = spawn_blocking_read(&namespace.name, read).await?;
    let staleness = Some(staleness(region, session_before_read));
    let records = page.records.into_iter();
    let records =
        records.map(|record| RawRecord { key: record.key, value: record.value, ts: record.ts }).collect();
    Ok(RawScanResponse { records, next_key: page.next.unwrap_or_default(), staleness })
}

/// Describes the staleness of a read. The index is taken before the read, so that it never overstates
/// freshness. The token is taken after it, so that a later read on another replica never returns older data.
fn staleness(region: &Region, session_before_read: Session) -> Staleness {
    Staleness {
        applied_index: session_before_read.index,
        lag_ms: lag_ms(region),
        session_token: region.session().encode(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use flaredb_engine::Engine;
    use flaredb_node::{Host, Identity, Settings};
    use flaredb_raft::{Connector, Timing};

    use super::*;
    use crate::{
        config::StorageConfig,
        region::{FIRST_REGION, FlareCommands},
    };

    #[tokio::test]
    async fn lag_is_measured_from_confirmation_not_leader_contact() {
        let dir = tempfile::tempdir().unwrap();
        let storage = StorageConfig::default();
        let settings = Settings {
            identity: Identity { service: "flaredb", node_id: 1, cluster: "test".to_owned() },
            data_dir: dir.path().to_owned(),
            memory_bytes: storage.memory_bytes,
            log_cache_bytes: storage.log_cache_bytes(),
            space_low_bytes: 0,
            checkpoint_interval: Duration::from_secs(60),
            log_entries_kept: storage.log_entries_kept,
            log_bytes_kept: storage.log_bytes_kept,
            timing: Timing::default(),
            connector: Connector::plain(),
        };
        let host = Host::open(settings).await.unwrap();
        let open = |engine: &Engine, id| engine.region(id).map(FlareCommands);
        let hosted = host.region(FIRST_REGION, storage.write_limits(), open).await.unwrap();
        let region = Region::new(Arc::new(hosted), &host, u64::MAX);
        region.hub.confirm(Instant::now() - Duration::from_secs(60));
        let contact_ms = region.group.status().leader_contact_ms;
        assert!(contact_ms < 60_000 && lag_ms(&region) >= 60_000, "{contact_ms}, {}", lag_ms(&region));
        host.raft.shutdown().await;
    }
}
