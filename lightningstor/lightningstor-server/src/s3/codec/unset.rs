//! Settings that are not implemented. Each is answered as AWS does where nobody has set it, so that tools which look at all settings
//! of a bucket go on. Tools also set them to what they are anyway, or delete them; only anything else is refused.

use http::StatusCode;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response,
    dto::{
        NotificationConfiguration, Payer, PutBucketLoggingInput, PutBucketLoggingOutput,
        PutBucketNotificationConfigurationInput, PutBucketNotificationConfigurationOutput,
        PutBucketRequestPaymentInput, PutBucketRequestPaymentOutput,
    },
};

use super::{Answer, Codec, unsupported_feature};

/// Writes a method of the codec's trait, as `async_trait` would, that answers for each bucket the same.
macro_rules! unset {
    ($($method:ident($input:ident) -> $output:ident: $answer:expr;)+) => {
        $(fn $method<'own, 'async_trait>(
            &'own self,
            _request: S3Request<s3s::dto::$input>,
        ) -> BoxFuture<'async_trait, S3Result<S3Response<s3s::dto::$output>>>
        where
            'own: 'async_trait,
            Self: 'async_trait,
        {
            Box::pin(async move {
                let answer: S3Result<s3s::dto::$output> = $answer;
                answer.map(S3Response::new)
            })
        })+
    };
}
pub(super) use unset;

/// That there is no such setting.
pub(super) fn nothing<T>(code: S3ErrorCode) -> Result<T, S3Error> {
    let mut error = S3Error::new(code);
    error.set_status_code(StatusCode::NOT_FOUND);
    Err(error)
}

pub(super) async fn put_bucket_logging(
    _codec: &Codec,
    request: S3Request<PutBucketLoggingInput>,
) -> Answer<PutBucketLoggingOutput> {
    unsupported_feature(&[(
        "per-bucket logging",
        request.input.bucket_logging_status.logging_enabled.is_some(),
    )])?;
    Ok(S3Response::new(PutBucketLoggingOutput {}))
}

pub(super) async fn put_bucket_notification_configuration(
    _codec: &Codec,
    request: S3Request<PutBucketNotificationConfigurationInput>,
) -> Answer<PutBucketNotificationConfigurationOutput> {
    let is_any = request.input.notification_configuration != NotificationConfiguration::default();
    unsupported_feature(&[("event notification", is_any)])?;
    Ok(S3Response::new(PutBucketNotificationConfigurationOutput {}))
}

pub(super) async fn put_bucket_request_payment(
    _codec: &Codec,
    request: S3Request<PutBucketRequestPaymentInput>,
) -> Answer<PutBucketRequestPaymentOutput> {
    let payer = request.input.request_payment_configuration.payer;
    unsupported_feature(&[("Requester Pays", payer.as_str() != Payer::BUCKET_OWNER)])?;
    Ok(S3Response::new(PutBucketRequestPaymentOutput {}))
}
