//! The policy of a form: what its fields may hold, how large the file may be, and for how long ("POST policy" in the S3 API
//! reference).

use std::ops::RangeInclusive;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use serde_json::Value;
use time::OffsetDateTime;

use crate::{Code, Form, timestamp};

/// Fields that no condition has to name, beside those that begin with `x-ignore-`.
const UNCONDITIONAL: [&str; 3] = ["x-amz-signature", "policy", "file"];

/// Why a form is not what its policy allows.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The field holds something else.
    #[error("the policy is not Base64 of UTF-8")]
    Encoding,
    /// It holds something else than `expiration` and `conditions`.
    #[error("the policy is not a valid JSON policy document")]
    Document(#[source] serde_json::Error),
    /// A time that S3 does not read.
    #[error("the policy's expiration is {found:?}; write it as 2015-12-30T12:00:00Z")]
    Expiration {
        /// What stands there.
        found: String,
    },
    /// No condition that there is.
    #[error(
        "{found} is no condition; write {{\"field\": \"value\"}}, [\"eq\", \"$field\", \"value\"], \
         [\"starts-with\", \"$field\", \"value\"] or [\"content-length-range\", min, max]"
    )]
    Condition {
        /// As JSON.
        found: String,
    },
    /// Too late.
    #[error("the policy expired at {}", timestamp::print(*at))]
    Expired {
        /// The last moment of its life.
        at: OffsetDateTime,
    },
    /// A field holds something else, or is missing.
    #[error("the form does not meet the condition {condition}")]
    Failed {
        /// As JSON.
        condition: String,
    },
    /// A field that who signed did not think of.
    #[error("no condition of the policy names {field}")]
    Extra {
        /// As it arrived.
        field: String,
    },
}

impl PolicyError {
    /// S3's code for it.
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

/// What a field must hold. Its name has the `$` that policies write before it.
enum Condition {
    Equals { field: String, value: String },
    StartsWith { field: String, value: String },
    Length(RangeInclusive<u64>),
}

/// Checks a form against the policy that was signed with it. Gives the bytes that the file may have.
pub(crate) fn check(
    policy: &str,
    form: Form<'_>,
    now: OffsetDateTime,
) -> Result<RangeInclusive<u64>, PolicyError> {
    let text = STANDARD.decode(policy).ok().and_then(|text| String::from_utf8(text).ok());
    let text = json(&text.ok_or(PolicyError::Encoding)?);
    let document: Document = serde_json::from_str(&text).map_err(PolicyError::Document)?;
    let expiration = timestamp::parse_expiration(&document.expiration);
    let at = expiration.ok_or(PolicyError::Expiration { found: document.expiration })?;
    if now >= at {
        return Err(PolicyError::Expired { at });
    }
    let mut named = Vec::new();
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
            Condition::Equals { field, .. } | Condition::StartsWith { field, .. } => named.push(field),
        }
    }
    covered(form, &named)?;
    Ok(length)
}

/// Every field must be named by a condition, and the bucket, without which a policy would be good for all of them.
fn covered(form: Form<'_>, named: &[String]) -> Result<(), PolicyError> {
    let free = |name: &str| {
        let ignored = name.get(..9).is_some_and(|start| start.eq_ignore_ascii_case("x-ignore-"));
        ignored || UNCONDITIONAL.iter().any(|other| other.eq_ignore_ascii_case(name))
    };
    let is_named = |name: &str| {
        named.iter().any(|field| field.get(1..).is_some_and(|field| field.eq_ignore_ascii_case(name)))
    };
    let mut fields = form.fields.iter().map(|(name, _)| *name).chain(["bucket"]);
    match fields.find(|name| !free(name) && !is_named(name)) {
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
            "content-length-range" => Some(Self::Length(bytes(first)?..=bytes(second)?)),
            _ => None,
        }
    }

    /// Each value of a field must be right, and there must be one.
    fn is_met(&self, form: Form<'_>) -> bool {
        match self {
            Self::Length(_) => true,
            Self::Equals { field, value } => all(form, field, |found| found == value),
            // Several types in one value are each looked at.
            Self::StartsWith { field, value } if field.eq_ignore_ascii_case("$content-type") => {
                all(form, field, |found| found.split(',').all(|part| part.trim_start().starts_with(value)))
            }
            Self::StartsWith { field, value } => all(form, field, |found| found.starts_with(value)),
        }
    }
}

fn all(form: Form<'_>, field: &str, is_right: impl Fn(&str) -> bool) -> bool {
    let Some(name) = field.strip_prefix('$') else { return false };
    let bucket = Some(form.bucket).filter(|_| name.eq_ignore_ascii_case("bucket"));
    let mut values = bucket.into_iter().chain(form.values(name)).peekable();
    values.peek().is_some() && values.all(is_right)
}

/// S3 takes numbers in quotes as well.
fn bytes(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// Policies may escape a dollar sign and a vertical tab ("Character escaping"), for which JSON has no escapes.
fn json(policy: &str) -> String {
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
