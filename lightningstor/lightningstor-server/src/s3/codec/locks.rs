//! Locks of objects: until when a version cannot be deleted.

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

use super::{Answer, Codec, admitted, invalid, nothing, times::exactly, versions};
use crate::{
    catalog::Bucket,
    clock,
    locks::{BucketLock, DAYS_MAX, Lock, Mode, Period, Retention, YEARS_MAX},
    metadata::{head::Head, records::BucketRecord},
    s3::access::{AccessRequest, Asked, SaidOfLock},
};

const MODE: HeaderName = HeaderName::from_static("x-amz-object-lock-mode");
const UNTIL: HeaderName = HeaderName::from_static("x-amz-object-lock-retain-until-date");
const HOLD: HeaderName = HeaderName::from_static("x-amz-object-lock-legal-hold");
const BYPASS: HeaderName = HeaderName::from_static("x-amz-bypass-governance-retention");

fn mode(text: &str) -> S3Result<Mode> {
    match text {
        ObjectLockRetentionMode::GOVERNANCE => Ok(Mode::Governance),
        ObjectLockRetentionMode::COMPLIANCE => Ok(Mode::Compliance),
        _ => Err(invalid("Unknown wormMode directive.")),
    }
}

fn shown_mode(mode: Mode) -> ObjectLockRetentionMode {
    ObjectLockRetentionMode::from_static(match mode {
        Mode::Governance => ObjectLockRetentionMode::GOVERNANCE,
        Mode::Compliance => ObjectLockRetentionMode::COMPLIANCE,
    })
}

fn until(date: Timestamp) -> S3Result<u64> {
    let unix_ms = OffsetDateTime::from(date).unix_timestamp_nanos() / 1_000_000;
    let unix_ms = u64::try_from(unix_ms).ok().filter(|until| *until > clock::unix_ms());
    unix_ms.ok_or_else(|| invalid("The retain until date must be in the future!"))
}

/// The lock that an upload's headers ask for.
pub(super) fn of_headers(headers: &HeaderMap) -> S3Result<Option<Lock>> {
    let text = |name: &HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let is_held = match text(&HOLD) {
        None | Some(ObjectLockLegalHoldStatus::OFF) => false,
        Some(ObjectLockLegalHoldStatus::ON) => true,
        Some(_) => return Err(invalid("Legal Hold must be either of 'ON' or 'OFF'")),
    };
    let lock = match (text(&MODE), text(&UNTIL)) {
        (None, None) => Lock { is_held, ..Lock::default() },
        (Some(given), Some(date)) => {
            let date = Timestamp::parse(TimestampFormat::DateTime, date);
            let date = date
                .map_err(|_malformed| invalid("The retain until date must be provided in ISO 8601 format"))?;
            Lock { mode: mode(given)?.into(), until_unix_ms: until(date)?, is_held }
        }
        _ => {
            let words =
                "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied";
            return Err(invalid(words));
        }
    };
    Ok((lock != Lock::default()).then_some(lock))
}

/// What the headers of an answer tell of an object's lock.
pub(super) type LockHeaders = (Option<ObjectLockMode>, Option<Timestamp>, Option<ObjectLockLegalHoldStatus>);

pub(super) fn told(head: &Head) -> LockHeaders {
    let Some(lock) = head.details.lock else { return (None, None, None) };
    let until = (lock.until_unix_ms > 0).then(|| exactly(lock.until_unix_ms));
    let mode = until.is_some().then(|| ObjectLockMode::from(shown_mode(lock.mode()).as_str().to_owned()));
    (mode, until, lock.is_held.then(|| hold(true)))
}

fn hold(is_held: bool) -> ObjectLockLegalHoldStatus {
    ObjectLockLegalHoldStatus::from_static(match is_held {
        true => ObjectLockLegalHoldStatus::ON,
        false => ObjectLockLegalHoldStatus::OFF,
    })
}

