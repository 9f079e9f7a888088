//! The operator API for integrity checks and orphan recovery.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use lightningstor_proto::v1::{
    ExamineRequest, ExamineResponse, Orphan, ResolveOrphansRequest, doctor_server,
};
use photon_runtime::Action;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::{Request, Response, Status};

use super::{authorize_operator, store_status};
use crate::{
    background::{
        doctor::{CheckProgress, Doctor},
        throttle::Throttle,
    },
    objects::Objects,
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Implements the `Doctor` gRPC service. Only one check runs at a time.
#[derive(Debug)]
pub(crate) struct DoctorApi {
    doctor: Doctor,
    objects: Objects,
    semaphore: Arc<Semaphore>,
}

impl DoctorApi {
    pub(crate) fn new(doctor: Doctor, objects: Objects) -> Self {
        Self { doctor, objects, semaphore: Arc::new(Semaphore::new(1)) }
    }

    fn acquire_permit(&self) -> Result<OwnedSemaphorePermit, Status> {
        let busy = |_error| {
            Status::resource_exhausted("another integrity check is running on this node; try again later")
        };
        Arc::clone(&self.semaphore).try_acquire_owned().map_err(busy)
    }
}

#[tonic::async_trait]
impl doctor_server::Doctor for DoctorApi {
    type ExamineStream = BoxStream<'static, Result<ExamineResponse, Status>>;
    type ResolveOrphansStream = BoxStream<'static, Result<Orphan, Status>>;

    async fn resolve_orphans(
        &self,
        request: Request<ResolveOrphansRequest>,
    ) -> Result<Response<Self::ResolveOrphansStream>, Status> {
        authorize_operator(&request, Action::Admin)?;
        let _permit = self.acquire_permit()?;
        let orphans = self.doctor.orphans(self.objects.clone(), request.into_inner()).await;
        let orphans = orphans.map_err(|error| store_status(&error))?;
        let responses = futures::stream::unfold(orphans, |mut orphans| async move {
            Some((Ok(orphans.next().await?), orphans))
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn examine(
        &self,
        request: Request<ExamineRequest>,
    ) -> Result<Response<Self::ExamineStream>, Status> {
        authorize_operator(&request, Action::Admin)?;
        let permit = self.acquire_permit()?;
        let ExamineRequest { read_bytes_per_s } = request.into_inner();
        let throttle = (read_bytes_per_s > 0).then(|| Throttle::new(read_bytes_per_s));
        let (progress_sender, progress) = watch::channel(CheckProgress::default());
        let doctor = self.doctor.clone();
        let final_progress = progress.clone();
        let work = async move {
            let findings =
                doctor.examine(throttle, progress_sender).await.map_err(|error| store_status(&error))?;
            drop(permit);
            let progress = *final_progress.borrow();
            Ok(ExamineResponse { findings: Some(findings), ..progress_response(progress) })
        };
        Ok(Response::new(with_progress(Box::pin(work), progress)))
    }
}

fn progress_response(CheckProgress { data, objects, bytes }: CheckProgress) -> ExamineResponse {
    ExamineResponse { data, objects, bytes, findings: None }
}

/// Streams periodic progress, then the findings. Dropping the stream cancels the check.
fn with_progress(
    work: BoxFuture<'static, Result<ExamineResponse, Status>>,
    progress: watch::Receiver<CheckProgress>,
) -> BoxStream<'static, Result<ExamineResponse, Status>> {
    let ticker = tokio::time::interval(PROGRESS_INTERVAL);
    futures::stream::unfold(Some((work, ticker)), move |state| {
        let progress = progress.clone();
        async move {
            let (mut work, mut ticker) = state?;
            tokio::select! {
                result = &mut work => Some((result, None)),
                _ = ticker.tick() => {
                    let current = *progress.borrow();
                    Some((Ok(progress_response(current)), Some((work, ticker))))
                }
            }
        }
    })
    .boxed()
}
