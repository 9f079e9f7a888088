//! The API for append-only keys, and for rolling a bucket back.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use lightningstor_proto::v1::{
    CreateAccessKeyRequest, CreateAccessKeyResponse, CreateAppendOnlyKeyRequest, RollBackBucketRequest,
    RollBackBucketResponse, protection_server::Protection,
};
use photon_runtime::{Action, advice::invalid_field};
use tonic::{Request, Response, Status};

use super::{
    Api, PREFIX_BYTES_MAX,
    buckets::{find_editable, object_status},
    key_scope, require_field,
    visibility::Caller,
};
use crate::{
    clock,
    metadata::records::KeyScope,
    objects::{Rollback, RollbackPosition},
};

/// A client's clock may be this far ahead.
const CLOCK_SKEW_MS: u64 = 60_000;

fn format_token((key, version): RollbackPosition) -> String {
    let version = version.map(|version| version.to_string()).unwrap_or_default();
    format!("{}.{version}", URL_SAFE_NO_PAD.encode(key))
}

fn parse_token(token: &str) -> Option<RollbackPosition> {
    let (key, version) = token.split_once('.')?;
    let key = String::from_utf8(URL_SAFE_NO_PAD.decode(key).ok()?).ok()?;
    let version = Some(version).filter(|version| !version.is_empty()).map(str::parse).transpose().ok()?;
    (key.len() <= PREFIX_BYTES_MAX).then_some((key, version))
}

fn parse_rollback(request: RollBackBucketRequest) -> Result<Rollback, Status> {
    let RollBackBucketRequest { unix_ms, prefix, keeps_newer, dry_run, page_token, .. } = request;
    if unix_ms == 0 || unix_ms > clock::latest_unix_ms() + CLOCK_SKEW_MS {
        return Err(invalid_field("unix_ms", "expected a time in the past"));
    }
    if prefix.len() > PREFIX_BYTES_MAX {
        return Err(invalid_field("prefix", "expected at most 1024 bytes"));
    }
    let start_after = match page_token.as_str() {
        "" => None,
        token => Some(
            parse_token(token)
                .ok_or_else(|| invalid_field("page_token", "expected the token of the previous response"))?,
        ),
    };
    Ok(Rollback { prefix, unix_ms, keeps_newer, is_dry_run: dry_run, start_after })
}

#[tonic::async_trait]
impl Protection for Api {
    async fn create_append_only_key(
        &self,
        request: Request<CreateAppendOnlyKeyRequest>,
    ) -> Result<Response<CreateAccessKeyResponse>, Status> {
        let creator = self.admit_creator(&request, Action::Write)?;
        let CreateAppendOnlyKeyRequest { project, comment, bucket, prefix, lifetime_s } =
            request.into_inner();
        let scope = KeyScope { is_append_only: true, ..key_scope(&bucket, &prefix, lifetime_s)? };
        self.check_scope(&creator.caller, &scope).await?;
        let request = CreateAccessKeyRequest { project, comment, is_read_only: false };
        self.create_key(&creator, request, Some(scope)).await
    }

    async fn roll_back_bucket(
        &self,
        request: Request<RollBackBucketRequest>,
    ) -> Result<Response<RollBackBucketResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let name = request.get_ref().bucket.clone();
        require_field("bucket", &name)?;
        let rollback = parse_rollback(request.into_inner())?;
        let bucket = find_editable(&self.objects, &caller, &name).await?;
        let page = Box::pin(self.objects.roll_back(bucket, &rollback)).await;
        let page = page.map_err(|error| object_status(&error))?;
        Ok(Response::new(RollBackBucketResponse {
            restored: page.restored,
            deleted: page.deleted,
            next_page_token: page.next.map(format_token).unwrap_or_default(),
        }))
    }
}
