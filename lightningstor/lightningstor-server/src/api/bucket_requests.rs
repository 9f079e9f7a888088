//! `BucketRequests`: passes changes of buckets to the S3 service, so that project files can declare and check them.

use std::sync::Arc;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use lightningstor_proto::v1::{BucketRequest, BucketResponse, bucket_requests_server::BucketRequests};
use photon_records::{
    declarations::{current_mark, written_version},
    validation::quoted,
};
use photon_runtime::{Action, Origin, advice::invalid_field};
use tonic::{Request, Response, Status};

use super::{Api, new_key_id, store_status, visibility::Caller};
use crate::{
    metadata::records::{Account, Owner},
    s3::S3,
};

/// The settings whose handlers change nothing but records, as a dry run requires.
const SUBRESOURCES: [&str; 11] = [
    "acl",
    "cors",
    "encryption",
    "lifecycle",
    "notification",
    "object-lock",
    "ownershipControls",
    "policy",
    "publicAccessBlock",
    "tagging",
    "versioning",
];
const HEADERS: [&str; 5] = [
    "content-md5",
    "content-type",
    "x-amz-acl",
    "x-amz-bucket-object-lock-enabled",
    "x-amz-object-ownership",
];

pub(super) struct BucketRequestsApi {
    pub(super) api: Arc<Api>,
    pub(super) s3: S3,
}

#[tonic::async_trait]
impl BucketRequests for BucketRequestsApi {
    async fn send_bucket_request(
        &self,
        request: Request<BucketRequest>,
    ) -> Result<Response<BucketResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let message = request.get_ref();
        let project = self.api.project(&caller, &message.project).await?;
        caller.allow(Action::Write, &project.id)?;
        let mut s3_request = to_http(message)?;
        if let Some(origin) = request.extensions().get::<Origin>() {
            s3_request.extensions_mut().insert(*origin);
        }
        let owner = Owner { project: project.id, account: Account(project.account) };
        self.s3.change_as(owner, new_key_id("PS"), caller.is_operator(), s3_request).await?;
        if let Some(version) = written_version() {
            return Ok(Response::new(BucketResponse { version: version.0 }));
        }
        // S3 lets an owner create a bucket again, but that would not store the declaration.
        if current_mark().is_some() && message.method == "PUT" && message.subresource.is_empty() {
            return Err(Status::already_exists(format!("bucket {} already exists", message.bucket)));
        }
        let bucket = self.api.objects.catalog.fetch_bucket(&message.bucket).await;
        let bucket = bucket.map_err(|error| store_status(&error))?;
        Ok(Response::new(BucketResponse { version: bucket.map_or(0, |bucket| bucket.version.0) }))
    }
}

fn to_http(request: &BucketRequest) -> Result<http::Request<Bytes>, Status> {
    let BucketRequest { method, bucket, subresource, headers, body, .. } = request;
    ensure_one_of("method", method, &["PUT", "DELETE"])?;
    // The S3 service validates the name, but these characters would address something else.
    if bucket.is_empty() || bucket.contains(['/', '?', '#', '%']) {
        return Err(invalid_field("bucket", format!("{} is not a bucket name", quoted(bucket))));
    }
    let mut uri = format!("/{bucket}");
    if !subresource.is_empty() {
        ensure_one_of("subresource", subresource, &SUBRESOURCES)?;
        uri = format!("{uri}?{subresource}");
    }
    let mut builder = http::Request::builder().method(method.as_str()).uri(uri);
    for (name, value) in headers {
        ensure_one_of("headers", name, &HEADERS)?;
        builder = builder.header(name, value);
    }
    let result = builder.header(CONTENT_LENGTH, body.len()).body(body.clone());
    result.map_err(|error| Status::invalid_argument(format!("bucket {}: {error}", quoted(bucket))))
}

fn ensure_one_of(field: &str, value: &str, accepted: &[&str]) -> Result<(), Status> {
    if accepted.contains(&value) {
        return Ok(());
    }
    let description = format!("{} is not accepted; accepted: {}", quoted(value), accepted.join(", "));
    Err(invalid_field(field, description))
}