/// Whether a request passes governance over, for which there is a right of its own.
pub(super) async fn bypasses(codec: &Codec, asked: &Asked<'_>, bucket: &Bucket, key: &str) -> S3Result<bool> {
    if !asked.headers.get(BYPASS).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true")) {
        return Ok(false);
    }
    let wanted = AccessRequest { action: "s3:BypassGovernanceRetention", key: Some(key), version: None };
    codec.access.check_one(asked, bucket, wanted).await?;
    Ok(true)
}

pub(super) fn needs_locks(bucket: &Bucket) -> S3Result {
    match bucket.record.lock {
        Some(_) => Ok(()),
        None => {
            let words = "Bucket is missing Object Lock Configuration";
            Err(S3Error::with_message(S3ErrorCode::InvalidRequest, words))
        }
    }
}

pub(super) async fn get_object_lock_configuration(
    _codec: &Codec,
    request: S3Request<GetObjectLockConfigurationInput>,
) -> Answer<GetObjectLockConfigurationOutput> {
    let Some(lock) = admitted(&request)?.record.lock.clone() else {
        return nothing(S3ErrorCode::ObjectLockConfigurationNotFoundError);
    };
    let rule = lock.retention.map(|Retention { mode, period }| {
        let count = |count: u32| i32::try_from(count).ok();
        let (days, years) = match period {
            Period::Days(days) => (count(days), None),
            Period::Years(years) => (None, count(years)),
        };
        ObjectLockRule {
            default_retention: Some(DefaultRetention { mode: Some(shown_mode(mode)), days, years }),
        }
    });
    let object_lock_enabled = Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED));
    let object_lock_configuration = Some(ObjectLockConfiguration { object_lock_enabled, rule });
    Ok(S3Response::new(GetObjectLockConfigurationOutput { object_lock_configuration }))
}

