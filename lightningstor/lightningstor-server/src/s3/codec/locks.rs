//! Object Lock: retention periods and legal holds, which prevent the deletion of a version.

use http::{HeaderMap, HeaderName};
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        DefaultRetention, GetObjectLegalHoldInput, GetObjectLegalHoldOutput, GetObjectLockConfigurationInput,
        GetObjectLockConfigurationOutput, GetObjectRetentionInput, GetObjectRetentionOutput,
        ObjectLockConfiguration, ObjectLockEnabled, ObjectLockLegalHold, ObjectLockLegalHoldStatus,
        ObjectLockMode, ObjectLockRetention, ObjectLockRetentionMode, ObjectLockRule,
        PutObjectLegalHoldInput, PutObjectLegalHoldOutput, PutObjectLockConfigurationInput,
        PutObjectLockConfigurationOutput, PutObjectRetentionInput, PutObjectRetentionOutput, Timestamp,
        TimestampFormat,
    },
};
use time::OffsetDateTime;

use super::{
    Codec, OperationResult, authorized_bucket, invalid, not_configured, times::exact_timestamp, versions,
};
use crate::{
    catalog::Bucket,
    clock,
    metadata::{head::Head, records::BucketRecord},
    objects::BucketSettings as _,
    rules::locks::{BucketLock, DAYS_MAX, Lock, Mode, Period, Retention, YEARS_MAX},
    s3::access::{AccessRequest, RequestInfo, RequestedLock},
};

const MODE: HeaderName = HeaderName::from_static("x-amz-object-lock-mode");
const RETAIN_UNTIL: HeaderName = HeaderName::from_static("x-amz-object-lock-retain-until-date");
const LEGAL_HOLD: HeaderName = HeaderName::from_static("x-amz-object-lock-legal-hold");
const BYPASS: HeaderName = HeaderName::from_static("x-amz-bypass-governance-retention");

fn parse_mode(text: &str) -> S3Result<Mode> {
    match text {
        ObjectLockRetentionMode::GOVERNANCE => Ok(Mode::Governance),
        ObjectLockRetentionMode::COMPLIANCE => Ok(Mode::Compliance),
        _ => Err(invalid("Unknown wormMode directive.")),
    }
}

fn mode_to_dto(mode: Mode) -> ObjectLockRetentionMode {
    ObjectLockRetentionMode::from_static(match mode {
        Mode::Governance => ObjectLockRetentionMode::GOVERNANCE,
        Mode::Compliance => ObjectLockRetentionMode::COMPLIANCE,
    })
}

fn parse_retain_until(date: Timestamp) -> S3Result<u64> {
    let unix_ms = OffsetDateTime::from(date).unix_timestamp_nanos() / 1_000_000;
    let unix_ms = u64::try_from(unix_ms).ok().filter(|until| *until > clock::unix_ms());
    unix_ms.ok_or_else(|| invalid("The retain until date must be in the future!"))
}

/// Parses the Object Lock headers of an upload.
pub(super) fn from_headers(headers: &HeaderMap) -> S3Result<Option<Lock>> {
    let text = |name: &HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let is_held = match text(&LEGAL_HOLD) {
        None | Some(ObjectLockLegalHoldStatus::OFF) => false,
        Some(ObjectLockLegalHoldStatus::ON) => true,
        Some(_) => return Err(invalid("Legal Hold must be either of 'ON' or 'OFF'")),
    };
    let lock = match (text(&MODE), text(&RETAIN_UNTIL)) {
        (None, None) => Lock { is_held, ..Lock::default() },
        (Some(mode_name), Some(date)) => {
            let date = Timestamp::parse(TimestampFormat::DateTime, date);
            let date = date
                .map_err(|_malformed| invalid("The retain until date must be provided in ISO 8601 format"))?;
            Lock { mode: parse_mode(mode_name)?.into(), until_unix_ms: parse_retain_until(date)?, is_held }
        }
        _ => {
            let message =
                "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied";
            return Err(invalid(message));
        }
    };
    Ok((lock != Lock::default()).then_some(lock))
}

/// The values of a response's Object Lock headers: mode, retain-until date and legal hold.
pub(super) type LockHeaders = (Option<ObjectLockMode>, Option<Timestamp>, Option<ObjectLockLegalHoldStatus>);

pub(super) fn response_headers(head: &Head) -> LockHeaders {
    let Some(lock) = head.details.lock else { return (None, None, None) };
    let until = (lock.until_unix_ms > 0).then(|| exact_timestamp(lock.until_unix_ms));
    let mode = until.is_some().then(|| ObjectLockMode::from(mode_to_dto(lock.mode()).as_str().to_owned()));
    (mode, until, lock.is_held.then(|| legal_hold_status(true)))
}

