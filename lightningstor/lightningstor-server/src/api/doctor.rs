//! The examination of all data, as operators ask for it.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use lightningstor_proto::v1::{
    ExamineRequest, ExamineResponse, Orphan, ResolveOrphansRequest, doctor_server,
};
use photon_runtime::Action;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::{Request, Response, Status};

use super::{allow, store_failed};
use crate::{
    doctor::{Doctor, Examined},
    objects::Objects,
    throttle::Throttle,
};

/// Between two reports of progress.
const TOLD_EVERY: Duration = Duration::from_secs(1);

/// Examines the data for operators, for one at a time.
#[derive(Debug)]
pub(crate) struct DoctorApi {
    doctor: Doctor,
    objects: Objects,
    turn: Arc<Semaphore>,
}

impl DoctorApi {
    pub(crate) fn new(doctor: Doctor, objects: Objects) -> Self {
        Self { doctor, objects, turn: Arc::new(Semaphore::new(1)) }
    }

    fn take_turn(&self) -> Result<OwnedSemaphorePermit, Status> {
        let busy = |_taken| {
            Status::resource_exhausted("another integrity check is running on this node; try again later")
        };
        Arc::clone(&self.turn).try_acquire_owned().map_err(busy)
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
        allow(&request, Action::Admin)?;
        let _turn = self.take_turn()?;
        let orphans = self.doctor.orphans(self.objects.clone(), request.into_inner()).await;
        let orphans = orphans.map_err(|error| store_failed(&error))?;
        let resolved = futures::stream::unfold(orphans, |mut orphans| async move {
            Some((Ok(orphans.next().await?), orphans))
        });
        Ok(Response::new(Box::pin(resolved)))
    }

    async fn examine(
        &self,
        request: Request<ExamineRequest>,
    ) -> Result<Response<Self::ExamineStream>, Status> {
        allow(&request, Action::Admin)?;
        let turn = self.take_turn()?;
        let ExamineRequest { read_bytes_per_s } = request.into_inner();
        let pace = (read_bytes_per_s > 0).then(|| Throttle::new(read_bytes_per_s));
        let (telling, examined) = watch::channel(Examined::default());
        let (doctor, last) = (self.doctor.clone(), examined.clone());
        let work = async move {
            let findings = doctor.examine(pace, telling).await.map_err(|error| store_failed(&error))?;
            drop(turn);
            let examined = *last.borrow();
            Ok(ExamineResponse { findings: Some(findings), ..shown(examined) })
        };
        Ok(Response::new(told(Box::pin(work), examined)))
    }
}

fn shown(Examined { data, objects, bytes }: Examined) -> ExamineResponse {
    ExamineResponse { data, objects, bytes, findings: None }
}

/// What callers hear while the work goes on: how far it is, and at last what was found. The work ends if nobody listens.
fn told(
    work: BoxFuture<'static, Result<ExamineResponse, Status>>,
    examined: watch::Receiver<Examined>,
) -> BoxStream<'static, Result<ExamineResponse, Status>> {
    let every = tokio::time::interval(TOLD_EVERY);
    futures::stream::unfold(Some((work, every)), move |state| {
        let examined = examined.clone();
        async move {
            let (mut work, mut every) = state?;
            tokio::select! {
                done = &mut work => Some((done, None)),
                _ = every.tick() => {
                    let now = *examined.borrow();
                    Some((Ok(shown(now)), Some((work, every))))
                }
            }
        }
    })
    .boxed()
}
