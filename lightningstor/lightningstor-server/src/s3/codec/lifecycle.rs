//! Lifecycle rules of a bucket.

use std::time::{SystemTime, UNIX_EPOCH};

use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        AbortIncompleteMultipartUpload, BucketLifecycleConfiguration, DeleteBucketLifecycleInput,
        DeleteBucketLifecycleOutput, ExpirationStatus, GetBucketLifecycleConfigurationInput,
        GetBucketLifecycleConfigurationOutput, LifecycleExpiration, LifecycleRule, LifecycleRuleAndOperator,
        LifecycleRuleFilter, NoncurrentVersionExpiration, PutBucketLifecycleConfigurationInput,
        PutBucketLifecycleConfigurationOutput, Timestamp, TransitionDefaultMinimumObjectSize,
    },
};
use uuid::Uuid;

use super::{Answer, Codec, admitted, nothing, tags, times::timestamp, unsupported_feature};
use crate::{
    clock::DAY_MS,
    lifecycle::{self, Expiry, Filter, Noncurrent, Rule},
    metadata::records::BucketRecord,
    tags::OF_OBJECT_MAX,
};

/// Of a rule's name, as with AWS.
const ID_BYTES_MAX: usize = 255;

fn given(configuration: Option<BucketLifecycleConfiguration>) -> S3Result<Vec<Rule>> {
    let rules = configuration.map(|configuration| configuration.rules).unwrap_or_default();
    if rules.is_empty() || rules.len() > lifecycle::RULES_MAX {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    let rules: Vec<Rule> = rules.into_iter().map(rule_of).collect::<S3Result<_>>()?;
    let is_twice = |(at, rule): (usize, &Rule)| rules[..at].iter().any(|other| other.id == rule.id);
    match rules.iter().enumerate().any(is_twice) {
        true => Err(S3Error::with_message(S3ErrorCode::InvalidArgument, "Rule ID must be unique")),
        false => Ok(rules),
    }
}

/// A number of days, from 1.
fn days(days: Option<i32>, what: &str) -> S3Result<Option<u32>> {
    let wrong = || {
        let words = format!("{what} must be a positive integer");
        S3Error::with_message(S3ErrorCode::InvalidArgument, words)
    };
    days.map(|days| u32::try_from(days).ok().filter(|days| *days > 0).ok_or_else(wrong)).transpose()
}

fn rule_of(rule: LifecycleRule) -> S3Result<Rule> {
    let is_enabled = match rule.status.as_str() {
        ExpirationStatus::ENABLED => true,
        ExpirationStatus::DISABLED => false,
        _ => return Err(S3Error::new(S3ErrorCode::MalformedXML)),
    };
    if rule.id.as_ref().is_some_and(|id| id.len() > ID_BYTES_MAX) {
        let words = "ID length should not exceed allowed limit of 255";
        return Err(S3Error::with_message(S3ErrorCode::InvalidArgument, words));
    }
    unsupported_feature(&[(
        "a transition to another storage class",
        rule.transitions.is_some_and(|list| !list.is_empty())
            || rule.noncurrent_version_transitions.is_some_and(|list| !list.is_empty()),
    )])?;
    let has_legacy_prefix = rule.prefix.is_some();
    let filter = filter(rule.prefix, rule.filter)?;
    let expiration = rule.expiration.unwrap_or_default();
    let expires = match (days(expiration.days, "'Days' for Expiration action")?, expiration.date) {
        (Some(days), None) => Some(Expiry::Days(days)),
        (None, Some(date)) => Some(Expiry::UnixMs(unix_ms(date)?)),
        (None, None) => None,
        (Some(_), Some(_)) => return Err(S3Error::new(S3ErrorCode::MalformedXML)),
    };
    let noncurrent = rule.noncurrent_version_expiration.map(|old| {
        // It would end them all.
        if old.noncurrent_days.or(old.newer_noncurrent_versions).is_none() {
            return Err(S3Error::new(S3ErrorCode::MalformedXML));
        }
        let days = days(old.noncurrent_days, "'NoncurrentDays' for NoncurrentVersionExpiration action")?;
        let what = "'NewerNoncurrentVersions' for NoncurrentVersionExpiration action";
        let kept = self::days(old.newer_noncurrent_versions, what)?;
        Ok::<_, S3Error>(Noncurrent { days: days.unwrap_or_default(), kept: kept.unwrap_or_default() })
    });
    let upload = rule.abort_incomplete_multipart_upload.and_then(|upload| upload.days_after_initiation);
    let rule = Rule {
        // As with AWS, a rule without a name gets one.
        id: rule.id.filter(|id| !id.is_empty()).unwrap_or_else(|| Uuid::now_v7().simple().to_string()),
        is_enabled,
        filter,
        has_legacy_prefix,
        expires,
        ends_markers: expiration.expired_object_delete_marker == Some(true),
        noncurrent: noncurrent.transpose()?,
        upload_days: days(upload, "'DaysAfterInitiation' for AbortIncompleteMultipartUpload action")?,
    };
    // Uploads and deletions have neither, so that all of them would go.
    let lacked = match &rule.filter {
        Filter { tags, .. } if !tags.is_empty() => Some("Tags"),
        Filter { bytes_above: None, bytes_below: None, .. } => None,
        _ => Some("Object Size"),
    };
    if let Some(lacked) = lacked.filter(|_| rule.upload_days.is_some() || rule.ends_markers) {
        let what =
            if rule.ends_markers { "ExpiredObjectDeleteMarker" } else { "AbortIncompleteMultipartUpload" };
        let words = format!("{what} cannot be specified with {lacked}.");
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, words));
    }
    let does_something = rule.expires.is_some()
        || rule.ends_markers
        || rule.noncurrent.is_some()
        || rule.upload_days.is_some();
    match does_something {
        true => Ok(rule),
        false => Err(S3Error::with_message(
            S3ErrorCode::InvalidRequest,
            "At least one action needs to be specified in a rule",
        )),
    }
}

