//! Serves the process's readiness as `grpc.health.v1.Health`.
//!
//! tonic-health's reporter is not used because it keeps a second copy of the state, which a drain would have
//! to update before closing the port.

use std::{pin::Pin, sync::Arc};

use futures::{Stream, StreamExt as _, future::ready};
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server,
};

use super::{Health, ProcessInfo, REHEARSE_METADATA, Readiness};
use crate::principal;

/// Reports health for the whole process (the empty service name) and for each registered gRPC service.
#[derive(Debug)]
pub(crate) struct Server {
    health: Health,
    services: Arc<[String]>,
    process: ProcessInfo,
    /// Whether anonymous callers on an open port may be members of projects.
    serves_projects: bool,
}

impl Server {
    pub(crate) fn new(
        health: Health,
        services: Arc<[String]>,
        process: ProcessInfo,
        serves_projects: bool,
    ) -> Self {
        Self { health, services, process, serves_projects }
    }

    /// Returns the status of the whole process, with the readiness report in the metadata.
    fn check_process(&self, is_trusted: bool) -> Response<HealthCheckResponse> {
        let mut readiness = self.health.readiness();
        if !is_trusted {
            // Notes and warnings can name the resources of any project.
            for state in readiness.conditions.values_mut().filter(|state| state.ok) {
                state.reason = None;
            }
        }
        let mut reply = Response::new(response(serving_status(&readiness)));
        self.process.attach_report(&self.health, &readiness, reply.metadata_mut());
        reply
    }

    fn has_service(&self, service: &str) -> bool {
        service.is_empty() || self.services.iter().any(|known| known == service)
    }
}

fn serving_status(readiness: &Readiness) -> ServingStatus {
    match readiness.is_ready() {
        true => ServingStatus::Serving,
        false => ServingStatus::NotServing,
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[tonic::async_trait]
impl health_server::Health for Server {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let is_trusted = match principal(&request) {
            Ok(caller) => caller.project().is_none(),
            Err(_open_port) => !self.serves_projects,
        };
        let is_operator = principal(&request).is_ok() && is_trusted;
        if is_operator && request.metadata().contains_key(REHEARSE_METADATA) {
            self.health.rehearse().await;
        }
        let service = request.into_inner().service;
        match self.has_service(&service) {
            true if service.is_empty() => Ok(self.check_process(is_trusted)),
            true => Ok(Response::new(response(serving_status(&self.health.readiness())))),
            false => Err(Status::not_found(format!("unknown service {service:?}"))),
        }
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        if !self.has_service(&request.into_inner().service) {
            let unknown = futures::stream::once(ready(Ok(response(ServingStatus::ServiceUnknown))));
            return Ok(Response::new(Box::pin(unknown.chain(futures::stream::pending()))));
        }
        let mut last = None;
        let changes = WatchStream::new(self.health.watch()).filter_map(move |readiness| {
            let status = serving_status(&readiness);
            let has_changed = last.replace(status) != Some(status);
            ready(has_changed.then(|| Ok(response(status))))
        });
        Ok(Response::new(Box::pin(changes)))
    }
}
