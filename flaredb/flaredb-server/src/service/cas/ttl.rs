//! Writes that give records a time to live, and reads that report the time left.

use flaredb_engine::{ScanRange, format};
use flaredb_proto::{
    v1::{
        CommitResponse, CommitWithTtlRequest, GetRequest, GetWithTtlResponse, NamespaceMode, ScanRequest,
        ScanWithTtlResponse,
    },
    validate,
};
use tonic::{Request, Response, Status};

use super::{commit_command, commit_response, scan_range, scan_response};
use crate::{
    default_namespace::{self, PLACEHOLDER},
    region::{Region, Route},
    service::{Api, caller::Caller, clients::ClientKind, spawn_blocking_read},
    status::RequestError,
    tenants::Work,
};

impl Api {
    pub(super) async fn commit_expiring(
        &self,
        request: Request<CommitWithTtlRequest>,
    ) -> Result<Response<CommitResponse>, Status> {
        let caller = Caller::of(&request)?;
        let (mut batch, ttls_ms) = request.get_ref().split();
        caller.resolve(&mut batch.namespace);
        let client = ClientKind::from_request(&request);
        let audit = self.audit_commit(&request, &batch);
        let region = audit.check(self.authorize_commit(&caller, &batch))?;
        validate::ttls(&batch.writes, &ttls_ms).map_err(RequestError::from)?;
        let turn = self.tenants.admit(caller.project(), || Work::expiring_batch(&batch)).await?;
        let route = client.route(region).await?;
        if route == Route::Local {
            region.check_leader()?;
        }
        check_support(region)?;
        turn.trim_history(region, route, &batch.namespace).await?;
        audit.announce();
        let ts = self.clock.now();
        let command = |namespace_id| commit_command(&batch, namespace_id, ts);
        let outcome =
            region.write_with_ttls(route, &batch.namespace, NamespaceMode::Strong, command, &ttls_ms).await;
        let result = outcome.map(|outcome| {
            let mut response = commit_response(outcome);
            turn.charge_response(&response);
            client.fit_response(&mut response);
            response
        });
        audit.finish(result, |response| response.success).await
    }
}

fn check_support(region: &Region) -> Result<(), RequestError> {
    if region.state.format() >= format::EXPIRY {
        return Ok(());
    }
    let reason =
        "a time to live waits until all FlareDB nodes are upgraded and reachable; nothing was written";
    Err(RequestError::Unavailable(reason.to_owned()))
}

pub(super) async fn get(region: &Region, request: GetRequest) -> Result<GetWithTtlResponse, RequestError> {
    let namespace = region.readable_namespace(&request.namespace).await?;
    if namespace.id == PLACEHOLDER {
        return Ok(GetWithTtlResponse { record: None, revision: namespace.revision });
    }
    let state = region.state.clone();
    let read = move || state.get_with_ttl(namespace.id, request.key);
    let (record, revision) = spawn_blocking_read(&namespace.name, read).await?;
    Ok(GetWithTtlResponse { record, revision })
}

pub(super) async fn scan(
    region: &Region,
    request: ScanRequest,
    bytes_max: usize,
) -> Result<ScanWithTtlResponse, RequestError> {
    let namespace = region.readable_namespace(&request.namespace).await?;
    if namespace.id == PLACEHOLDER {
        return default_namespace::scan(&namespace, &request).map(ScanWithTtlResponse::from);
    }
    let state = region.state.clone();
    let read = move || {
        let page = state.scan(namespace.id, ScanRange { bytes_max, ..scan_range(request) })?;
        let mut page = ScanWithTtlResponse::from(scan_response(page));
        state.add_ttls(namespace.id, page.revision, &mut page.records)?;
        Ok(page)
    };
    spawn_blocking_read(&namespace.name, read).await
}
