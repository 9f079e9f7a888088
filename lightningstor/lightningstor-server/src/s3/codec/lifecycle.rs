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

use super::{
    Codec, OperationResult, authorized_bucket, documents, invalid, not_configured, tags, times::timestamp,
    unsupported_feature,
};
use crate::{
    clock::DAY_MS,
    metadata::records::BucketRecord,
    rules::{
        lifecycle::{self, Expiry, Filter, Noncurrent, Rule},
        tags::OBJECT_TAGS_MAX,
    },
};

/// The maximum length of a rule ID, as in AWS.
const ID_BYTES_MAX: usize = 255;

fn parse_configuration(configuration: Option<BucketLifecycleConfiguration>) -> S3Result<Vec<Rule>> {
    let rules = configuration.map(|configuration| configuration.rules).unwrap_or_default();
    if rules.is_empty() || rules.len() > lifecycle::RULES_MAX {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    let rules: Vec<Rule> = rules.into_iter().map(parse_rule).collect::<S3Result<_>>()?;
    let is_duplicate = |(index, rule): (usize, &Rule)| rules[..index].iter().any(|other| other.id == rule.id);
    match rules.iter().enumerate().any(is_duplicate) {
        true => Err(S3Error::with_message(S3ErrorCode::InvalidArgument, "Rule ID must be unique")),
        false => Ok(rules),
    }
}

/// Validates that an optional number is at least 1. `element` names it in the error.
fn positive(days: Option<i32>, element: &str) -> S3Result<Option<u32>> {
    let not_positive = || {
        let message = format!("{element} must be a positive integer");
        S3Error::with_message(S3ErrorCode::InvalidArgument, message)
    };
    days.map(|days| u32::try_from(days).ok().filter(|days| *days > 0).ok_or_else(not_positive)).transpose()
}

fn parse_rule(rule: LifecycleRule) -> S3Result<Rule> {
    let is_enabled = match rule.status.as_str() {
        ExpirationStatus::ENABLED => true,
        ExpirationStatus::DISABLED => false,
        _ => return Err(S3Error::new(S3ErrorCode::MalformedXML)),
    };
    if rule.id.as_ref().is_some_and(|id| id.len() > ID_BYTES_MAX) {
        let message = "ID length should not exceed allowed limit of 255";
        return Err(S3Error::with_message(S3ErrorCode::InvalidArgument, message));
    }
    unsupported_feature(&[(
        "a transition to another storage class",
        rule.transitions.is_some_and(|list| !list.is_empty())
            || rule.noncurrent_version_transitions.is_some_and(|list| !list.is_empty()),
    )])?;
    let has_legacy_prefix = rule.prefix.is_some();
    let filter = parse_filter(rule.prefix, rule.filter)?;
    let expiration = rule.expiration.unwrap_or_default();
    let expires = match (positive(expiration.days, "'Days' for Expiration action")?, expiration.date) {
        (Some(days), None) => Some(Expiry::Days(days)),
        (None, Some(date)) => Some(Expiry::UnixMs(unix_ms(date)?)),
        (None, None) => None,
        (Some(_), Some(_)) => return Err(S3Error::new(S3ErrorCode::MalformedXML)),
    };
    let noncurrent = rule.noncurrent_version_expiration.map(|action| {
        // Without either limit, the action would expire every noncurrent version.
        if action.noncurrent_days.or(action.newer_noncurrent_versions).is_none() {
            return Err(S3Error::new(S3ErrorCode::MalformedXML));
        }
        let days =
            positive(action.noncurrent_days, "'NoncurrentDays' for NoncurrentVersionExpiration action")?;
        let element = "'NewerNoncurrentVersions' for NoncurrentVersionExpiration action";
        let retained_versions = positive(action.newer_noncurrent_versions, element)?;
        Ok::<_, S3Error>(Noncurrent {
            days: days.unwrap_or_default(),
            kept: retained_versions.unwrap_or_default(),
        })
    });
    let upload = rule.abort_incomplete_multipart_upload.and_then(|upload| upload.days_after_initiation);
    let rule = Rule {
        // As in AWS, a missing rule ID is generated.
        id: rule.id.filter(|id| !id.is_empty()).unwrap_or_else(|| Uuid::now_v7().simple().to_string()),
        is_enabled,
        filter,
        has_legacy_prefix,
        expires,
        ends_markers: expiration.expired_object_delete_marker == Some(true),
        noncurrent: noncurrent.transpose()?,
        upload_days: positive(upload, "'DaysAfterInitiation' for AbortIncompleteMultipartUpload action")?,
    };
    // Multipart uploads and delete markers have no tags or size, so such a filter would not limit which of
    // them are removed.
    let filter_kind = match &rule.filter {
        Filter { tags, .. } if !tags.is_empty() => Some("Tags"),
        Filter { bytes_above: None, bytes_below: None, .. } => None,
        _ => Some("Object Size"),
    };
    if let Some(filter_kind) = filter_kind.filter(|_| rule.upload_days.is_some() || rule.ends_markers) {
        let element =
            if rule.ends_markers { "ExpiredObjectDeleteMarker" } else { "AbortIncompleteMultipartUpload" };
        let message = format!("{element} cannot be specified with {filter_kind}.");
        return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, message));
    }
    let has_action = rule.expires.is_some()
        || rule.ends_markers
        || rule.noncurrent.is_some()
        || rule.upload_days.is_some();
    match has_action {
        true => Ok(rule),
        false => Err(S3Error::with_message(
            S3ErrorCode::InvalidRequest,
            "At least one action needs to be specified in a rule",
        )),
    }
}

