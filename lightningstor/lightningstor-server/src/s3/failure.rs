//! S3's error codes for what went wrong.

use std::sync::Arc;

use http::{Response, StatusCode};
use lightningstor_sigv4::{AuthError, BodyError, Code};
use metadata_store::StoreError;
use photon_runtime::errors::chain;
use s3s::{S3Error, S3ErrorCode};

use super::payload::Broken;
use crate::{
    blocks::BlockError, budgets::BudgetError, catalog::KeyError, commits::Refused, data::ArrivalError,
    objects::ObjectError, quota_usage::QuotaError,
};

fn coded(code: Code, words: String) -> S3Error {
    let known = S3ErrorCode::from_bytes(code.as_str().as_bytes()).unwrap_or(S3ErrorCode::InvalidRequest);
    let mut error = S3Error::with_message(known, words);
    if let Ok(status) = StatusCode::from_u16(code.status()) {
        error.set_status_code(status);
    }
    error
}

pub(super) fn of_signature(error: AuthError) -> S3Error {
    coded(error.code(), error.to_string())
}

pub(super) fn of_body(error: BodyError) -> S3Error {
    coded(error.code(), error.to_string())
}

pub(super) fn of_payload(broken: &Broken) -> S3Error {
    match broken {
        Broken::Payload(error) => coded(error.code(), error.to_string()),
        Broken::Connection(_) => S3Error::with_message(S3ErrorCode::IncompleteBody, broken.to_string()),
        Broken::Idle => S3Error::with_message(S3ErrorCode::RequestTimeout, broken.to_string()),
    }
}

pub(super) fn of_key(error: KeyError) -> S3Error {
    match error {
        KeyError::Store(error) => of_store(&error),
        sealed @ KeyError::Sealed { .. } => internal(&sealed),
    }
}

/// It did not happen, or may have: either way the client may ask again.
fn of_store(error: &StoreError) -> S3Error {
    if matches!(error, StoreError::NoSpace { .. }) {
        return no_space(error);
    }
    match error.is_passing() {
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

/// AWS has no quotas of this kind, and so no code for it. With this status, clients do not try again.
fn full(words: String) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom("QuotaExceeded".into()), words);
    error.set_status_code(StatusCode::FORBIDDEN);
    error
}