fn legal_hold_status(is_held: bool) -> ObjectLockLegalHoldStatus {
    ObjectLockLegalHoldStatus::from_static(match is_held {
        true => ObjectLockLegalHoldStatus::ON,
        false => ObjectLockLegalHoldStatus::OFF,
    })
}

/// Whether the request bypasses governance retention. Fails if it tries to without the permission.
pub(super) async fn bypasses_governance(
    codec: &Codec,
    context: &RequestInfo<'_>,
    bucket: &Bucket,
    key: &str,
) -> S3Result<bool> {
    if !context.headers.get(BYPASS).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true")) {
        return Ok(false);
    }
    let access = AccessRequest { action: "s3:BypassGovernanceRetention", key: Some(key), version: None };
    codec.access.authorize_action(context, bucket, access).await?;
    Ok(true)
}

pub(super) fn require_object_lock(bucket: &Bucket) -> S3Result {
    match bucket.record.lock {
        Some(_) => Ok(()),
        None => {
            let message = "Bucket is missing Object Lock Configuration";
            Err(S3Error::with_message(S3ErrorCode::InvalidRequest, message))
        }
    }
}

pub(super) async fn get_object_lock_configuration(
    _codec: &Codec,
    request: S3Request<GetObjectLockConfigurationInput>,
) -> OperationResult<GetObjectLockConfigurationOutput> {
    let Some(lock) = authorized_bucket(&request)?.record.lock.clone() else {
        return not_configured(S3ErrorCode::ObjectLockConfigurationNotFoundError);
    };
    let rule = lock.retention.map(|Retention { mode, period }| {
        let count = |count: u32| i32::try_from(count).ok();
        let (days, years) = match period {
            Period::Days(days) => (count(days), None),
            Period::Years(years) => (None, count(years)),
        };
        ObjectLockRule {
            default_retention: Some(DefaultRetention { mode: Some(mode_to_dto(mode)), days, years }),
        }
    });
    let object_lock_enabled = Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED));
    let object_lock_configuration = Some(ObjectLockConfiguration { object_lock_enabled, rule });
    Ok(S3Response::new(GetObjectLockConfigurationOutput { object_lock_configuration }))
}