/// Which objects a rule is for. That stands in one place: without any, it would be for all; and of two, one would not count.
fn filter(old_prefix: Option<String>, filter: Option<LifecycleRuleFilter>) -> S3Result<Filter> {
    let malformed = || {
        let words =
            "a rule must have either a Filter or a Prefix; And must be the only element of its Filter";
        S3Error::with_message(S3ErrorCode::MalformedXML, words)
    };
    let filter = match (old_prefix, filter) {
        (None, Some(filter)) => filter,
        (prefix @ Some(_), None) => LifecycleRuleFilter { prefix, ..LifecycleRuleFilter::default() },
        _ => return Err(malformed()),
    };
    let LifecycleRuleFilter { and, prefix, tag, object_size_greater_than, object_size_less_than } = filter;
    let tags = tag.map(|tag| vec![tag]);
    let own = LifecycleRuleAndOperator { prefix, tags, object_size_greater_than, object_size_less_than };
    let all = match and {
        None => own,
        Some(and) if own == LifecycleRuleAndOperator::default() => and,
        Some(_) => return Err(malformed()),
    };
    let bytes = |bytes: Option<i64>| {
        bytes.map(u64::try_from).transpose().map_err(|_negative| {
            S3Error::with_message(S3ErrorCode::InvalidArgument, "the size of an object cannot be negative")
        })
    };
    Ok(Filter {
        prefix: all.prefix.unwrap_or_default(),
        tags: tags::given(all.tags.unwrap_or_default(), OF_OBJECT_MAX)?,
        bytes_above: bytes(all.object_size_greater_than)?,
        bytes_below: bytes(all.object_size_less_than)?,
    })
}

fn unix_ms(date: Timestamp) -> S3Result<u64> {
    let since = SystemTime::from(time::OffsetDateTime::from(date)).duration_since(UNIX_EPOCH);
    let ms = since.ok().and_then(|since| u64::try_from(since.as_millis()).ok());
    let ms = ms.filter(|ms| ms.is_multiple_of(DAY_MS));
    ms.ok_or_else(|| S3Error::with_message(S3ErrorCode::InvalidArgument, "'Date' must be at midnight GMT"))
}

fn shown(rules: &[Rule]) -> Vec<LifecycleRule> {
    rules.iter().map(shown_rule).collect()
}

