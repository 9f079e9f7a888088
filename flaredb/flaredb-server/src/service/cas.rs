//! `KvCas` and `KvReads`: linearizable, versioned records of Strong namespaces.

use std::{pin::Pin, sync::Arc};

use flaredb_engine::{Fold, NamespaceInfo, ScanPage, ScanRange};
use flaredb_proto::{
    limits::GET_BYTES_ENOUGH,
    v1::{
        CasCommit, CasDelete, CasDeleteRequest, CasDeleteResponse, CasPut, CasRequest, CasResponse,
        CommitRequest, CommitResponse, Conflict, GetManyRequest, GetManyResponse, GetRequest, GetResponse,
        NamespaceMode, Record, ScanRequest, ScanResponse, WatchRequest, flare_request::Command,
        kv_cas_server::KvCas, kv_reads_server::KvReads,
    },
    validate,
};
use futures::{Stream, StreamExt as _};
use photon_runtime::{Action, Principal, principal};
use tonic::{Request, Response, Status, Streaming};

use super::{
    Api, clients::ClientKind, commits::Commits, resolve, response_size::trim_conflicts, spawn_blocking_read,
    watch::Watch,
};
use crate::{
    default_namespace::{self, PLACEHOLDER},
    region::{Region, Route, WriteOutcome, check_not_moved},
    status::RequestError,
};

/// How many records a call reads before it yields to other tasks. Uncached reads block on the disk.
const READS_PER_YIELD: usize = 16;

#[tonic::async_trait]
impl KvCas for Api {
    type CommitEachStream = Commits;
    type WatchStream = Watch;

    async fn compare_and_swap(
        &self,
        mut request: Request<CasRequest>,
    ) -> Result<Response<CasResponse>, Status> {
        resolve(&mut request.get_mut().namespace);
        let CasRequest { namespace, key, value, .. } = request.get_ref();
        let audit = self.audit_writes(&request, namespace, [(&key[..], Some(&value[..]))]);
        let region = audit.check(self.authorize_namespace(&request, Action::Write, namespace))?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        validate::cas(&request).map_err(RequestError::from)?;
        let route = client.route(region).await?;
        audit.announce();
        let result = self.propose_cas_put(region, route, request).await;
        audit.finish(result, |response| response.success).await
    }

    async fn get(&self, mut request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        resolve(&mut request.get_mut().namespace);
        let region = self.authorize_namespace(&request, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::get(&request).map_err(RequestError::from)?;
        Ok(Response::new(get(region, &request).await?))
    }

    async fn get_many(&self, request: Request<GetManyRequest>) -> Result<Response<GetManyResponse>, Status> {
        let (metadata, extensions, batch) = request.into_parts();
        let head = Request::from_parts(metadata, extensions, ());
        Ok(Response::new(self.read_batch(principal(&head)?, batch).await?))
    }

    async fn scan(&self, mut request: Request<ScanRequest>) -> Result<Response<ScanResponse>, Status> {
        resolve(&mut request.get_mut().namespace);
        let region = self.authorize_namespace(&request, Action::Read, &request.get_ref().namespace)?;
        let request = request.into_inner();
        validate::scan(&request).map_err(RequestError::from)?;
        Ok(Response::new(scan(region, request).await?))
    }

    async fn compare_and_delete(
        &self,
        mut request: Request<CasDeleteRequest>,
    ) -> Result<Response<CasDeleteResponse>, Status> {
        resolve(&mut request.get_mut().namespace);
        let CasDeleteRequest { namespace, key, .. } = request.get_ref();
        let audit = self.audit_writes(&request, namespace, [(&key[..], None)]);
        let region = audit.check(self.authorize_namespace(&request, Action::Write, namespace))?;
        let client = ClientKind::from_request(&request);
        let request = request.into_inner();
        validate::cas_delete(&request).map_err(RequestError::from)?;
        let route = client.route(region).await?;
        audit.announce();
        let result = self.propose_cas_delete(region, route, request).await;
        audit.finish(result, |response| response.success).await
    }

    async fn commit(&self, request: Request<CommitRequest>) -> Result<Response<CommitResponse>, Status> {
        let caller = principal(&request)?.clone();
        let client = self.clients.classify_commit(&request);
        let audit = self.audit_commit(&request, request.get_ref());
        let mut request = request.into_inner();
        let region = audit.check(self.authorize_commit(&caller, &mut request))?;
        let route = client.route(region).await?;
        audit.announce();
        let result = self.commit_one(region, client, route, request).await;
        audit.finish(result, |response| response.success).await
    }

    async fn commit_each(
        &self,
        request: Request<Streaming<CommitRequest>>,
    ) -> Result<Response<Commits>, Status> {
        let caller = principal(&request)?.clone();
        let region = self.regions.first()?;
        region.check_leader().inspect_err(|_| self.clients.record_redirected_stream(&request))?;
        let client = ClientKind::from_request(&request);
        Ok(Response::new(self.open_commits(caller, client, request)))
    }

    async fn watch(&self, mut request: Request<WatchRequest>) -> Result<Response<Watch>, Status> {
        resolve(&mut request.get_mut().namespace);
        let region =
            Arc::clone(self.authorize_namespace(&request, Action::Read, &request.get_ref().namespace)?);
        let request = request.into_inner();
        validate::watch(&request).map_err(RequestError::from)?;
        Ok(Response::new(self.open_watch(region, request).await?))
    }
}

#[tonic::async_trait]
impl KvReads for Api {
    type GetEachStream = Pin<Box<dyn Stream<Item = Result<GetManyResponse, Status>> + Send>>;