/// Parses the filter that selects a rule's objects. A rule without one matches every object, as in MinIO.
/// Two are rejected, because one would be ignored.
fn parse_filter(legacy_prefix: Option<String>, filter: Option<LifecycleRuleFilter>) -> S3Result<Filter> {
    let malformed = || {
        let message =
            "a rule cannot have both a Filter and a Prefix; And must be the only element of its Filter";
        S3Error::with_message(S3ErrorCode::MalformedXML, message)
    };
    let filter = match (legacy_prefix, filter) {
        (None, Some(filter)) => filter,
        (prefix, None) => LifecycleRuleFilter { prefix, ..LifecycleRuleFilter::default() },
        (Some(_), Some(_)) => return Err(malformed()),
    };
    let LifecycleRuleFilter { and, prefix, tag, object_size_greater_than, object_size_less_than } = filter;
    let tags = tag.map(|tag| vec![tag]);
    let top_level =
        LifecycleRuleAndOperator { prefix, tags, object_size_greater_than, object_size_less_than };
    let conditions = match and {
        None => top_level,
        Some(and) if top_level == LifecycleRuleAndOperator::default() => and,
        Some(_) => return Err(malformed()),
    };
    let bytes = |bytes: Option<i64>| {
        bytes.map(u64::try_from).transpose().map_err(|_negative| {
            S3Error::with_message(S3ErrorCode::InvalidArgument, "the size of an object cannot be negative")
        })
    };
    Ok(Filter {
        prefix: conditions.prefix.unwrap_or_default(),
        tags: tags::from_dto(conditions.tags.unwrap_or_default(), OBJECT_TAGS_MAX)?,
        bytes_above: bytes(conditions.object_size_greater_than)?,
        bytes_below: bytes(conditions.object_size_less_than)?,
    })
}

fn unix_ms(date: Timestamp) -> S3Result<u64> {
    let since_epoch = SystemTime::from(time::OffsetDateTime::from(date)).duration_since(UNIX_EPOCH);
    let ms = since_epoch.ok().and_then(|since_epoch| u64::try_from(since_epoch.as_millis()).ok());
    let ms = ms.filter(|ms| ms.is_multiple_of(DAY_MS));
    ms.ok_or_else(|| S3Error::with_message(S3ErrorCode::InvalidArgument, "'Date' must be at midnight GMT"))
}

fn rules_to_dto(rules: &[Rule]) -> Vec<LifecycleRule> {
    rules.iter().map(rule_to_dto).collect()
}