pub(super) async fn put_object_lock_configuration(
    codec: &Codec,
    request: S3Request<PutObjectLockConfigurationInput>,
) -> OperationResult<PutObjectLockConfigurationOutput> {
    let bucket = authorized_bucket(&request)?;
    let configuration = request.input.object_lock_configuration.unwrap_or_default();
    if configuration.object_lock_enabled.is_none_or(|enabled| enabled.as_str() != ObjectLockEnabled::ENABLED)
    {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    let retention = configuration
        .rule
        .and_then(|rule| rule.default_retention)
        .map(parse_default_retention)
        .transpose()?;
    let change = |record: &mut BucketRecord| record.lock_objects(BucketLock { retention });
    codec.objects.try_configure(&bucket, change).await?;
    Ok(S3Response::new(PutObjectLockConfigurationOutput::default()))
}

fn parse_default_retention(dto: DefaultRetention) -> S3Result<Retention> {
    let malformed = || S3Error::new(S3ErrorCode::MalformedXML);
    let count = |count: i32, max: u32| match u32::try_from(count) {
        Ok(count) if count > max => Err(invalid("Default retention period too large.")),
        Ok(count) if count > 0 => Ok(count),
        _ => Err(invalid("Default retention period must be a positive integer value.")),
    };
    let period = match (dto.days, dto.years) {
        (Some(days), None) => Period::Days(count(days, DAYS_MAX)?),
        (None, Some(years)) => Period::Years(count(years, YEARS_MAX)?),
        _ => return Err(malformed()),
    };
    let mode_name = dto.mode.ok_or_else(malformed)?;
    let mode = parse_mode(mode_name.as_str()).map_err(|_unknown| malformed())?;
    Ok(Retention { mode, period })
}

/// Returns the lock of an object version. Fails if the bucket does not have Object Lock enabled.
async fn version_lock(
    codec: &Codec,
    bucket: &Bucket,
    key: &str,
    version: Option<&str>,
) -> S3Result<Option<Lock>> {
    require_object_lock(bucket)?;
    Ok(versions::head(&codec.objects, bucket, key, version).await?.details.lock)
}

fn no_lock<T>() -> S3Result<T> {
    let mut error = not_configured::<T>(S3ErrorCode::Custom("NoSuchObjectLockConfiguration".into()));
    if let Err(error) = &mut error {
        error.set_message("The specified object does not have a ObjectLock configuration");
    }
    error
}

pub(super) async fn get_object_retention(
    codec: &Codec,
    request: S3Request<GetObjectRetentionInput>,
) -> OperationResult<GetObjectRetentionOutput> {
    let input = &request.input;
    let lock =
        version_lock(codec, &authorized_bucket(&request)?, &input.key, input.version_id.as_deref()).await?;
    let Some(lock) = lock.filter(|lock| lock.until_unix_ms > 0) else { return no_lock() };
    let retention = ObjectLockRetention {
        mode: Some(mode_to_dto(lock.mode())),
        retain_until_date: Some(exact_timestamp(lock.until_unix_ms)),
    };
    Ok(S3Response::new(GetObjectRetentionOutput { retention: Some(retention) }))
}

pub(super) async fn put_object_retention(
    codec: &Codec,
    request: S3Request<PutObjectRetentionInput>,
) -> OperationResult<PutObjectRetentionOutput> {
    let bucket = authorized_bucket(&request)?;
    let input = &request.input;
    let lock_settings =
        input.retention.as_ref().map_or_else(RequestedLock::default, |retention| RequestedLock {
            mode: retention.mode.as_ref().map(|mode| mode.as_str().to_owned()),
            until: retention.retain_until_date.clone().map(OffsetDateTime::from),
            legal_hold: None,
        });
    let context = RequestInfo::from_request(&request).with_lock(lock_settings);
    let version = input.version_id.as_deref();
    let access = AccessRequest { action: "s3:PutObjectRetention", key: Some(&input.key), version };
    codec.access.authorize_action(&context, &bucket, access).await?;
    require_object_lock(&bucket)?;
    let bypass_governance = bypasses_governance(codec, &context, &bucket, &input.key).await?;
    let retention = input.retention.clone().ok_or_else(|| S3Error::new(S3ErrorCode::MalformedXML))?;
    let lock = match (retention.mode, retention.retain_until_date) {
        (None, None) => Lock::default(),
        (Some(mode_name), Some(date)) => {
            let mode =
                parse_mode(mode_name.as_str()).map_err(|_unknown| S3Error::new(S3ErrorCode::MalformedXML))?;
            Lock { mode: mode.into(), until_unix_ms: parse_retain_until(date)?, is_held: false }
        }
        _ => return Err(S3Error::new(S3ErrorCode::MalformedXML)),
    };
    let version = versions::parse_id(version)?;
    codec.objects.set_retention(&bucket, &input.key, version, lock, bypass_governance).await?;
    Ok(S3Response::new(PutObjectRetentionOutput::default()))
}

pub(super) async fn get_object_legal_hold(
    codec: &Codec,
    request: S3Request<GetObjectLegalHoldInput>,
) -> OperationResult<GetObjectLegalHoldOutput> {
    let input = &request.input;
    let lock =
        version_lock(codec, &authorized_bucket(&request)?, &input.key, input.version_id.as_deref()).await?;
    let Some(lock) = lock else { return no_lock() };
    let legal_hold = Some(ObjectLockLegalHold { status: Some(legal_hold_status(lock.is_held)) });
    Ok(S3Response::new(GetObjectLegalHoldOutput { legal_hold }))
}

pub(super) async fn put_object_legal_hold(
    codec: &Codec,
    request: S3Request<PutObjectLegalHoldInput>,
) -> OperationResult<PutObjectLegalHoldOutput> {
    let bucket = authorized_bucket(&request)?;
    let input = &request.input;
    let status = input.legal_hold.as_ref().and_then(|legal_hold| legal_hold.status.as_ref());
    let status = status.map(ObjectLockLegalHoldStatus::as_str);
    let lock_settings = RequestedLock { legal_hold: status.map(str::to_owned), ..RequestedLock::default() };
    let version = input.version_id.as_deref();
    let access = AccessRequest { action: "s3:PutObjectLegalHold", key: Some(&input.key), version };
    codec
        .access
        .authorize_action(&RequestInfo::from_request(&request).with_lock(lock_settings), &bucket, access)
        .await?;
    require_object_lock(&bucket)?;
    let is_held = match status {
        Some(ObjectLockLegalHoldStatus::ON) => true,
        Some(ObjectLockLegalHoldStatus::OFF) => false,
        _ => return Err(S3Error::new(S3ErrorCode::MalformedXML)),
    };
    let version = versions::parse_id(version)?;
    codec.objects.set_legal_hold(&bucket, &input.key, version, is_held).await?;
    Ok(S3Response::new(PutObjectLegalHoldOutput::default()))
}
