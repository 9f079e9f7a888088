//! The `Audit` and `AuditPeers` services.

use std::{sync::Arc, time::Duration};

use photon_join_proto::cloud::{
    ExportAuditEntriesResponse, ListAuditEntriesRequest, ListAuditEntriesResponse, ReadAuditRecordsRequest,
    ReadAuditRecordsResponse,
    audit_peers_server::{AuditPeers, AuditPeersServer},
    audit_server::{self, AuditServer},
};
use photon_runtime::{GrpcServer, Principal, advice::not_found, principal};
use tokio::{task::spawn_blocking, time::timeout};
use tonic::{Request, Response, Status};

use super::{
    Audit, csv,
    query::{Page, Query, Scope},
    replication,
};

const REQUEST_BYTES_MAX: usize = 4 << 10;
const QUERIES_PER_PROJECT_MAX: usize = 8;
/// After this time, as during an outage of FlareDB, a project is matched by the name in its entries.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

type Reply<T> = Result<Response<T>, Status>;

impl Audit {
    pub(crate) fn add_services(&self, server: GrpcServer) -> GrpcServer {
        server
            .service(AuditServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
            .internal(AuditPeersServer::new(self.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
    }

    async fn scope(&self, caller: &Principal, project: &str) -> Result<Scope, Status> {
        match caller {
            Principal::Operator { .. } if project.is_empty() => Ok(Scope::All),
            Principal::Operator { .. } => {
                match timeout(LOOKUP_TIMEOUT, self.0.projects.find(project)).await {
                    Ok(Ok(Some(found))) => Ok(Scope::Project(found.id)),
                    _ => Ok(Scope::FormerProject(project.to_owned())),
                }
            }
            Principal::Member { project: own, .. } if own != Principal::NO_PROJECT => {
                if project.is_empty() || project == own || project == self.0.projects.name(own) {
                    Ok(Scope::Member(own.clone()))
                } else {
                    Err(not_found("project", format!("there is no project {project:?}")))
                }
            }
            _ => Err(Status::permission_denied(format!("{caller} may not read the audit log"))),
        }
    }

    async fn page(&self, request: &Request<ListAuditEntriesRequest>) -> Result<Page, Status> {
        let caller = principal(request)?;
        let permit = self
            .0
            .queries
            .try_acquire(caller.project().unwrap_or_default().to_owned(), QUERIES_PER_PROJECT_MAX);
        let _permit = permit.ok_or_else(|| {
            Status::resource_exhausted(format!(
                "{QUERIES_PER_PROJECT_MAX} queries of the audit log are running"
            ))
        })?;
        let query =
            Query::new(request.get_ref(), self.scope(caller, request.get_ref().project.trim()).await?)?;
        if !self.0.is_voter {
            return Err(Status::failed_precondition("this node is not a voter; ask one that is"));
        }
        let running = Arc::clone(&self.0.running_queries).acquire_owned().await;
        self.read(move |audit| {
            let _running = running;
            let mut page = query.run(&audit.0.index.read());
            // The name is missing if the entry was stored before this process had read the project.
            for entry in page.entries.iter_mut().filter(|entry| entry.project_name.is_empty()) {
                let project = audit.0.projects.known(&entry.project_id);
                entry.project_name = project.map(|project| project.name).unwrap_or_default();
            }
            page
        })
        .await
    }

    /// Runs `work` on a blocking thread, once the index has this node's latest entries.
    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.wait_until_loaded().await;
        let audit = self.clone();
        let result = spawn_blocking(move || {
            audit.collect_now();
            work(&audit)
        });
        result.await.map_err(|error| Status::internal(error.to_string()))
    }
}

#[tonic::async_trait]
impl audit_server::Audit for Audit {
    async fn list_audit_entries(
        &self,
        request: Request<ListAuditEntriesRequest>,
    ) -> Reply<ListAuditEntriesResponse> {
        let Page { entries, next_page_token } = self.page(&request).await?;
        let unreachable_nodes = match principal(&request)?.project() {
            None => self.0.unreachable_nodes.lock().iter().cloned().collect(),
            Some(_) => Vec::new(),
        };
        Ok(Response::new(ListAuditEntriesResponse { entries, next_page_token, unreachable_nodes }))
    }

    async fn export_audit_entries(
        &self,
        request: Request<ListAuditEntriesRequest>,
    ) -> Reply<ExportAuditEntriesResponse> {
        let Page { entries, next_page_token } = self.page(&request).await?;
        let mut csv = if request.get_ref().page_token.is_empty() { csv::HEADER } else { "" }.to_owned();
        entries.iter().for_each(|entry| csv::push_row(&mut csv, entry));
        Ok(Response::new(ExportAuditEntriesResponse { csv, next_page_token }))
    }
}

#[tonic::async_trait]
impl AuditPeers for Audit {
    async fn read_audit_records(
        &self,
        request: Request<ReadAuditRecordsRequest>,
    ) -> Reply<ReadAuditRecordsResponse> {
        // A certificate is not enough: a worker must not read the whole cloud's log.
        if !matches!(principal(&request)?, Principal::Operator { .. }) {
            return Err(Status::permission_denied("this call needs an operator's token"));
        }
        let may_wait = request.metadata().contains_key(replication::WAIT_HEADER);
        let cursor = request.into_inner().cursor;
        if may_wait && replication::stays_at(self, &cursor).await {
            return Ok(Response::new(ReadAuditRecordsResponse { cursor, ..Default::default() }));
        }
        self.read(move |audit| replication::read(&audit.0.index.read(), &cursor)).await.map(Response::new)
    }
}