fn rule_to_dto(rule: &Rule) -> LifecycleRule {
    let count = |count: u32| i32::try_from(count).unwrap_or(i32::MAX);
    let status = if rule.is_enabled { ExpirationStatus::ENABLED } else { ExpirationStatus::DISABLED };
    let expiration = (rule.expires.is_some() || rule.ends_markers).then(|| LifecycleExpiration {
        days: match rule.expires {
            Some(Expiry::Days(days)) => Some(count(days)),
            _ => None,
        },
        date: match rule.expires {
            Some(Expiry::UnixMs(expiry_ms)) => Some(timestamp(expiry_ms)),
            _ => None,
        },
        expired_object_delete_marker: rule.ends_markers.then_some(true),
    });
    LifecycleRule {
        id: Some(rule.id.clone()),
        status: ExpirationStatus::from_static(status),
        filter: (!rule.has_legacy_prefix).then(|| filter_to_dto(&rule.filter)),
        expiration,
        noncurrent_version_expiration: rule.noncurrent.map(|action| NoncurrentVersionExpiration {
            noncurrent_days: (action.days > 0).then(|| count(action.days)),
            newer_noncurrent_versions: (action.kept > 0).then(|| count(action.kept)),
        }),
        abort_incomplete_multipart_upload: rule
            .upload_days
            .map(|days| AbortIncompleteMultipartUpload { days_after_initiation: Some(count(days)) }),
        noncurrent_version_transitions: None,
        prefix: rule.has_legacy_prefix.then(|| rule.filter.prefix.clone()),
        transitions: None,
    }
}

/// A single condition is written at the top level. Several are wrapped in `And`.
fn filter_to_dto(filter: &Filter) -> LifecycleRuleFilter {
    let bytes = |bytes: Option<u64>| bytes.and_then(|bytes| i64::try_from(bytes).ok());
    let above = bytes(filter.bytes_above);
    let below = bytes(filter.bytes_below);
    let prefix = Some(filter.prefix.clone());
    let mut tags = tags::to_dto(filter.tags.clone());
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

/// Terraform polls until it reads back the value that it set.
fn minimum_transition_size(varies_by_class: bool) -> Option<TransitionDefaultMinimumObjectSize> {
    Some(TransitionDefaultMinimumObjectSize::from_static(match varies_by_class {
        true => TransitionDefaultMinimumObjectSize::VARIES_BY_STORAGE_CLASS,
        false => TransitionDefaultMinimumObjectSize::ALL_STORAGE_CLASSES_128K,
    }))
}

pub(super) async fn get_bucket_lifecycle_configuration(
    _codec: &Codec,
    request: S3Request<GetBucketLifecycleConfigurationInput>,
) -> OperationResult<GetBucketLifecycleConfigurationOutput> {
    let record = authorized_bucket(&request)?.record;
    if record.lifecycle.is_empty() {
        return not_configured(S3ErrorCode::NoSuchLifecycleConfiguration);
    }
    let output = GetBucketLifecycleConfigurationOutput {
        rules: Some(rules_to_dto(&record.lifecycle)),
        transition_default_minimum_object_size: minimum_transition_size(record.varies_by_class),
    };
    documents::with_keys(S3Response::new(output), |output| output.rules = None)
}

pub(super) async fn put_bucket_lifecycle_configuration(
    codec: &Codec,
    request: S3Request<PutBucketLifecycleConfigurationInput>,
) -> OperationResult<PutBucketLifecycleConfigurationOutput> {
    let bucket = authorized_bucket(&request)?;
    let rules = parse_configuration(request.input.lifecycle_configuration)?;
    let minimum_size = request.input.transition_default_minimum_object_size.as_ref();
    let varies_by_class = match minimum_size.map(TransitionDefaultMinimumObjectSize::as_str) {
        None | Some(TransitionDefaultMinimumObjectSize::ALL_STORAGE_CLASSES_128K) => false,
        Some(TransitionDefaultMinimumObjectSize::VARIES_BY_STORAGE_CLASS) => true,
        Some(_) => return Err(invalid("x-amz-transition-default-minimum-object-size has an unknown value")),
    };
    let change = |record: &mut BucketRecord| {
        record.lifecycle = rules.clone();
        record.varies_by_class = varies_by_class;
    };
    codec.objects.configure(&bucket, change).await?;
    let transition_default_minimum_object_size = minimum_transition_size(varies_by_class);
    Ok(S3Response::new(PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size }))
}

pub(super) async fn delete_bucket_lifecycle(
    codec: &Codec,
    request: S3Request<DeleteBucketLifecycleInput>,
) -> OperationResult<DeleteBucketLifecycleOutput> {
    let bucket = authorized_bucket(&request)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.lifecycle.clear()).await?;
    Ok(S3Response::new(DeleteBucketLifecycleOutput {}))
}
