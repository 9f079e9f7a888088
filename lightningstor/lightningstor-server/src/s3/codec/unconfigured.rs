//! Stubs for unimplemented bucket settings. Each returns what AWS returns when the setting is not configured,
//! so that tools that read all of a bucket's settings keep working. Deleting a setting or setting it to its
//! default succeeds. Any other value is rejected.

use http::StatusCode;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response,
    dto::{
        DeleteBucketReplicationInput, DeleteBucketReplicationOutput, Payer, PutBucketLoggingInput,
        PutBucketLoggingOutput, PutBucketRequestPaymentInput, PutBucketRequestPaymentOutput,
    },
};

use super::{Codec, OperationResult, authorized_bucket, unsupported_feature};

/// Defines methods of the `s3s` trait that return a fixed result for every bucket. The signatures match the
/// expansion of `async_trait`.
macro_rules! unset {
    ($($method:ident($input:ident) -> $output:ident: $result:expr;)+) => {
        $(fn $method<'owner_identity, 'async_trait>(
            &'owner_identity self,
            _request: S3Request<s3s::dto::$input>,
        ) -> BoxFuture<'async_trait, S3Result<S3Response<s3s::dto::$output>>>
        where
            'owner_identity: 'async_trait,
            Self: 'async_trait,
        {
            Box::pin(async move {
                let result: S3Result<s3s::dto::$output> = $result;
                result.map(S3Response::new)
            })
        })+
    };
}
pub(super) use unset;

/// The 404 error for a setting that is not configured.
pub(super) fn not_configured<T>(code: S3ErrorCode) -> Result<T, S3Error> {
    let mut error = S3Error::new(code);
    error.set_status_code(StatusCode::NOT_FOUND);
    Err(error)
}

pub(super) async fn put_bucket_logging(
    _codec: &Codec,
    request: S3Request<PutBucketLoggingInput>,
) -> OperationResult<PutBucketLoggingOutput> {
    unsupported_feature(&[(
        "per-bucket logging",
        request.input.bucket_logging_status.logging_enabled.is_some(),
    )])?;
    Ok(S3Response::new(PutBucketLoggingOutput {}))
}

/// Replication is an operator's setting, which S3 clients cannot see or change.
pub(super) async fn delete_bucket_replication(
    _codec: &Codec,
    request: S3Request<DeleteBucketReplicationInput>,
) -> OperationResult<DeleteBucketReplicationOutput> {
    if authorized_bucket(&request)?.record.replication.is_some() {
        let message =
            "Access Denied: an operator replicates this bucket; see: photon storage replication remove";
        return Err(S3Error::with_message(S3ErrorCode::AccessDenied, message));
    }
    Ok(S3Response::new(DeleteBucketReplicationOutput::default()))
}

pub(super) async fn put_bucket_request_payment(
    _codec: &Codec,
    request: S3Request<PutBucketRequestPaymentInput>,
) -> OperationResult<PutBucketRequestPaymentOutput> {
    let payer = request.input.request_payment_configuration.payer;
    unsupported_feature(&[("Requester Pays", payer.as_str() != Payer::BUCKET_OWNER)])?;
    Ok(S3Response::new(PutBucketRequestPaymentOutput {}))
}
