//! `SiteObjects`: reads objects for the FiberLB sites that serve a bucket.

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt as _;
use http::{HeaderMap, Method};
use lightningstor_proto::v1::{
    GetSiteObjectRequest, GetSiteObjectResponse, SiteObjectHeader, site_objects_server::SiteObjects,
};
use lightningstor_sigv4::encode_value;
use photon_projects::SYSTEM_PROJECT;
use photon_records::validation::quoted;
use photon_runtime::{Action, Resource, advice::not_found, authorize, principal};
use tonic::{Request, Response, Status};

use super::store_status;
use crate::{catalog::Catalog, metadata::records::Owner, s3::S3};

const DATA_BYTES_MAX: u32 = 1 << 20;
const REQUEST_HEADERS: [&str; 6] =
    ["if-match", "if-modified-since", "if-none-match", "if-range", "if-unmodified-since", "range"];
/// The name of the key in bucket policies and access logs.
const KEY_NAME: &str = "fiberlb-site";

pub(super) struct SiteObjectsApi {
    pub(super) catalog: Catalog,
    pub(super) s3: S3,
}

impl SiteObjectsApi {
    /// Returns the bucket's owner, if that is the request's project.
    async fn owner(&self, request: &GetSiteObjectRequest) -> Result<Owner, Status> {
        let missing =
            || not_found("bucket", format!("there is no bucket {} in the project", quoted(&request.bucket)));
        if request.project_id == SYSTEM_PROJECT || request.bucket.is_empty() || request.bucket.contains('/') {
            return Err(missing());
        }
        let bucket = self.catalog.bucket(&request.bucket).await.map_err(|error| store_status(&error))?;
        let bucket =
            bucket.filter(|bucket| bucket.record.project == request.project_id).ok_or_else(missing)?;
        Ok(Owner { project: bucket.record.project.clone(), account: bucket.record.account.clone() })
    }
}

#[tonic::async_trait]
impl SiteObjects for SiteObjectsApi {
    async fn get_site_object(
        &self,
        request: Request<GetSiteObjectRequest>,
    ) -> Result<Response<GetSiteObjectResponse>, Status> {
        // Every operator may read a namespace, but not projects' objects.
        authorize(principal(&request)?, Action::Write, &Resource::Namespace("fiberlb"))?;
        let request = request.into_inner();
        let owner = self.owner(&request).await?;
        if request.key.is_empty() {
            return Ok(Response::new(GetSiteObjectResponse::default()));
        }
        let s3_request = to_http(&request, &owner)?;
        let (parts, body) = self.s3.read_as(owner, KEY_NAME.to_owned(), s3_request).await?.into_parts();
        let bytes_max =
            if parts.status.is_success() { request.data_bytes_max.min(DATA_BYTES_MAX) } else { 0 };
        Ok(Response::new(GetSiteObjectResponse {
            status: parts.status.as_u16().into(),
            headers: to_proto(&parts.headers),
            data: read_start(body, bytes_max as usize).await?,
        }))
    }
}

fn to_http(request: &GetSiteObjectRequest, owner: &Owner) -> Result<http::Request<Bytes>, Status> {
    let method = if request.data_bytes_max == 0 { Method::HEAD } else { Method::GET };
    let key: Vec<String> = request.key.split('/').map(encode_value).collect();
    let mut builder =
        http::Request::builder().method(method).uri(format!("/{}/{}", request.bucket, key.join("/")));
    for header in request.headers.iter().filter(|header| REQUEST_HEADERS.contains(&header.name.as_str())) {
        builder = builder.header(&header.name, &header.value[..]);
    }
    // The bucket's name may have passed to another project since it was checked.
    let result = builder.header("x-amz-expected-bucket-owner", &*owner.account.0).body(Bytes::new());
    result.map_err(|error| Status::invalid_argument(format!("key {}: {error}", quoted(&request.key))))
}

fn to_proto(headers: &HeaderMap) -> Vec<SiteObjectHeader> {
    let standard = headers.iter().filter(|(name, _)| !name.as_str().starts_with("x-amz-"));
    standard
        .map(|(name, value)| SiteObjectHeader {
            name: name.as_str().to_owned(),
            value: Bytes::copy_from_slice(value.as_bytes()),
        })
        .collect()
}

async fn read_start(mut body: s3s::Body, bytes_max: usize) -> Result<Bytes, Status> {
    let mut data = BytesMut::new();
    while data.len() < bytes_max {
        let chunk = body.try_next().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let Some(chunk) = chunk else { break };
        data.extend_from_slice(&chunk[..chunk.len().min(bytes_max - data.len())]);
    }
    Ok(data.freeze())
}
