//! Maps internal errors to S3 error codes.

use std::sync::Arc;

use http::{Response, StatusCode};
use lightningstor_sigv4::{AuthError, BodyError, Code, v2::V2Error};
use metadata_store::StoreError;
use photon_runtime::errors::chain;
use s3s::{S3Error, S3ErrorCode};

use super::payload::PayloadError;
use crate::{
    accounting::{budgets::BudgetError, resource_counts::QuotaError},
    catalog::KeyError,
    commits::CommitError,
    objects::ObjectError,
    storage::{blocks::BlockError, data::ReceiveError},
};

fn with_code(code: Code, message: String) -> S3Error {
    let s3_code = S3ErrorCode::from_bytes(code.as_str().as_bytes()).unwrap_or(S3ErrorCode::InvalidRequest);
    let mut error = S3Error::with_message(s3_code, message);
    if let Ok(status) = StatusCode::from_u16(code.status()) {
        error.set_status_code(status);
    }
    error
}

pub(super) fn from_auth_error(error: AuthError) -> S3Error {
    with_code(error.code(), error.to_string())
}

pub(super) fn from_v2_error(error: V2Error) -> S3Error {
    with_code(error.code(), error.to_string())
}

pub(super) fn from_body_error(error: BodyError) -> S3Error {
    with_code(error.code(), error.to_string())
}

pub(super) fn from_payload_error(failure: &PayloadError) -> S3Error {
    match failure {
        PayloadError::Payload(error) => with_code(error.code(), error.to_string()),
        PayloadError::Connection(_) => {
            S3Error::with_message(S3ErrorCode::IncompleteBody, failure.to_string())
        }
        PayloadError::Idle => S3Error::with_message(S3ErrorCode::RequestTimeout, failure.to_string()),
    }
}

pub(super) fn from_key_error(error: KeyError) -> S3Error {
    match error {
        KeyError::Store(error) => from_store_error(&error),
        sealed @ KeyError::Decryption { .. } => internal(&sealed),
    }
}

/// After a transient store error the client may retry, whether or not the operation took effect.
fn from_store_error(error: &StoreError) -> S3Error {
    if matches!(error, StoreError::NoSpace { .. }) {
        return no_space(error);
    }
    match error.is_transient() {
        true => {
            tracing::warn!(error = %chain(error), "the metadata store is unavailable");
            S3Error::with_message(
                S3ErrorCode::ServiceUnavailable,
                "the metadata store is unavailable; try again",
            )
        }
        false => internal(error),
    }
}

fn no_space(error: &(dyn std::error::Error + 'static)) -> S3Error {
    tracing::warn!(error = %chain(error), "the storage is full");
    S3Error::with_message(
        S3ErrorCode::ServiceUnavailable,
        "the storage is full: delete objects, or ask an operator for more space",
    )
}

/// AWS has no such quotas, and so no error code for them. Status 403 keeps clients from retrying.
fn quota_exceeded(message: String) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom("QuotaExceeded".into()), message);
    error.set_status_code(StatusCode::FORBIDDEN);
    error
}