pub(super) async fn put_object_lock_configuration(
    codec: &Codec,
    request: S3Request<PutObjectLockConfigurationInput>,
) -> Answer<PutObjectLockConfigurationOutput> {
    let bucket = admitted(&request)?;
    let wanted = request.input.object_lock_configuration.unwrap_or_default();
    if wanted.object_lock_enabled.is_none_or(|enabled| enabled.as_str() != ObjectLockEnabled::ENABLED) {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    let retention = wanted.rule.and_then(|rule| rule.default_retention).map(retention).transpose()?;
    let change = |record: &mut BucketRecord| record.lock_objects(BucketLock { retention });
    codec.objects.try_configure(&bucket, change).await?;
    Ok(S3Response::new(PutObjectLockConfigurationOutput::default()))
}

fn retention(wanted: DefaultRetention) -> S3Result<Retention> {
    let malformed = || S3Error::new(S3ErrorCode::MalformedXML);
    let count = |count: i32, most: u32| match u32::try_from(count) {
        Ok(count) if count > most => Err(invalid("Default retention period too large.")),
        Ok(count) if count > 0 => Ok(count),
        _ => Err(invalid("Default retention period must be a positive integer value.")),
    };
    let period = match (wanted.days, wanted.years) {
        (Some(days), None) => Period::Days(count(days, DAYS_MAX)?),
        (None, Some(years)) => Period::Years(count(years, YEARS_MAX)?),
        _ => return Err(malformed()),
    };
    let wanted = wanted.mode.ok_or_else(malformed)?;
    let mode = mode(wanted.as_str()).map_err(|_unknown| malformed())?;
    Ok(Retention { mode, period })
}

/// The lock of a version whose lock is asked for.
async fn lock_of(codec: &Codec, bucket: &Bucket, key: &str, version: Option<&str>) -> S3Result<Option<Lock>> {
    needs_locks(bucket)?;
    Ok(versions::head(&codec.objects, bucket, key, version).await?.details.lock)
}

fn no_lock<T>() -> S3Result<T> {
    let mut error = nothing::<T>(S3ErrorCode::Custom("NoSuchObjectLockConfiguration".into()));
    if let Err(error) = &mut error {
        error.set_message("The specified object does not have a ObjectLock configuration");
    }
    error
}

pub(super) async fn get_object_retention(
    codec: &Codec,
    request: S3Request<GetObjectRetentionInput>,
) -> Answer<GetObjectRetentionOutput> {
    let input = &request.input;
    let lock = lock_of(codec, &admitted(&request)?, &input.key, input.version_id.as_deref()).await?;
    let Some(lock) = lock.filter(|lock| lock.until_unix_ms > 0) else { return no_lock() };
    let retention = ObjectLockRetention {
        mode: Some(shown_mode(lock.mode())),
        retain_until_date: Some(exactly(lock.until_unix_ms)),
    };
    Ok(S3Response::new(GetObjectRetentionOutput { retention: Some(retention) }))
}

pub(super) async fn put_object_retention(
    codec: &Codec,
    request: S3Request<PutObjectRetentionInput>,
) -> Answer<PutObjectRetentionOutput> {
    let (bucket, input) = (admitted(&request)?, &request.input);
    let said = input.retention.as_ref().map_or_else(SaidOfLock::default, |wanted| SaidOfLock {
        mode: wanted.mode.as_ref().map(|mode| mode.as_str().to_owned()),
        until: wanted.retain_until_date.clone().map(OffsetDateTime::from),
        legal_hold: None,
    });
    let (asked, version) = (Asked::of(&request).with_lock(said), input.version_id.as_deref());
    let wanted = AccessRequest { action: "s3:PutObjectRetention", key: Some(&input.key), version };
    codec.access.check_one(&asked, &bucket, wanted).await?;
    needs_locks(&bucket)?;
    let bypasses = bypasses(codec, &asked, &bucket, &input.key).await?;
    let wanted = input.retention.clone().ok_or_else(|| S3Error::new(S3ErrorCode::MalformedXML))?;
    let wanted = match (wanted.mode, wanted.retain_until_date) {
        (None, None) => Lock::default(),
        (Some(given), Some(date)) => {
            let mode = mode(given.as_str()).map_err(|_unknown| S3Error::new(S3ErrorCode::MalformedXML))?;
            Lock { mode: mode.into(), until_unix_ms: until(date)?, is_held: false }
        }
        _ => return Err(S3Error::new(S3ErrorCode::MalformedXML)),
    };
    let version = versions::wanted(version)?;
    codec.objects.retain(&bucket, &input.key, version, wanted, bypasses).await?;
    Ok(S3Response::new(PutObjectRetentionOutput::default()))
}

pub(super) async fn get_object_legal_hold(
    codec: &Codec,
    request: S3Request<GetObjectLegalHoldInput>,
) -> Answer<GetObjectLegalHoldOutput> {
    let input = &request.input;
    let lock = lock_of(codec, &admitted(&request)?, &input.key, input.version_id.as_deref()).await?;
    let Some(lock) = lock else { return no_lock() };
    let legal_hold = Some(ObjectLockLegalHold { status: Some(hold(lock.is_held)) });
    Ok(S3Response::new(GetObjectLegalHoldOutput { legal_hold }))
}

pub(super) async fn put_object_legal_hold(
    codec: &Codec,
    request: S3Request<PutObjectLegalHoldInput>,
) -> Answer<PutObjectLegalHoldOutput> {
    let (bucket, input) = (admitted(&request)?, &request.input);
    let status = input.legal_hold.as_ref().and_then(|wanted| wanted.status.as_ref());
    let status = status.map(ObjectLockLegalHoldStatus::as_str);
    let said = SaidOfLock { legal_hold: status.map(str::to_owned), ..SaidOfLock::default() };
    let version = input.version_id.as_deref();
    let wanted = AccessRequest { action: "s3:PutObjectLegalHold", key: Some(&input.key), version };
    codec.access.check_one(&Asked::of(&request).with_lock(said), &bucket, wanted).await?;
    needs_locks(&bucket)?;
    let is_held = match status {
        Some(ObjectLockLegalHoldStatus::ON) => true,
        Some(ObjectLockLegalHoldStatus::OFF) => false,
        _ => return Err(S3Error::new(S3ErrorCode::MalformedXML)),
    };
    let version = versions::wanted(version)?;
    codec.objects.hold(&bucket, &input.key, version, is_held).await?;
    Ok(S3Response::new(PutObjectLegalHoldOutput::default()))
}
