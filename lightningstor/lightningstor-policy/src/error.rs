//! Policy parse errors, each with its location and the expected value.

use std::fmt::Display;

use crate::policy::{POLICY_BYTES_MAX, TEXT_BYTES_MAX};

/// An invalid bucket policy (S3's `MalformedPolicy`). It displays as one sentence for the policy's author.
#[derive(Debug, thiserror::Error)]
#[error("{} {fault}", if place.is_empty() { "the policy" } else { place.as_str() })]
pub struct PolicyError {
    /// The path of the invalid element, such as `Statement[0].Action[1]`. Empty for the whole document.
    place: String,
    fault: PolicyErrorKind,
}

/// The problem with an element. Each message continues a sentence that starts with the element's path.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PolicyErrorKind {
    #[error("has more than {POLICY_BYTES_MAX} bytes, or with its white space more than {TEXT_BYTES_MAX}")]
    Size,
    #[error("cannot be read: {0}")]
    Json(serde_json::Error),
    #[error("must be {0}")]
    Type(&'static str),
    #[error("is missing")]
    Missing,
    #[error("is empty")]
    Empty,
    #[error("is unknown; expected {}", .known.join(", "))]
    Unknown { known: &'static [&'static str] },
    #[error("cannot be combined with {other}")]
    Conflicting { other: &'static str },
    #[error("is {found:?}; write \"2012-10-17\"")]
    Version { found: String },
    #[error("is {found:?}; write \"Allow\" or \"Deny\"")]
    Effect { found: String },
    #[error(
        "is {found:?}; write \"*\", an account's 12 digits, or arn:aws:iam::123456789012:user/ and the name of an access key"
    )]
    Principal { found: String },
    #[error("would allow everyone else; list the allowed callers in Principal")]
    AllowWithNotPrincipal,
    #[error("is {found:?}, which is not a bucket or object action; write one such as \"s3:GetObject\"")]
    Action { found: String },
    #[error(
        "contains {action:?}, which applies to none of the resources; buckets are named without a slash, their objects with one"
    )]
    InapplicableAction { action: String },
    #[error(
        "is {found:?}; write \"arn:aws:s3:::{bucket}\" for the bucket, or \"arn:aws:s3:::{bucket}/*\" for its objects"
    )]
    Resource { found: String, bucket: String },
    #[error("is not a condition operator; write one such as \"StringEquals\"")]
    Operator,
    #[error("is not an S3 condition key; write one such as \"aws:SourceIp\" or \"s3:prefix\"")]
    Key,
    #[error("is {found:?}; write {expected}")]
    Value { found: String, expected: &'static str },
    #[error(
        "has a variable {found:?}; write one such as \"${{aws:username}}\" or \"${{aws:username, 'nobody'}}\""
    )]
    Variable { found: String },
}

impl From<PolicyErrorKind> for PolicyError {
    fn from(fault: PolicyErrorKind) -> Self {
        Self { place: String::new(), fault }
    }
}

/// Prepends path segments to an error as it propagates.
pub(crate) trait WithPath<T> {
    /// `segment` is an element name, or a list index such as `[0]`.
    fn at(self, segment: impl Display) -> Result<T, PolicyError>;
}

impl<T, E: Into<PolicyError>> WithPath<T> for Result<T, E> {
    fn at(self, segment: impl Display) -> Result<T, PolicyError> {
        self.map_err(|error| {
            let PolicyError { place: inner, fault } = error.into();
            let dot = if inner.is_empty() || inner.starts_with('[') { "" } else { "." };
            PolicyError { place: format!("{segment}{dot}{inner}"), fault }
        })
    }
}