/// Logs the full error and returns a generic one for the client.
fn internal(error: &(dyn std::error::Error + 'static)) -> S3Error {
    tracing::error!(error = %chain(error), "a request failed");
    S3Error::with_message(S3ErrorCode::InternalError, "internal error; see the server log")
}

impl From<ObjectError> for S3Error {
    fn from(error: ObjectError) -> Self {
        let code = match &error {
            ObjectError::NoBucket(_) => S3ErrorCode::NoSuchBucket,
            ObjectError::BucketNameTaken(_) => S3ErrorCode::BucketAlreadyExists,
            ObjectError::Locked
            | ObjectError::ReservedKey
            | ObjectError::CustomerKeysBlocked
            | ObjectError::VersionsNotKept
            | ObjectError::PublicPolicy
            | ObjectError::PublicAcl
            | ObjectError::WrongKey => S3ErrorCode::AccessDenied,
            ObjectError::ObjectLockDisabled
            | ObjectError::NeedsKey
            | ObjectError::NotSealed
            | ObjectError::WrongSize { .. } => S3ErrorCode::InvalidRequest,
            ObjectError::WrongChecksum(_) => S3ErrorCode::BadDigest,
            ObjectError::Sealing(error) => return internal(error),
            ObjectError::ObjectLockEnabled
            | ObjectError::VersioningRequired
            | ObjectError::RollbackNeedsVersioning
            | ObjectError::WebhookInUse(_)
            | ObjectError::EventsPending => S3ErrorCode::InvalidBucketState,
            ObjectError::NotEmpty(_) => S3ErrorCode::BucketNotEmpty,
            ObjectError::InvalidVersion | ObjectError::Subscription(_) => S3ErrorCode::InvalidArgument,
            ObjectError::HasAcl => {
                return bad_request("InvalidBucketAclWithObjectOwnership", error.to_string());
            }
            ObjectError::AclsDisabled => {
                return bad_request("AccessControlListNotSupported", error.to_string());
            }
            ObjectError::NoObject => S3ErrorCode::NoSuchKey,
            ObjectError::NoVersion => S3ErrorCode::NoSuchVersion,
            ObjectError::DeleteMarker => S3ErrorCode::MethodNotAllowed,
            ObjectError::PreconditionFailed => S3ErrorCode::PreconditionFailed,
            ObjectError::Contended
            | ObjectError::EventQueueFull
            | ObjectError::Commit(CommitError::OverBudget(BudgetError::Requests)) => S3ErrorCode::SlowDown,
            ObjectError::ClaimLost => S3ErrorCode::RequestTimeout,
            ObjectError::NoUpload => S3ErrorCode::NoSuchUpload,
            ObjectError::WrongPart(_) => S3ErrorCode::InvalidPart,
            ObjectError::NoParts => S3ErrorCode::MalformedXML,
            ObjectError::PartOrder => S3ErrorCode::InvalidPartOrder,
            ObjectError::SmallPart(_) => S3ErrorCode::EntityTooSmall,
            ObjectError::QuotaExceeded(..)
            | ObjectError::Commit(CommitError::Full(_) | CommitError::OverBudget(_)) => {
                return quota_exceeded(error.to_string());
            }
            ObjectError::Commit(CommitError::ProjectLimit(QuotaError::TooMany { .. })) => {
                S3ErrorCode::TooManyBuckets
            }
            ObjectError::Commit(CommitError::ProjectLimit(_)) => S3ErrorCode::AccessDenied,
            ObjectError::Store(error) => return from_store_error(error),
            ObjectError::Commit(CommitError::Store(error)) => return from_store_error(error),
            ObjectError::Commit(CommitError::Conflict(_)) => S3ErrorCode::OperationAborted,
        };
        Self::with_message(code, error.to_string())
    }
}

impl<E: std::error::Error + Send + Sync + 'static> From<ReceiveError<E>> for S3Error {
    fn from(error: ReceiveError<E>) -> Self {
        match error {
            // The payload verifier has the specific cause.
            ReceiveError::Sender(_) => Self::new(S3ErrorCode::IncompleteBody),
            ReceiveError::Commit(error) => ObjectError::Commit(error).into(),
            ReceiveError::Storage(error @ BlockError::Full) => no_space(&error),
            ReceiveError::Storage(error) => {
                tracing::error!(error = %chain(&error), "could not store data");
                Self::with_message(S3ErrorCode::ServiceUnavailable, "could not store the data; try again")
            }
        }
    }
}

/// The error for an object whose first chunk cannot be read.
pub(super) fn unreadable(error: BlockError) -> S3Error {
    let message = "the object's data cannot be read; an operator can diagnose it with: photon storage doctor";
    let mut s3_error = S3Error::with_message(S3ErrorCode::ServiceUnavailable, message);
    s3_error.set_source(Box::new(log_stream_error(error)));
    s3_error
}

/// Logs a read error in an object's data stream. The client only sees a truncated response.
pub(super) fn log_stream_error(error: BlockError) -> Arc<BlockError> {
    tracing::error!(error = %chain(&error), "an object cannot be read");
    Arc::new(error)
}

/// A 400 error with a code that `s3s` does not define.
pub(super) fn bad_request(code: &'static str, message: impl Into<String>) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message.into());
    error.set_status_code(StatusCode::BAD_REQUEST);
    error
}

/// Adds the request ID to an error document, and a message if it has none. Works on the serialized body
/// because `s3s` generates some errors itself.
pub(super) fn add_request_id(response: &mut Response<s3s::Body>, id: &str) {
    if !response.status().is_success()
        && let Some(document) = response.body().bytes()
        && let Some(unclosed) = document.strip_suffix(b"</Error>")
    {
        let has_message = unclosed.windows(9).any(|tag| tag == b"<Message>");
        let reason = response.status().canonical_reason().filter(|_| !has_message);
        let message = reason.map(|reason| format!("<Message>{reason}</Message>")).unwrap_or_default();
        let rest = format!("{message}<RequestId>{id}</RequestId></Error>");
        *response.body_mut() = [unclosed, rest.as_bytes()].concat().into();
    }
}
