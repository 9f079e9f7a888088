//! `KvCas` and `KvReads`: linearizable, versioned records of Strong namespaces.

mod get_pool;
mod gets;
mod ttl;

use std::{pin::Pin, sync::Arc};

use flaredb_engine::{Fold, ScanPage, ScanRange};
use flaredb_proto::{
    limits::SCAN_BYTES_MAX,
    v1::{
        CasCommit, CasDelete, CasDeleteRequest, CasDeleteResponse, CasPut, CasRequest, CasResponse,
        CommitRequest, CommitResponse, CommitWithTtlRequest, Conflict, GetManyRequest, GetManyResponse,
        GetRequest, GetResponse, GetWithTtlResponse, NamespaceMode, Record, ScanRequest, ScanResponse,
        ScanWithTtlResponse, WatchRequest, flare_request::Command, kv_cas_server::KvCas,
        kv_reads_server::KvReads,
    },
    validate,
};
use futures::{Stream, StreamExt as _};
use photon_runtime::Action;
use prost::Message as _;
use tonic::{Request, Response, Status, Streaming};

use self::gets::{get, get_many};
use super::{Api, caller::Caller, clients::ClientKind, commits::Commits, spawn_blocking_read, watch::Watch};
use crate::{
    default_namespace::{self, PLACEHOLDER},
    region::{Region, Route, WriteOutcome},
    status::RequestError,
    tenants::{Turn, Work, check_batch, run_detached},
};

/// A member's page is smaller, because the node buffers it until the client reads it.
const MEMBER_PAGE_BYTES_MAX: usize = 256 << 10;

#[tonic::async_trait]
impl KvCas for Api {
    type CommitEachStream = Commits;
    type WatchStream = Watch;

    async fn compare_and_swap(
        &self,
        mut request: Request<CasRequest>,
    ) -> Result<Response<CasResponse>, Status> {
        let caller = Caller::of(&request)?;
        caller.resolve(&mut request.get_mut().namespace);
        let CasRequest { namespace, key, value, .. } = request.get_ref();
        let audit = self.audit_writes(&request, namespace, [(&key[..], Some(&value[..]))]);
        let region = audit.check(self.authorize_caller(&caller, Action::Write, namespace))?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        validate::cas(&request).map_err(RequestError::from)?;
        let turn = self.tenants.admit(caller.project(), || Work::write(1, request.encoded_len())).await?;
        let route = client.route(region).await?;
        turn.trim_history(region, route, &request.namespace).await?;
        audit.announce();
        let result = self.propose_cas_put(region, route, request).await;
        let result = result.inspect(|response| turn.charge_response(response));
        audit.finish(result, |response| response.success).await
    }

