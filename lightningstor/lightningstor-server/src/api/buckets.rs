//! The control API for bucket usage, quotas, ACL modes and replication.

use lightningstor_proto::v1::{
    self, Bucket, DeleteBucketReplicationRequest, DeleteBucketReplicationResponse, ListBucketsRequest,
    ListBucketsResponse, SetBucketAclsRequest, SetBucketAclsResponse, SetBucketQuotaRequest,
    SetBucketQuotaResponse, SetBucketReplicationRequest, SetBucketReplicationResponse,
    SetMinioDefaultsRequest, SetMinioDefaultsResponse, buckets_server::Buckets,
};
use metadata_store::Record;
use photon_projects::Projects;
use photon_runtime::{
    Action, Resource,
    advice::{ErrorDetail, invalid_field},
    authorize,
    errors::chain,
    principal,
};
use tonic::{Request, Response, Status};

use super::{
    is_listed, parse_page, store_status,
    visibility::{self, Caller},
};
use crate::{
    accounting::quotas::Quota,
    catalog,
    metadata::{keys, records::BucketRecord},
    objects::{BucketSettings as _, ObjectError, Objects},
    rules::{acl::Ownership, notifications::SubscriptionError},
    storage::disks::Disks,
};

/// Implements the `Buckets` gRPC service.
#[derive(Debug)]
pub(crate) struct BucketsApi {
    pub(crate) objects: Objects,
    pub(crate) projects: Projects,
    pub(crate) disks: Disks,
}

pub(super) async fn find(objects: &Objects, name: &str) -> Result<catalog::Bucket, Status> {
    if name.len() > 63 {
        return Err(invalid_field("bucket", "expected a name of at most 63 characters"));
    }
    let bucket = objects.catalog.fetch_bucket(name).await.map_err(|error| store_status(&error))?;
    bucket.ok_or_else(|| object_status(&ObjectError::NoBucket(name.to_owned())))
}

/// Finds a bucket that the caller may change. Other projects' buckets are not found.
pub(super) async fn find_editable(
    objects: &Objects,
    caller: &Caller,
    name: &str,
) -> Result<catalog::Bucket, Status> {
    let bucket = find(objects, name).await?;
    if !is_listed(caller, &bucket.record.project) {
        return Err(object_status(&ObjectError::NoBucket(name.to_owned())));
    }
    caller.allow(Action::Write, &bucket.record.project)?;
    photon_runtime::audit::current().set_project(&bucket.record.project);
    Ok(bucket)
}

fn acl_mode(bucket: &BucketRecord) -> &'static str {
    match (bucket.ownership, bucket.public_access.ignores_acls()) {
        (None, _) if bucket.drops_acls() => "ignored",
        (None, _) => "off",
        (Some(_), true) => "private",
        (Some(_), false) => "public",
    }
}

pub(super) fn object_status(error: &ObjectError) -> Status {
    match error {
        ObjectError::Store(error) => store_status(error),
        ObjectError::Commit(error) => super::commit_status(error),
        ObjectError::NoBucket(_) => Status::not_found(format!("{error}; see: photon storage usage")),
        ObjectError::Contended => Status::aborted("too many concurrent changes to the bucket; try again"),
        ObjectError::Subscription(SubscriptionError::NoWebhook(_) | SubscriptionError::NoSubscription(_)) => {
            Status::not_found(error.to_string())
        }
        ObjectError::Subscription(SubscriptionError::DuplicateId(_)) => {
            ErrorDetail::for_field("id").status(tonic::Code::AlreadyExists, error.to_string())
        }
        ObjectError::Subscription(_) => Status::invalid_argument(error.to_string()),
        ObjectError::QuotaExceeded(..) | ObjectError::EventQueueFull => {
            Status::resource_exhausted(error.to_string())
        }
        ObjectError::VersionsNotKept
        | ObjectError::RollbackNeedsVersioning
        | ObjectError::WebhookInUse(_)
        | ObjectError::EventsPending => Status::failed_precondition(error.to_string()),
        error => Status::internal(chain(error).to_string()),
    }
}

impl TryFrom<v1::Quota> for Quota {
    type Error = Status;

    fn try_from(quota: v1::Quota) -> Result<Self, Status> {
        let v1::Quota { bytes, objects } = quota;
        if bytes.is_none() && objects.is_none() {
            return Err(invalid_field("quota", "expected bytes, objects or both"));
        }
        Ok(Self { bytes, objects })
    }
}