    async fn get_each(
        &self,
        request: Request<Streaming<GetManyRequest>>,
    ) -> Result<Response<Self::GetEachStream>, Status> {
        let call = Arc::new((self.clone(), principal(&request)?.clone()));
        let responses = request.into_inner().then(move |batch| {
            let call = Arc::clone(&call);
            async move {
                let (api, caller) = &*call;
                api.read_batch(caller, batch?).await
            }
        });
        Ok(Response::new(Box::pin(responses)))
    }
}

impl Api {
    async fn read_batch(
        &self,
        caller: &Principal,
        mut batch: GetManyRequest,
    ) -> Result<GetManyResponse, Status> {
        resolve(&mut batch.namespace);
        let region = self.authorize_principal(caller, Action::Read, &batch.namespace)?;
        validate::get_many(&batch).map_err(RequestError::from)?;
        Ok(get_many(region, &batch).await?)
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

    /// Authorizes and validates a batch, and returns its region.
    pub(super) fn authorize_commit(
        &self,
        caller: &Principal,
        request: &mut CommitRequest,
    ) -> Result<&Arc<Region>, Status> {
        resolve(&mut request.namespace);
        let region = self.authorize_principal(caller, Action::Write, &request.namespace)?;
        validate::commit(request).map_err(RequestError::from)?;
        Ok(region)
    }

    /// Commits a batch that has passed [`Api::authorize_commit`].
    pub(super) async fn commit_one(
        &self,
        region: &Region,
        client: ClientKind,
        route: Route,
        request: CommitRequest,
    ) -> Result<CommitResponse, Status> {
        check_format_support(region, &request)?;
        let mut response = self.propose_batch(region, route, request).await?;
        if client == ClientKind::Generic {
            trim_conflicts(&mut response.conflicts);
        }
        Ok(response)
    }

    async fn propose_batch(
        &self,
        region: &Region,
        route: Route,
        request: CommitRequest,
    ) -> Result<CommitResponse, RequestError> {
        let ts = self.clock.now();
        let command = |namespace_id| {
            Command::CasCommit(CasCommit {
                namespace_id,
                compares: request.compares.clone(),
                writes: request.writes.clone(),
                ts,
                idempotency_id: request.idempotency_id.clone(),
            })
        };
        Ok(match region.write(route, &request.namespace, NamespaceMode::Strong, command).await? {
            WriteOutcome::Done(revision) => {
                CommitResponse { success: true, revision, ..CommitResponse::default() }
            }
            WriteOutcome::Conflicts(conflicts) => CommitResponse { conflicts, ..CommitResponse::default() },
        })
    }
}

/// Rejects prefix compares until the region is at format 2, because older replicas would misinterpret them.
fn check_format_support(region: &Region, request: &CommitRequest) -> Result<(), RequestError> {
    let has_prefix_compare = request.compares.iter().any(|compare| !compare.nothing_under.is_empty());
    if has_prefix_compare && region.state.format() < 2 {
        let reason = "some nodes of the cluster do not support prefix compares yet";
        return Err(RequestError::Unavailable(reason.to_owned()));
    }
    Ok(())
}

async fn get(region: &Region, request: &GetRequest) -> Result<GetResponse, RequestError> {
    let namespace = region.readable_namespace(&request.namespace).await?;
    read(region, &namespace, &request.key)
}

async fn get_many(region: &Region, request: &GetManyRequest) -> Result<GetManyResponse, RequestError> {
    let namespace = region.readable_namespace(&request.namespace).await?;
    let mut reads = Vec::with_capacity(request.keys.len());
    let mut bytes = 0;
    for keys in request.keys.chunks(READS_PER_YIELD) {
        if !reads.is_empty() {
            tokio::task::yield_now().await;
            // The namespace may have moved while this task yielded.
            check_not_moved(&region.local_namespace(&namespace.name)?)?;
        }
        for key in keys {
            let response = read(region, &namespace, key)?;
            bytes += response.value.len();
            reads.push(response);
            if bytes >= GET_BYTES_ENOUGH {
                return Ok(GetManyResponse { reads });
            }
        }
    }
    Ok(GetManyResponse { reads })
}

/// Reads a key from the local replica. The caller must have waited for a read index.
fn read(region: &Region, namespace: &NamespaceInfo, key: &[u8]) -> Result<GetResponse, RequestError> {
    if namespace.id == PLACEHOLDER {
        return Ok(GetResponse { revision: namespace.revision, ..GetResponse::default() });
    }
    let result = region.state.get(namespace.id, key);
    let (record, revision) = result.map_err(|error| RequestError::from_read_error(&namespace.name, error))?;
    Ok(match record {
        None => GetResponse { revision, ..GetResponse::default() },
        Some(record) => GetResponse { found: true, value: record.value, version: record.version, revision },
    })
}

async fn scan(region: &Region, request: ScanRequest) -> Result<ScanResponse, RequestError> {
    let namespace = match request.moving {
        true => region.strong_namespace(&request.namespace).await?,
        false => region.readable_namespace(&request.namespace).await?,
    };
    if namespace.id == PLACEHOLDER {
        return default_namespace::scan(&namespace, &request);
    }
    let state = region.state.clone();
    let folds = request.fold.is_some();
    let read = move || state.scan(namespace.id, scan_range(request));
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
