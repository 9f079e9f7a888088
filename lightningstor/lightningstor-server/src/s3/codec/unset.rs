//! Settings that are not implemented. Each is answered as AWS does where nobody has set it, so that tools which look at all settings
//! of a bucket go on. Tools also set them to what they are anyway, or delete them; only anything else is refused.

use http::StatusCode;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response,
    dto::{
        Grant, Grantee, NotificationConfiguration, Owner, Payer, Permission, PutBucketLoggingInput,
        PutBucketLoggingOutput, PutBucketNotificationConfigurationInput,
        PutBucketNotificationConfigurationOutput, PutBucketRequestPaymentInput,
        PutBucketRequestPaymentOutput, Type,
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
        "logging of requests",
        request.input.bucket_logging_status.logging_enabled.is_some(),
    )])?;
    Ok(S3Response::new(PutBucketLoggingOutput {}))
}

pub(super) async fn put_bucket_notification_configuration(
    _codec: &Codec,
    request: S3Request<PutBucketNotificationConfigurationInput>,
) -> Answer<PutBucketNotificationConfigurationOutput> {
    let is_any = request.input.notification_configuration != NotificationConfiguration::default();
    unsupported_feature(&[("a notification", is_any)])?;
    Ok(S3Response::new(PutBucketNotificationConfigurationOutput {}))
}

pub(super) async fn put_bucket_request_payment(
    _codec: &Codec,
    request: S3Request<PutBucketRequestPaymentInput>,
) -> Answer<PutBucketRequestPaymentOutput> {
    let payer = request.input.request_payment_configuration.payer;
    unsupported_feature(&[("payment by others than the owner", payer.as_str() != Payer::BUCKET_OWNER)])?;
    Ok(S3Response::new(PutBucketRequestPaymentOutput {}))
}

/// The owner of everything in a project's buckets, with full control: the only grant in any ACL.
pub(super) fn owner(project: &str) -> (Owner, Vec<Grant>) {
    let owner = Owner { id: Some(project.to_owned()), display_name: Some(project.to_owned()) };
    let grantee = Grantee {
        id: owner.id.clone(),
        display_name: owner.display_name.clone(),
        email_address: None,
        type_: Type::from_static(Type::CANONICAL_USER),
        uri: None,
    };
    let permission = Some(Permission::from_static(Permission::FULL_CONTROL));
    (owner, vec![Grant { grantee: Some(grantee), permission }])
}
