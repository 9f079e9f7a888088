//! `KvRaw`: last-writer-wins records of Eventual namespaces.
//!
//! A write is as durable as a Strong one. A read is whatever this replica holds, and says how far that is; a
//! session token makes it wait until the replica holds what the caller has seen.
//!
//! A replica that was cut off may hear a leader again long before it holds what it missed. So its lag is counted from
//! when it was last known to hold everything, not from when it last heard somebody.

use std::time::Duration;

use bytes::Bytes;
use flaredb_engine::NamespaceInfo;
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

use super::{Api, clients::ClientKind, off_the_reactor, resolve};
use crate::{
    clock,
    region::{self, Region, Route, Written, check_mode},
    session::Session,
    status::Refusal,
};

/// How long a replica may take to prove that it is as fresh as the caller wants.
const PROOF_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a session's place in the log is waited for, before somebody is asked whether there is such a place.
const SESSION_TIMEOUT: Duration = Duration::from_millis(100);

#[tonic::async_trait]
impl KvRaw for Api {
    async fn raw_put(&self, mut request: Request<RawPutRequest>) -> Result<Response<RawPutResponse>, Status> {
        resolve(&mut request.get_mut().namespace);
        let region = self.allow(&request, Action::Write, &request.get_ref().namespace)?;
        let client = ClientKind::of(&request);
        let request = request.into_inner();
        validate::raw_put(&request).map_err(Refusal::from)?;
        let route = client.route(region).await?;
        let ts = self.stamp(region, &request.namespace, &request.key, request.ts)?;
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
        resolve(&mut request.get_mut().namespace);
        let region = self.allow(&request, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::raw_get(&request).map_err(Refusal::from)?;
        let namespace = eventual(region, &request.namespace, &request.session_token).await?;
        check_lag(region, request.max_lag_ms).await?;
        let before = region.session();
        let found = region.state.raw_get(namespace.id, &request.key);
        let record = found.map_err(|error| Refusal::unreadable(&namespace.name, error))?;
        let staleness = Some(staleness(region, before));
        Ok(Response::new(match record {
            None => RawGetResponse { staleness, ..RawGetResponse::default() },
            Some(record) => RawGetResponse { found: true, value: record.value, ts: record.ts, staleness },
        }))
    }

    async fn raw_scan(
        &self,
        mut request: Request<RawScanRequest>,
    ) -> Result<Response<RawScanResponse>, Status> {
        resolve(&mut request.get_mut().namespace);
        let region = self.allow(&request, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::raw_scan(&request).map_err(Refusal::from)?;
        Ok(Response::new(scan(region, request).await?))
    }

    async fn raw_delete(
        &self,
        mut request: Request<RawDeleteRequest>,
    ) -> Result<Response<RawDeleteResponse>, Status> {
        resolve(&mut request.get_mut().namespace);
        let region = self.allow(&request, Action::Write, &request.get_ref().namespace)?;
        let client = ClientKind::of(&request);
        let request = request.into_inner();
        validate::raw_delete(&request).map_err(Refusal::from)?;
        let route = client.route(region).await?;
        let ts = self.stamp(region, &request.namespace, &request.key, request.ts)?;
        let command = |namespace_id| {
            Command::KvDelete(KvDelete { namespace_id, key: request.key.clone(), ts, origin: request.origin })
        };
        let (ts, session_token) = write(region, route, &request.namespace, command).await?;
        Ok(Response::new(RawDeleteResponse { success: true, ts, session_token }))
    }
}

impl Api {
    /// The caller's timestamp, or one of this node's clock, which wins over what is there.
    fn stamp(&self, region: &Region, namespace: &str, key: &[u8], ts: u64) -> Result<u64, Refusal> {
        let least = region.state.namespace(namespace).map_or(0, |info| {
            // A replica that cannot read does not lead either, and writes nothing.
            let there = region.state.raw_ts(info.id, key).unwrap_or_default();
            info.oldest_ts.max(there.saturating_add(1))
        });
        self.clock.stamp(ts, least).map_err(|refused| {
            Refusal::invalid("ts", refused.to_string(), "a timestamp of a correct clock, or 0")
        })
    }
}

async fn write(
    region: &Region,
    route: Route,
    namespace: &str,
    command: impl Fn(u32) -> Command,
) -> Result<(u64, Bytes), Refusal> {
    match region.write(route, namespace, NamespaceMode::Eventual, command).await? {
        Written::Done(ts) => Ok((ts, session_after_write(region, route).await.encode())),
        Written::Conflicts(_) => Err(region::unexpected("an eventual write")),
    }
}

/// Returns a session that includes a committed write. A follower may not have applied a forwarded write yet.
async fn session_after_write(region: &Region, route: Route) -> Session {
    if route == Route::Local || matches!(timeout(PROOF_TIMEOUT, region.read_index()).await, Ok(Ok(_))) {
        return region.session();
    }
    // The write's index is unknown. An index beyond the log makes `wait_for` catch up with the leader.
    Session { region: region.id, index: u64::MAX }
}

/// The namespace, on a replica that has applied what the session saw.
async fn eventual(region: &Region, name: &str, token: &Bytes) -> Result<NamespaceInfo, Refusal> {
    region.hub.recovered().await;
    wait_for(region, token).await?;
    let namespace = region.namespace(name).await?;
    check_mode(&namespace, NamespaceMode::Eventual)?;
    Ok(namespace)
}

/// Refuses for a replica that is further behind than the caller allows; 0 allows anything.
async fn check_lag(region: &Region, max_lag_ms: u64) -> Result<(), Refusal> {
    if max_lag_ms == 0 || lag_ms(region) <= max_lag_ms {
        return Ok(());
    }
    // It is asked now and then whether it holds everything. Whoever wants to know it more exactly has it asked now.
    let asked = Instant::now();
    if let Ok(Ok(_index)) = timeout(PROOF_TIMEOUT, region.read_index()).await {
        region.hub.confirm(asked);
        return Ok(());
    }
    let lag_ms = lag_ms(region);
    Err(Refusal::Unavailable(format!(
        "what this replica holds may be {lag_ms} ms old, at most {max_lag_ms} ms are allowed"
    )))
}

/// For how long this replica has not been known to hold everything.
fn lag_ms(region: &Region) -> u64 {
    region.hub.confirmed().map_or(u64::MAX, |confirmed| clock::millis(confirmed.elapsed()))
}

/// Waits as long as the caller's deadline allows. A token of a log that is no more, because the cluster was restored, may
/// name a place that this log never reaches: a replica that holds everything there is has what it stands for, too.
async fn wait_for(region: &Region, token: &Bytes) -> Result<(), Refusal> {
    if token.is_empty() {
        return Ok(());
    }
    let session = Session::decode(token).filter(|session| session.region == region.id).ok_or_else(|| {
        Refusal::invalid("session_token", "other bytes", "a token that a write or read returned")
    })?;
    let mut applied = region.group.watch_applied();
    let holds_everything = async {
        sleep(SESSION_TIMEOUT).await;
        region.read_index().await
    };
    tokio::select! {
        reached = applied.wait_for(|&index| index >= session.index) => {
            reached.map(drop).map_err(|_stopped| Refusal::Unavailable("this replica has stopped".to_owned()))
        }
        Ok(_index) = holds_everything => Ok(()),
    }
}

async fn scan(region: &Region, request: RawScanRequest) -> Result<RawScanResponse, Refusal> {
    let namespace = eventual(region, &request.namespace, &request.session_token).await?;
    check_lag(region, request.max_lag_ms).await?;
    let before = region.session();
    let state = region.state.clone();
    let read = move || {
        let end = (!request.end_key.is_empty()).then_some(&request.end_key[..]);
        let limit = usize::try_from(request.limit).unwrap_or(usize::MAX);
        state.raw_scan(namespace.id, &request.start_key, end, limit)
    };
    let page = off_the_reactor(&namespace.name, read).await?;
    let staleness = Some(staleness(region, before));
    let records = page.records.into_iter();
    let records =
        records.map(|record| RawRecord { key: record.key, value: record.value, ts: record.ts }).collect();
    Ok(RawScanResponse { records, next_key: page.next.unwrap_or_default(), staleness })
}

/// How far this replica was. The index is from before the read, so that it never claims too much; the token is from
/// after it, so that a later read elsewhere never shows less.
fn staleness(region: &Region, before: Session) -> Staleness {
    Staleness {
        applied_index: before.index,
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
    async fn lag_is_counted_from_when_everything_was_there_and_not_from_when_somebody_was_heard() {
        let (folder, storage) = (tempfile::tempdir().unwrap(), StorageConfig::default());
        let settings = Settings {
            identity: Identity { service: "flaredb", node_id: 1, cluster: "test".to_owned() },
            data_dir: folder.path().to_owned(),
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