impl BucketsApi {
    /// Lists the buckets of the projects that `is_included` selects.
    pub(super) async fn list(
        &self,
        request: ListBucketsRequest,
        is_included: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Response<ListBucketsResponse>, Status> {
        let ListBucketsRequest { page_size, page_token } = request;
        let store = &self.objects.store;
        let page = parse_page(page_size, page_token)?;
        let is_visible = |entry: &Record| Ok(is_included(&entry.decode::<BucketRecord>()?.project));
        let page = visibility::page(store, keys::BUCKETS, page, is_visible).await;
        let (records, next_page_token) = page.map_err(|error| store_status(&error))?;
        let mut buckets = Vec::with_capacity(records.len());
        for entry in &records {
            let bucket = self.objects.catalog.decode_bucket(&entry.key[keys::BUCKETS.len()..], entry);
            let bucket = bucket.map_err(|error| store_status(&error))?;
            let (usage, quota) = self.objects.usage(&bucket).await.map_err(|error| object_status(&error))?;
            buckets.push(Bucket {
                replication: self.replication(&bucket).await.map_err(|error| store_status(&error))?,
                acls: acl_mode(&bucket.record).to_owned(),
                name: bucket.name,
                project_name: self.projects.name(&bucket.record.project),
                project: bucket.record.project.clone(),
                created_unix_ms: i64::try_from(bucket.record.created_unix_ms).unwrap_or(i64::MAX),
                objects: u64::try_from(usage.objects).unwrap_or_default(),
                bytes: u64::try_from(usage.bytes).unwrap_or_default(),
                quota: quota.map(|Quota { bytes, objects }| v1::Quota { bytes, objects }),
            });
        }
        Ok(Response::new(ListBucketsResponse { buckets, next_page_token }))
    }
}

#[tonic::async_trait]
impl Buckets for BucketsApi {
    async fn list_buckets(
        &self,
        request: Request<ListBucketsRequest>,
    ) -> Result<Response<ListBucketsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        self.list(request.into_inner(), &|project| is_listed(&caller, project)).await
    }

    async fn set_bucket_acls(
        &self,
        request: Request<SetBucketAclsRequest>,
    ) -> Result<Response<SetBucketAclsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let SetBucketAclsRequest { bucket: name, acls } = request.into_inner();
        if !["off", "ignored", "private", "public"].contains(&acls.as_str()) {
            return Err(invalid_field("acls", "expected off, ignored, private or public"));
        }
        let is_enabled = acls == "private" || acls == "public";
        let bucket = find_editable(&self.objects, &caller, &name).await?;
        let change = |record: &mut BucketRecord| {
            let block = record.public_access.0.get_or_insert_default();
            block.blocks_acls = acls == "off" || acls == "private";
            block.ignores_acls = acls != "public";
            record.acl.take_if(|_| !is_enabled);
            let ownership = record.ownership.unwrap_or(Ownership::BucketOwnerPreferred);
            record.set_ownership(is_enabled.then_some(ownership))
        };
        self.objects.try_configure(&bucket, change).await.map_err(|error| object_status(&error))?;
        Ok(Response::new(SetBucketAclsResponse {}))
    }

    async fn set_minio_defaults(
        &self,
        request: Request<SetMinioDefaultsRequest>,
    ) -> Result<Response<SetMinioDefaultsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        self.change_minio_defaults(&caller, request.into_inner()).await?;
        Ok(Response::new(SetMinioDefaultsResponse {}))
    }

    async fn set_bucket_replication(
        &self,
        request: Request<SetBucketReplicationRequest>,
    ) -> Result<Response<SetBucketReplicationResponse>, Status> {
        // Nodes connect to the target, so tenants must not choose it.
        Caller::admit_operator(&request, Action::Admin)?;
        self.set_replication(request.into_inner()).await?;
        Ok(Response::new(SetBucketReplicationResponse {}))
    }

    async fn delete_bucket_replication(
        &self,
        request: Request<DeleteBucketReplicationRequest>,
    ) -> Result<Response<DeleteBucketReplicationResponse>, Status> {
        Caller::admit_operator(&request, Action::Admin)?;
        let bucket = find(&self.objects, &request.get_ref().bucket).await?;
        self.objects
            .configure(&bucket, |record| record.replication = None)
            .await
            .map_err(|error| object_status(&error))?;
        Ok(Response::new(DeleteBucketReplicationResponse {}))
    }

    async fn set_bucket_quota(
        &self,
        request: Request<SetBucketQuotaRequest>,
    ) -> Result<Response<SetBucketQuotaResponse>, Status> {
        authorize(principal(&request)?, Action::Write, &Resource::Quotas)?;
        let SetBucketQuotaRequest { bucket: name, quota } = request.into_inner();
        let quota = quota.map(Quota::try_from).transpose()?;
        let bucket = find(&self.objects, &name).await?;
        self.objects.set_quota(&bucket, quota).await.map_err(|error| object_status(&error))?;
        Ok(Response::new(SetBucketQuotaResponse {}))
    }
}
