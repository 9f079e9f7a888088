//! Gives a bucket, or a project's new buckets, the defaults of MinIO.

use lightningstor_proto::v1::SetMinioDefaultsRequest;
use photon_runtime::Action;
use tonic::Status;

use super::{
    BucketsApi,
    buckets::{find_editable, object_status},
    find_project,
    visibility::Caller,
};
use crate::{
    metadata::records::{BucketRecord, MinioDefaultsRecord},
    objects::ObjectError,
};

impl BucketsApi {
    pub(super) async fn change_minio_defaults(
        &self,
        caller: &Caller,
        request: SetMinioDefaultsRequest,
    ) -> Result<(), Status> {
        let SetMinioDefaultsRequest { bucket: name, project, allows_any_origin, is_cancelled } = request;
        let defaults = (!is_cancelled).then_some(MinioDefaultsRecord { allows_any_origin });
        if name.is_empty() {
            let project = find_project(&self.projects, caller, &project).await?;
            caller.allow(Action::Write, &project.id)?;
            let result = self.objects.set_minio_defaults(&project.id, defaults).await;
            return result.map_err(|error| object_status(&error));
        }
        let bucket = find_editable(&self.objects, caller, &name).await?;
        let change = |record: &mut BucketRecord| match defaults {
            Some(defaults) => defaults.apply(&name, record),
            None => {
                MinioDefaultsRecord::revert(record);
                Ok(())
            }
        };
        self.objects.try_configure(&bucket, change).await.map_err(|error| match error {
            ObjectError::PublicPolicy => Status::failed_precondition(format!(
                "the bucket's blocked policy would make objects public; see: photon storage policy show {name}"
            )),
            error => object_status(&error),
        })
    }
}
