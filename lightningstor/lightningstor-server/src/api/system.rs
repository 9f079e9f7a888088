//! The API for the system project's storage.

use std::{sync::Arc, time::Duration};

use lightningstor_proto::v1::{
    EnsureSystemStorageRequest, EnsureSystemStorageResponse, ListBucketsRequest, ListBucketsResponse,
    SystemStorageState, system_storage_server::SystemStorage,
};
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::{Action, Resource, Tasks, advice::invalid_field, errors::chain};
use tokio::{
    sync::{Mutex, oneshot},
    time::timeout,
};
use tonic::{Request, Response, Status};

use super::{BucketsApi, ID_CHARS, SECRET_CHARS, buckets::object_status, visibility::Caller};
use crate::background::system::{self, KEY_COMMENT, State};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(crate) struct SystemApi {
    pub(crate) buckets: Arc<BucketsApi>,
    tasks: Tasks,
    running: Arc<Mutex<()>>,
}

impl SystemApi {
    pub(crate) fn new(buckets: Arc<BucketsApi>, tasks: Tasks) -> Self {
        Self { buckets, tasks, running: Arc::default() }
    }

    /// Runs as a task, because a migration can outlast the call.
    async fn reconcile(&self, request: EnsureSystemStorageRequest) -> Result<State, Status> {
        let guard = Arc::clone(&self.running).lock_owned().await;
        let objects = self.buckets.objects.clone();
        let shutdown = self.tasks.shutdown();
        let (sender, receiver) = oneshot::channel();
        self.tasks.spawn("system storage", async move {
            let _guard = guard;
            let work = Box::pin(system::reconcile(&objects, &request));
            if let Some(result) = shutdown.run_until_cancelled(work).await
                && let Err(Err(error)) = sender.send(result)
            {
                tracing::warn!(error = %chain(&error), "could not migrate to the system project; retrying");
            }
        });
        let result = receiver.await.map_err(|_closed| Status::unavailable("the process is shutting down"))?;
        result.map_err(|error| object_status(&error))
    }
}

#[tonic::async_trait]
impl SystemStorage for SystemApi {
    async fn ensure_system_storage(
        &self,
        request: Request<EnsureSystemStorageRequest>,
    ) -> Result<Response<EnsureSystemStorageResponse>, Status> {
        Caller::admit_to(&request, Action::Read, &Resource::Signatures)?;
        let request = request.into_inner();
        if !s3s::path::check_bucket_name(&request.bucket) {
            return Err(invalid_field("bucket", "expected a valid S3 bucket name"));
        }
        let is_native_key = request.access_key.starts_with("PK")
            && request.access_key.len() == ID_CHARS
            && request.secret_key.len() == SECRET_CHARS;
        let state = match is_native_key {
            true => {
                let result = timeout(RESPONSE_TIMEOUT, self.reconcile(request)).await;
                result.map_err(|_elapsed| Status::deadline_exceeded("the check has not finished yet"))??
            }
            false => State::Unmanaged,
        };
        let (state, message) = match state {
            State::Ready => (SystemStorageState::Ready, String::new()),
            State::Migrating => (
                SystemStorageState::Waiting,
                "images and backups are moving to the system project".to_owned(),
            ),
            State::Blocked(reason) => (SystemStorageState::Waiting, reason),
            State::Unmanaged => (
                SystemStorageState::Unmanaged,
                format!(
                    "images and backups are outside the system project; to move them, set [images] on all nodes to a \
                     key of the bucket's project from: photon storage key create --comment '{KEY_COMMENT}'"
                ),
            ),
        };
        Ok(Response::new(EnsureSystemStorageResponse { state: state.into(), message }))
    }

    async fn list_system_buckets(
        &self,
        request: Request<ListBucketsRequest>,
    ) -> Result<Response<ListBucketsResponse>, Status> {
        Caller::admit_to(&request, Action::Read, &Resource::Storage(SYSTEM_PROJECT))?;
        self.buckets.list(request.into_inner(), &|project| project == SYSTEM_PROJECT).await
    }
}
