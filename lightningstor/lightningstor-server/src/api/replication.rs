//! Validates replication targets, and reports the status of replication.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::join_all;
use lightningstor_proto::v1::{
    PauseReplicationRequest, PauseReplicationResponse, Replication, ReplicationTarget,
    ResumeReplicationRequest, ResumeReplicationResponse, SetBucketReplicationRequest,
    replications_server::Replications,
};
use metadata_store::StoreError;
use photon_runtime::{
    Action,
    advice::{invalid_field, invalid_request},
    errors::chain,
};
use tonic::{Request, Response, Status};

use super::{
    BucketsApi,
    buckets::{find, object_status},
    store_status,
    visibility::Caller,
};
use crate::{
    background::replication::{self, Backlog, REPLICATIONS_MAX, SEALING_PURPOSE, Target},
    catalog::Bucket,
};

const PAUSED: &str = "paused; see: photon storage replication resume --help";

#[tonic::async_trait]
impl Replications for BucketsApi {
    async fn pause_replication(
        &self,
        request: Request<PauseReplicationRequest>,
    ) -> Result<Response<PauseReplicationResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        self.set_paused(&request.get_ref().bucket, true).await?;
        Ok(Response::new(PauseReplicationResponse {}))
    }

    async fn resume_replication(
        &self,
        request: Request<ResumeReplicationRequest>,
    ) -> Result<Response<ResumeReplicationResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        self.set_paused(&request.get_ref().bucket, false).await?;
        Ok(Response::new(ResumeReplicationResponse {}))
    }
}

impl BucketsApi {
    async fn current_target(&self, bucket: &Bucket) -> Result<Option<Target>, Status> {
        let Some(id) = bucket.record.replication else { return Ok(None) };
        let stored =
            replication::load(&self.objects.store, id).await.map_err(|error| store_status(&error))?;
        Ok(stored.map(|(_, record)| record.target))
    }

    async fn set_paused(&self, name: &str, is_paused: bool) -> Result<(), Status> {
        let bucket = find(&self.objects, name).await?;
        let Some(target) = self.current_target(&bucket).await? else {
            return Err(Status::failed_precondition(format!("bucket {name} is not replicated")));
        };
        let target = target.with_pause(is_paused);
        replication::start(&self.objects, &bucket, target).await.map_err(|error| object_status(&error))
    }

    pub(super) async fn replication(&self, bucket: &Bucket) -> Result<Option<Replication>, StoreError> {
        let store = &self.objects.store;
        let Some(id) = bucket.record.replication else { return Ok(None) };
        let Some((_, record)) = replication::load(store, id).await? else { return Ok(None) };
        let Backlog { pending_objects, failed_objects, lag_ms, error } =
            Backlog::read(store, &record).await?;
        let retained_objects = replication::count_retained(store, &record).await?;
        let is_paused = record.target.is_paused();
        let Target { endpoint, region, bucket, prefix, access_key, ca_pem, keeps_deleted, .. } =
            record.target;
        let target =
            Some(ReplicationTarget { endpoint, region, bucket, prefix, access_key, ca_pem, keeps_deleted });
        Ok(Some(Replication {
            target,
            is_scanning: record.scan_after.is_some(),
            pending_objects,
            failed_objects,
            lag_ms,
            error: if is_paused { PAUSED.to_owned() } else { error.unwrap_or_default() },
            is_paused,
            retained_objects,
        }))
    }

    pub(super) async fn set_replication(&self, request: SetBucketReplicationRequest) -> Result<(), Status> {
        let objects = &self.objects;
        let bucket = find(objects, &request.bucket).await?;
        let target = self.target(request.target.unwrap_or_default(), &request.secret_key)?;
        let client = replication::target::connect(&target, objects.catalog.sealing())
            .map_err(|error| invalid_request("target", chain(&error).to_string()))?;
        // This cloud has many addresses, but an access key identifies it.
        if target.bucket == bucket.name
            && !matches!(objects.catalog.access_key(&target.access_key).await, Ok(None))
        {
            return Err(invalid_request("target", "a bucket cannot be replicated to itself"));
        }
        let replications = replication::list(&objects.store).await.map_err(|error| store_status(&error))?;
        if bucket.record.replication.is_none() && replications.len() >= REPLICATIONS_MAX {
            return Err(Status::resource_exhausted(format!(
                "at most {REPLICATIONS_MAX} buckets can be replicated"
            )));
        }
        self.ensure_upgraded().await?;
        replication::target::probe(&target, &client).await.map_err(|error| {
            Status::failed_precondition(format!("could not list the target bucket: {}", chain(&error)))
        })?;
        // New credentials are no consent to overwrite the target.
        let previous = self.current_target(&bucket).await?;
        let is_paused = previous.is_some_and(|previous| previous.is_paused());
        let target = target.with_pause(is_paused);
        replication::start(objects, &bucket, target).await.map_err(|error| object_status(&error))
    }

    fn target(&self, spec: ReplicationTarget, secret_key: &str) -> Result<Target, Status> {
        let ReplicationTarget { endpoint, region, bucket, prefix, access_key, ca_pem, keeps_deleted } = spec;
        for (field, bytes, min, max) in [
            ("target.endpoint", endpoint.len(), 1, 512),
            ("target.region", region.len(), 0, 64),
            ("target.bucket", bucket.len(), 1, 255),
            ("target.prefix", prefix.len(), 0, 512),
            ("target.access_key", access_key.len(), 1, 128),
            ("target.ca_pem", ca_pem.len(), 0, 64 << 10),
            ("secret_key", secret_key.len(), 1, 1_024),
        ] {
            if !(min..=max).contains(&bytes) {
                return Err(invalid_field(field, format!("{bytes} bytes, expected {min} to {max}")));
            }
        }
        let sealed = self.objects.catalog.sealing().seal(SEALING_PURPOSE, secret_key);
        Ok(Target {
            endpoint: endpoint.trim_end_matches('/').to_owned(),
            region: if region.is_empty() { "us-east-1".to_owned() } else { region },
            bucket,
            prefix,
            access_key,
            sealed_secret_key: sealed.map_err(|error| Status::internal(error.to_string()))?,
            ca_pem,
            keeps_deleted,
        })
    }

    /// An older process would change objects without queueing them.
    async fn ensure_upgraded(&self) -> Result<(), Status> {
        let view = self.disks.cluster().view();
        let addresses: BTreeSet<_> = view
            .disks
            .iter()
            .filter(|(disk, _)| !self.disks.is_local(**disk))
            .map(|(_, info)| Arc::clone(&info.address))
            .collect();
        let version_checks = addresses.into_iter().map(|address| async move {
            self.disks.peers().lacks_replication(&address).await.then_some(address)
        });
        match join_all(version_checks).await.into_iter().flatten().next() {
            Some(address) => Err(Status::failed_precondition(format!(
                "the node at {address} does not support replication; upgrade it first"
            ))),
            None => Ok(()),
        }
    }
}