    async fn get(&self, mut request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let caller = Caller::of(&request)?;
        caller.resolve(&mut request.get_mut().namespace);
        let region = self.authorize_caller(&caller, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::get(&request).map_err(RequestError::from)?;
        let turn = self.tenants.admit(caller.project(), || Work::get(1)).await?;
        let response = get(region, &request).await?;
        turn.charge_response(&response);
        Ok(Response::new(response))
    }

    async fn get_many(&self, request: Request<GetManyRequest>) -> Result<Response<GetManyResponse>, Status> {
        let caller = Caller::of(&request)?;
        Ok(Response::new(self.read_batch(&caller, request.into_inner()).await?))
    }

    async fn scan(&self, mut request: Request<ScanRequest>) -> Result<Response<ScanResponse>, Status> {
        let caller = Caller::of(&request)?;
        caller.resolve(&mut request.get_mut().namespace);
        let region = self.authorize_caller(&caller, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::scan(&request).map_err(RequestError::from)?;
        let turn = self.tenants.admit(caller.project(), Work::scan).await?;
        let page = scan(region, request, page_bytes_max(&caller)).await?;
        turn.charge(page.records.len() + page.folded.len(), || page.encoded_len());
        Ok(Response::new(page))
    }

    async fn compare_and_delete(
        &self,
        mut request: Request<CasDeleteRequest>,
    ) -> Result<Response<CasDeleteResponse>, Status> {
        let caller = Caller::of(&request)?;
        caller.resolve(&mut request.get_mut().namespace);
        let CasDeleteRequest { namespace, key, .. } = request.get_ref();
        let audit = self.audit_writes(&request, namespace, [(&key[..], None)]);
        let region = audit.check(self.authorize_caller(&caller, Action::Write, namespace))?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        validate::cas_delete(&request).map_err(RequestError::from)?;
        let turn = self.tenants.admit(caller.project(), || Work::write(1, request.encoded_len())).await?;
        let route = client.route(region).await?;
        turn.trim_history(region, route, &request.namespace).await?;
        audit.announce();
        let result = self.propose_cas_delete(region, route, request).await;
        let result = result.inspect(|response| turn.charge_response(response));
        audit.finish(result, |response| response.success).await
    }

    async fn commit(&self, mut request: Request<CommitRequest>) -> Result<Response<CommitResponse>, Status> {
        let caller = Caller::of(&request)?;
        caller.resolve(&mut request.get_mut().namespace);
        let client = self.clients.classify_commit(&request);
        let audit = self.audit_commit(&request, request.get_ref());
        let request = request.into_inner();
        let region = audit.check(self.authorize_commit(&caller, &request))?;
        let turn = self.tenants.admit(caller.project(), || Work::batch(&request)).await?;
        let route = client.route(region).await?;
        audit.announce();
        let result = self.commit_one(region, client, route, turn, request).await;
        audit.finish(result, |response| response.success).await
    }

    async fn commit_each(
        &self,
        request: Request<Streaming<CommitRequest>>,
    ) -> Result<Response<Commits>, Status> {
        let caller = Caller::of(&request)?;
        let region = self.regions.first()?;
        region.check_leader().inspect_err(|_| self.clients.record_redirected_stream(&request))?;
        let client = ClientKind::from_request(&request);
        Ok(Response::new(self.open_commits(caller, client, request)))
    }

    async fn watch(&self, mut request: Request<WatchRequest>) -> Result<Response<Watch>, Status> {
        let caller = Caller::of(&request)?;
        caller.resolve(&mut request.get_mut().namespace);
        let region =
            Arc::clone(self.authorize_caller(&caller, Action::Read, &request.get_ref().namespace)?);
        let request = request.into_inner();
        validate::watch(&request).map_err(RequestError::from)?;
        let _turn = self.tenants.admit(caller.project(), Work::events).await?;
        Ok(Response::new(self.open_watch(region, &caller, request).await?))
    }

    async fn commit_with_ttl(
        &self,
        request: Request<CommitWithTtlRequest>,
    ) -> Result<Response<CommitResponse>, Status> {
        self.commit_expiring(request).await
    }

    async fn get_with_ttl(
        &self,
        mut request: Request<GetRequest>,
    ) -> Result<Response<GetWithTtlResponse>, Status> {
        let caller = Caller::of(&request)?;
        caller.resolve(&mut request.get_mut().namespace);
        let region = self.authorize_caller(&caller, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::get(&request).map_err(RequestError::from)?;
        let turn = self.tenants.admit(caller.project(), || Work::get(1)).await?;
        let response = ttl::get(region, request).await?;
        turn.charge_response(&response);
        Ok(Response::new(response))
    }

    async fn scan_with_ttl(
        &self,
        mut request: Request<ScanRequest>,
    ) -> Result<Response<ScanWithTtlResponse>, Status> {
        let caller = Caller::of(&request)?;
        caller.resolve(&mut request.get_mut().namespace);
        let region = self.authorize_caller(&caller, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::scan(&request).map_err(RequestError::from)?;
        let turn = self.tenants.admit(caller.project(), Work::scan).await?;
        let page = ttl::scan(region, request, page_bytes_max(&caller)).await?;
        // Each record costs up to two more lookups.
        turn.charge(3 * page.records.len() + page.folded.len(), || page.encoded_len());
        Ok(Response::new(page))
    }
}

#[tonic::async_trait]
impl KvReads for Api {
    type GetEachStream = Pin<Box<dyn Stream<Item = Result<GetManyResponse, Status>> + Send>>;

    async fn get_each(
        &self,
        request: Request<Streaming<GetManyRequest>>,
    ) -> Result<Response<Self::GetEachStream>, Status> {
        let call = Arc::new((self.clone(), Caller::of(&request)?));
        let responses = request.into_inner().then(move |batch| {
            let call = Arc::clone(&call);
            async move {
                let (api, caller) = &*call;
                if caller.project().is_none() {
                    return api.read_batch(caller, batch?).await;
                }
                let api = api.clone();
                let caller = caller.clone();
                run_detached(Box::pin(async move { api.read_batch(&caller, batch?).await })).await?
            }
        });
        Ok(Response::new(Box::pin(responses)))
    }
}

impl Api {
    async fn read_batch(
        &self,
        caller: &Caller,
        mut batch: GetManyRequest,
    ) -> Result<GetManyResponse, Status> {
        caller.resolve(&mut batch.namespace);
        let region = self.authorize_caller(caller, Action::Read, &batch.namespace)?;
        validate::get_many(&batch).map_err(RequestError::from)?;
        let turn = self.tenants.admit(caller.project(), || Work::get(batch.keys.len())).await?;
        let response = get_many(region, &batch).await?;
        turn.charge_response(&response);
        Ok(response)
    }

    async fn propose_cas_put(
        &self,
        region: &Region,
        route: Route,
        request: CasRequest,
    ) -> Result<CasResponse, RequestError> {
        let ts = self.clock.now();
        let command = |namespace_id| {
            Command::CasPut(CasPut {
                namespace_id,
                key: request.key.clone(),
                value: request.value.clone(),
                expected_version: request.expected_version,
                ts,
                idempotency_id: request.idempotency_id.clone(),
            })
        };
        Ok(match region.write(route, &request.namespace, NamespaceMode::Strong, command).await? {
            WriteOutcome::Done(new_version) => CasResponse {
                success: true,
                current_version: request.expected_version,
                new_version,
                ..CasResponse::default()
            },
            WriteOutcome::Conflicts(conflicts) => {
                let Conflict { actual, actual_value, .. } = single_conflict(conflicts);
                CasResponse { current_version: actual, current_value: actual_value, ..CasResponse::default() }
            }
        })
    }

    async fn propose_cas_delete(
        &self,
        region: &Region,
        route: Route,
        request: CasDeleteRequest,
    ) -> Result<CasDeleteResponse, RequestError> {
        let ts = self.clock.now();
        let command = |namespace_id| {
            Command::CasDelete(CasDelete {
                namespace_id,
                key: request.key.clone(),
                expected_version: request.expected_version,
                ts,
                idempotency_id: request.idempotency_id.clone(),
            })
        };
        Ok(match region.write(route, &request.namespace, NamespaceMode::Strong, command).await? {
            WriteOutcome::Done(revision) => CasDeleteResponse {
                success: true,
                current_version: request.expected_version,
                revision,
                ..CasDeleteResponse::default()
            },
            WriteOutcome::Conflicts(conflicts) => {
                let Conflict { actual, actual_value, .. } = single_conflict(conflicts);
                CasDeleteResponse {
                    current_version: actual,
                    current_value: actual_value,
                    ..CasDeleteResponse::default()
                }
            }
        })
    }

    /// Authorizes and validates a batch whose namespace is resolved, and returns its region.
    pub(super) fn authorize_commit(
        &self,
        caller: &Caller,
        request: &CommitRequest,
    ) -> Result<&Arc<Region>, Status> {
        let region = self.authorize_caller(caller, Action::Write, &request.namespace)?;
        validate::commit(request).map_err(RequestError::from)?;
        if caller.project().is_some() {
            check_batch(request)?;
        }
        Ok(region)
    }

    /// Commits a batch that has passed [`Api::authorize_commit`].
    pub(super) async fn commit_one(
        &self,
        region: &Region,
        client: ClientKind,
        route: Route,
        turn: Turn,
        request: CommitRequest,
    ) -> Result<CommitResponse, Status> {
        check_format_support(region, &request)?;
        turn.trim_history(region, route, &request.namespace).await?;
        let ts = self.clock.now();
        let command = |namespace_id| commit_command(&request, namespace_id, ts);
        let outcome = region.write(route, &request.namespace, NamespaceMode::Strong, command).await?;
        let mut response = commit_response(outcome);
        turn.charge_response(&response);
        client.fit_response(&mut response);
        Ok(response)
    }
}

pub(super) fn commit_command(request: &CommitRequest, namespace_id: u32, ts: u64) -> Command {
    Command::CasCommit(CasCommit {
        namespace_id,
        compares: request.compares.clone(),
        writes: request.writes.clone(),
        ts,
        idempotency_id: request.idempotency_id.clone(),
    })
}

pub(super) fn commit_response(outcome: WriteOutcome) -> CommitResponse {
    match outcome {
        WriteOutcome::Done(revision) => {
            CommitResponse { success: true, revision, ..CommitResponse::default() }
        }
        WriteOutcome::Conflicts(conflicts) => CommitResponse { conflicts, ..CommitResponse::default() },
    }
}

/// Rejects prefix compares until the region is at format 2, because older replicas would misinterpret them.
pub(super) fn check_format_support(region: &Region, request: &CommitRequest) -> Result<(), RequestError> {
    let has_prefix_compare = request.compares.iter().any(|compare| !compare.nothing_under.is_empty());
    if has_prefix_compare && region.state.format() < 2 {
        let reason = "some nodes of the cluster do not support prefix compares yet";
        return Err(RequestError::Unavailable(reason.to_owned()));
    }
    Ok(())
}

fn page_bytes_max(caller: &Caller) -> usize {
    if caller.project().is_some() { MEMBER_PAGE_BYTES_MAX } else { SCAN_BYTES_MAX }
}

async fn scan(region: &Region, request: ScanRequest, bytes_max: usize) -> Result<ScanResponse, RequestError> {
    let namespace = match request.moving {
        true => region.strong_namespace(&request.namespace).await?,
        false => region.readable_namespace(&request.namespace).await?,
    };
    if namespace.id == PLACEHOLDER {
        return default_namespace::scan(&namespace, &request);
    }
    let state = region.state.clone();
    let folds = request.fold.is_some();
    let read = move || state.scan(namespace.id, ScanRange { bytes_max, ..scan_range(request) });
    let page = spawn_blocking_read(&namespace.name, read).await?;
    Ok(ScanResponse { folds, ..scan_response(page) })
}

fn scan_range(request: ScanRequest) -> ScanRange {
    let value_bytes_max = match request.value_bytes_max {
        _ if request.keys_only => 0,
        0 => usize::MAX,
        bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
    };
    let fold = request.fold.map(|fold| Fold {
        first_bytes: usize::try_from(fold.first_bytes).unwrap_or(usize::MAX),
        delimiter: fold.delimiter,
    });
    ScanRange {
        start: request.start_key,
        end: (!request.end_key.is_empty()).then_some(request.end_key),
        limit: usize::try_from(request.limit).unwrap_or(usize::MAX),
        revision: (request.revision > 0).then_some(request.revision),
        value_bytes_max,
        fold,
        ..ScanRange::default()
    }
}

fn scan_response(page: ScanPage) -> ScanResponse {
    let records = page
        .records
        .into_iter()
        .map(|record| Record { key: record.key, value: record.value, version: record.version })
        .collect();
    let next_key = page.next.unwrap_or_default();
    ScanResponse { records, folded: page.folded, revision: page.revision, next_key, folds: false }
}

/// A failed single-key write reports exactly one conflict.
fn single_conflict(conflicts: Vec<Conflict>) -> Conflict {
    conflicts.into_iter().next().unwrap_or_default()
}