/// What only the log tells whole.
fn internal(error: &(dyn std::error::Error + 'static)) -> S3Error {
    tracing::error!(error = %chain(error), "a request failed");
    S3Error::with_message(S3ErrorCode::InternalError, "internal error; see the server log")
}

impl From<ObjectError> for S3Error {
    fn from(error: ObjectError) -> Self {
        let code = match &error {
            ObjectError::NoBucket(_) => S3ErrorCode::NoSuchBucket,
            ObjectError::Taken(_) => S3ErrorCode::BucketAlreadyExists,
            ObjectError::Locked
            | ObjectError::ReservedKey
            | ObjectError::PublicPolicy
            | ObjectError::PublicAcl
            | ObjectError::WrongKey => S3ErrorCode::AccessDenied,
            ObjectError::NoLocks
            | ObjectError::NeedsKey
            | ObjectError::NotSealed
            | ObjectError::WrongSize { .. } => S3ErrorCode::InvalidRequest,
            ObjectError::WrongChecksum(_) => S3ErrorCode::BadDigest,
            ObjectError::Sealing(error) => return internal(error),
            ObjectError::Locks | ObjectError::NoVersions => S3ErrorCode::InvalidBucketState,
            ObjectError::NotEmpty(_) => S3ErrorCode::BucketNotEmpty,
            ObjectError::InvalidVersion => S3ErrorCode::InvalidArgument,
            ObjectError::HasAcl => {
                return bad_request("InvalidBucketAclWithObjectOwnership", error.to_string());
            }
            ObjectError::AclsDisabled => {
                return bad_request("AccessControlListNotSupported", error.to_string());
            }
            ObjectError::NoObject => S3ErrorCode::NoSuchKey,
            ObjectError::NoVersion => S3ErrorCode::NoSuchVersion,
            ObjectError::Marker => S3ErrorCode::MethodNotAllowed,
            ObjectError::Condition => S3ErrorCode::PreconditionFailed,
            ObjectError::Contended | ObjectError::Refused(Refused::OverBudget(BudgetError::Requests)) => {
                S3ErrorCode::SlowDown
            }
            ObjectError::TooLate => S3ErrorCode::RequestTimeout,
            ObjectError::NoUpload => S3ErrorCode::NoSuchUpload,
            ObjectError::WrongPart(_) => S3ErrorCode::InvalidPart,
            ObjectError::NoParts => S3ErrorCode::MalformedXML,
            ObjectError::PartOrder => S3ErrorCode::InvalidPartOrder,
            ObjectError::SmallPart(_) => S3ErrorCode::EntityTooSmall,
            ObjectError::Full(..) | ObjectError::Refused(Refused::Full(_) | Refused::OverBudget(_)) => {
                return full(error.to_string());
            }
            ObjectError::Refused(Refused::Withheld(QuotaError::TooMany { .. })) => {
                S3ErrorCode::TooManyBuckets
            }
            ObjectError::Refused(Refused::Withheld(_)) => S3ErrorCode::AccessDenied,
            ObjectError::Store(error) => return of_store(error),
            ObjectError::Refused(Refused::Store(error)) => return of_store(error),
            ObjectError::Refused(Refused::Conflict(_)) => S3ErrorCode::OperationAborted,
        };
        Self::with_message(code, error.to_string())
    }
}

impl<E: std::error::Error + Send + Sync + 'static> From<ArrivalError<E>> for S3Error {
    fn from(error: ArrivalError<E>) -> Self {
        match error {
            // What was wrong with it is known to whoever has checked it.
            ArrivalError::Sender(_) => Self::new(S3ErrorCode::IncompleteBody),
            ArrivalError::Refused(refused) => ObjectError::Refused(refused).into(),
            ArrivalError::Kept(error @ BlockError::Full) => no_space(&error),
            ArrivalError::Kept(error) => {
                tracing::error!(error = %chain(&error), "could not store data");
                Self::with_message(S3ErrorCode::ServiceUnavailable, "could not store the data; try again")
            }
        }
    }
}

/// The answer when not even the first bytes of an object can be read.
pub(super) fn unreadable(error: BlockError) -> S3Error {
    let words = "the object's data cannot be read; an operator can diagnose it with: photon storage doctor";
    let mut answer = S3Error::with_message(S3ErrorCode::ServiceUnavailable, words);
    answer.set_source(Box::new(of_data(error)));
    answer
}

/// An error of a stream that has begun; the client sees that it is cut.
pub(super) fn of_data(error: BlockError) -> Arc<BlockError> {
    tracing::error!(error = %chain(&error), "an object cannot be read");
    Arc::new(error)
}

/// An error with status 400 whose code the codec does not know.
pub(super) fn bad_request(code: &'static str, message: impl Into<String>) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message.into());
    error.set_status_code(StatusCode::BAD_REQUEST);
    error
}

/// Adds the request ID to an error document, and a message if it has none. The codec writes some of them itself.
pub(super) fn add_request_id(response: &mut Response<s3s::Body>, id: &str) {
    if !response.status().is_success()
        && let Some(document) = response.body().bytes()
        && let Some(open) = document.strip_suffix(b"</Error>")
    {
        let has_message = open.windows(9).any(|tag| tag == b"<Message>");
        let reason = response.status().canonical_reason().filter(|_| !has_message);
        let message = reason.map(|reason| format!("<Message>{reason}</Message>")).unwrap_or_default();
        let rest = format!("{message}<RequestId>{id}</RequestId></Error>");
        *response.body_mut() = [open, rest.as_bytes()].concat().into();
    }
}
