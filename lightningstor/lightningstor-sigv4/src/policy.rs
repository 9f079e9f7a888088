//! POST policies, which restrict a form's fields, file size and validity period ("POST policy" in the S3 API
//! reference).

use std::ops::RangeInclusive;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use serde_json::Value;
use time::OffsetDateTime;

use crate::{Code, Form, timestamp};

/// Fields that need no condition, in addition to those that start with `x-ignore-`.
const UNCONDITIONAL: [&str; 5] = ["x-amz-signature", "awsaccesskeyid", "signature", "policy", "file"];

/// An invalid policy, or a form that violates its policy.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The `policy` field is not Base64-encoded UTF-8.
    #[error("the policy is not Base64 of UTF-8")]
    Encoding,
    /// The policy is not a JSON object with exactly `expiration` and `conditions`.
    #[error("the policy is not a valid JSON policy document")]
    Document(#[source] serde_json::Error),
    /// The expiration is not in a format that S3 accepts.
    #[error("the policy's expiration is {found:?}; write it as 2015-12-30T12:00:00Z")]
    Expiration {
        /// The invalid value.
        found: String,
    },
    /// A condition is malformed or has an unknown operator.
    #[error(
        "{found} is not a valid condition; write {{\"field\": \"value\"}}, [\"eq\", \"$field\", \"value\"], \
         [\"starts-with\", \"$field\", \"value\"] or [\"content-length-range\", min, max]"
    )]
    Condition {
        /// The condition, as JSON.
        found: String,
    },
    /// The policy has expired.
    #[error("the policy expired at {}", timestamp::print(*at))]
    Expired {
        /// The expiry time.
        at: OffsetDateTime,
    },
    /// A field violates a condition or is missing.
    #[error("the form does not meet the condition {condition}")]
    Failed {
        /// The violated condition, as JSON.
        condition: String,
    },
    /// The form has a field that no condition covers.
    #[error("no condition of the policy names {field}")]
    Extra {
        /// The field's name.
        field: String,
    },
}

impl PolicyError {
    /// The S3 error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Expired { .. } | Self::Failed { .. } | Self::Extra { .. } => Code::AccessDenied,
            _ => Code::InvalidPolicyDocument,
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    expiration: String,
    conditions: Vec<Value>,
}

/// A policy condition. Field names include the leading `$`.
enum Condition {
    Equals { field: String, value: String },
    StartsWith { field: String, value: String },
    Length(RangeInclusive<u64>),
}

/// The limits of a policy that do not concern fields.
pub(crate) struct Limits {
    pub(crate) size_range: RangeInclusive<u64>,
    pub(crate) expires_at: OffsetDateTime,
}

/// Checks a form against its signed policy.
pub(crate) fn check(policy: &str, form: Form<'_>, now: OffsetDateTime) -> Result<Limits, PolicyError> {
    let text = STANDARD.decode(policy).ok().and_then(|text| String::from_utf8(text).ok());
    let text = to_standard_json(&text.ok_or(PolicyError::Encoding)?);
    let document: Document = serde_json::from_str(&text).map_err(PolicyError::Document)?;
    let expiration = timestamp::parse_expiration(&document.expiration);
    let at = expiration.ok_or(PolicyError::Expiration { found: document.expiration })?;
    if now >= at {
        return Err(PolicyError::Expired { at });
    }
    let mut covered_fields = Vec::new();
    let mut length = 0..=u64::MAX;
    for value in &document.conditions {
        let condition =
            Condition::parse(value).ok_or_else(|| PolicyError::Condition { found: value.to_string() })?;
        if !condition.is_met(form) {
            return Err(PolicyError::Failed { condition: value.to_string() });
        }
        match condition {
            Condition::Length(range) => {
                length = *length.start().max(range.start())..=*length.end().min(range.end())
            }
            Condition::Equals { field, .. } | Condition::StartsWith { field, .. } => {
                covered_fields.push(field)
            }
        }
    }
    check_coverage(form, &covered_fields)?;
    Ok(Limits { size_range: length, expires_at: at })
}

/// Every field must be covered by a condition. So must the bucket, or the policy would be valid for all
/// buckets.
fn check_coverage(form: Form<'_>, covered_fields: &[String]) -> Result<(), PolicyError> {
    let is_exempt = |name: &str| {
        let ignored = name.get(..9).is_some_and(|start| start.eq_ignore_ascii_case("x-ignore-"));
        ignored || UNCONDITIONAL.iter().any(|other| other.eq_ignore_ascii_case(name))
    };
    let is_covered = |name: &str| {
        covered_fields
            .iter()
            .any(|field| field.get(1..).is_some_and(|field| field.eq_ignore_ascii_case(name)))
    };
    let mut fields = form.fields.iter().map(|(name, _)| *name).chain(["bucket"]);
    match fields.find(|name| !is_exempt(name) && !is_covered(name)) {
        Some(field) => Err(PolicyError::Extra { field: field.to_owned() }),
        None => Ok(()),
    }
}

impl Condition {
    fn parse(value: &Value) -> Option<Self> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        if let Value::Object(pairs) = value {
            let (name, value) = pairs.iter().next().filter(|_| pairs.len() == 1)?;
            return Some(Self::Equals { field: format!("${name}"), value: text(value)? });
        }
        let [operator, first, second] = value.as_array()?.as_slice() else { return None };
        match operator.as_str()?.to_ascii_lowercase().as_str() {
            "eq" => Some(Self::Equals { field: text(first)?, value: text(second)? }),
            "starts-with" => Some(Self::StartsWith { field: text(first)?, value: text(second)? }),
            "content-length-range" => Some(Self::Length(parse_size(first)?..=parse_size(second)?)),
            _ => None,
        }
    }

    /// The field must be present, and all of its values must match.
    fn is_met(&self, form: Form<'_>) -> bool {
        match self {
            Self::Length(_) => true,
            Self::Equals { field, value } => all_values_match(form, field, |found| found == value),
            // Each type in a comma-separated list must match.
            Self::StartsWith { field, value } if field.eq_ignore_ascii_case("$content-type") => {
                all_values_match(form, field, |found| {
                    found.split(',').all(|part| part.trim_start().starts_with(value))
                })
            }
            Self::StartsWith { field, value } => {
                all_values_match(form, field, |found| found.starts_with(value))
            }
        }
    }
}

fn all_values_match(form: Form<'_>, field: &str, predicate: impl Fn(&str) -> bool) -> bool {
    let Some(name) = field.strip_prefix('$') else { return false };
    let bucket = name.eq_ignore_ascii_case("bucket").then_some(form.bucket);
    let mut values = bucket.into_iter().chain(form.values(name)).peekable();
    values.peek().is_some() && values.all(predicate)
}

/// S3 also accepts quoted numbers.
fn parse_size(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// Policies may escape a dollar sign and a vertical tab ("Character escaping"), for which JSON has no
/// escapes.
fn to_standard_json(policy: &str) -> String {
    let mut text = String::with_capacity(policy.len());
    let mut rest = policy.chars();
    while let Some(character) = rest.next() {
        match (character, if character == '\\' { rest.next() } else { None }) {
            (_, Some('$')) => text.push('$'),
            (_, Some('v')) => text.push_str("\\u000b"),
            (_, escaped) => text.extend([Some(character), escaped].into_iter().flatten()),
        }
    }
    text
}