fn shown_rule(rule: &Rule) -> LifecycleRule {
    let count = |count: u32| i32::try_from(count).unwrap_or(i32::MAX);
    let status = if rule.is_enabled { ExpirationStatus::ENABLED } else { ExpirationStatus::DISABLED };
    let expiration = (rule.expires.is_some() || rule.ends_markers).then(|| LifecycleExpiration {
        days: match rule.expires {
            Some(Expiry::Days(days)) => Some(count(days)),
            _ => None,
        },
        date: match rule.expires {
            Some(Expiry::UnixMs(at)) => Some(timestamp(at)),
            _ => None,
        },
        expired_object_delete_marker: rule.ends_markers.then_some(true),
    });
    LifecycleRule {
        id: Some(rule.id.clone()),
        status: ExpirationStatus::from_static(status),
        filter: (!rule.has_legacy_prefix).then(|| shown_filter(&rule.filter)),
        expiration,
        noncurrent_version_expiration: rule.noncurrent.map(|old| NoncurrentVersionExpiration {
            noncurrent_days: (old.days > 0).then(|| count(old.days)),
            newer_noncurrent_versions: (old.kept > 0).then(|| count(old.kept)),
        }),
        abort_incomplete_multipart_upload: rule
            .upload_days
            .map(|days| AbortIncompleteMultipartUpload { days_after_initiation: Some(count(days)) }),
        noncurrent_version_transitions: None,
        prefix: rule.has_legacy_prefix.then(|| rule.filter.prefix.clone()),
        transitions: None,
    }
}

/// One condition stands alone, several stand in an `And`.
fn shown_filter(filter: &Filter) -> LifecycleRuleFilter {
    let bytes = |bytes: Option<u64>| bytes.and_then(|bytes| i64::try_from(bytes).ok());
    let (above, below) = (bytes(filter.bytes_above), bytes(filter.bytes_below));
    let prefix = Some(filter.prefix.clone());
    let mut tags = tags::shown(filter.tags.clone());
    let sizes = usize::from(above.is_some()) + usize::from(below.is_some());
    let conditions = usize::from(!filter.prefix.is_empty()) + tags.len() + sizes;
    if conditions > 1 {
        let and = LifecycleRuleAndOperator {
            prefix: prefix.filter(|prefix| !prefix.is_empty()),
            tags: Some(tags).filter(|tags| !tags.is_empty()),
            object_size_greater_than: above,
            object_size_less_than: below,
        };
        return LifecycleRuleFilter { and: Some(and), ..LifecycleRuleFilter::default() };
    }
    LifecycleRuleFilter {
        prefix: prefix.filter(|prefix| !prefix.is_empty() || conditions == 0),
        tag: tags.pop(),
        object_size_greater_than: above,
        object_size_less_than: below,
        and: None,
    }
}

/// Terraform waits until it reads here what it has set.
fn smallest(varies_by_class: bool) -> Option<TransitionDefaultMinimumObjectSize> {
    Some(TransitionDefaultMinimumObjectSize::from_static(match varies_by_class {
        true => TransitionDefaultMinimumObjectSize::VARIES_BY_STORAGE_CLASS,
        false => TransitionDefaultMinimumObjectSize::ALL_STORAGE_CLASSES_128K,
    }))
}

pub(super) async fn get_bucket_lifecycle_configuration(
    _codec: &Codec,
    request: S3Request<GetBucketLifecycleConfigurationInput>,
) -> Answer<GetBucketLifecycleConfigurationOutput> {
    let record = admitted(&request)?.record;
    if record.lifecycle.is_empty() {
        return nothing(S3ErrorCode::NoSuchLifecycleConfiguration);
    }
    Ok(S3Response::new(GetBucketLifecycleConfigurationOutput {
        rules: Some(shown(&record.lifecycle)),
        transition_default_minimum_object_size: smallest(record.varies_by_class),
    }))
}

pub(super) async fn put_bucket_lifecycle_configuration(
    codec: &Codec,
    request: S3Request<PutBucketLifecycleConfigurationInput>,
) -> Answer<PutBucketLifecycleConfigurationOutput> {
    let bucket = admitted(&request)?;
    let rules = given(request.input.lifecycle_configuration)?;
    let varies_by_class = request
        .input
        .transition_default_minimum_object_size
        .is_some_and(|size| size.as_str() == TransitionDefaultMinimumObjectSize::VARIES_BY_STORAGE_CLASS);
    let change = |record: &mut BucketRecord| {
        record.lifecycle = rules.clone();
        record.varies_by_class = varies_by_class;
    };
    codec.objects.configure(&bucket, change).await?;
    let transition_default_minimum_object_size = smallest(varies_by_class);
    Ok(S3Response::new(PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size }))
}

pub(super) async fn delete_bucket_lifecycle(
    codec: &Codec,
    request: S3Request<DeleteBucketLifecycleInput>,
) -> Answer<DeleteBucketLifecycleOutput> {
    let bucket = admitted(&request)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.lifecycle.clear()).await?;
    Ok(S3Response::new(DeleteBucketLifecycleOutput {}))
}
