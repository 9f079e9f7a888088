//! Errors of POST uploads, with S3's codes.

use std::sync::Arc;

use http::StatusCode;
use lightningstor_sigv4::FORM_BYTES_MAX;
use s3s::{S3Error, S3ErrorCode};

use super::FIELDS_MAX;

/// The reason why a form upload was rejected.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum FormError {
    #[error("the Content-Type has no boundary of 1 to 70 characters")]
    Boundary,
    #[error("a form part has no field name, or its headers exceed 4 KiB")]
    PartHeaders,
    #[error("the form is not UTF-8")]
    NotUtf8,
    #[error("the form ends before its last boundary")]
    Truncated,
    #[error("could not read the form")]
    Transport(#[source] Arc<dyn std::error::Error + Send + Sync>),
    /// Usually caused by a file field that is not named `file`.
    #[error("the form exceeds {FIELDS_MAX} fields or {FORM_BYTES_MAX} bytes before the file")]
    FieldsTooLarge,
    #[error("the form has no field called file")]
    NoFile,
    #[error("the form has no field called key before the file, or it is empty")]
    NoKey,
    #[error("the field {0} appears more than once")]
    DuplicateField(String),
    #[error("the field {0} is not a valid header")]
    InvalidField(String),
    #[error("the field tagging must be a Tagging XML document without CDATA")]
    Tagging,
    #[error("the file has more than {bytes_max} bytes")]
    TooLarge { bytes_max: u64 },
    #[error("the file has {bytes} bytes; the minimum is {bytes_min}")]
    TooSmall { bytes: u64, bytes_min: u64 },
}

impl From<FormError> for S3Error {
    fn from(error: FormError) -> Self {
        let code = match error {
            FormError::Boundary | FormError::PartHeaders | FormError::NotUtf8 | FormError::Truncated => {
                S3ErrorCode::MalformedPOSTRequest
            }
            FormError::Transport(_) => S3ErrorCode::IncompleteBody,
            FormError::FieldsTooLarge => S3ErrorCode::Custom("MaxPostPreDataLengthExceeded".into()),
            FormError::NoFile
            | FormError::NoKey
            | FormError::DuplicateField(_)
            | FormError::InvalidField(_) => S3ErrorCode::InvalidArgument,
            FormError::Tagging => S3ErrorCode::MalformedXML,
            FormError::TooLarge { .. } => S3ErrorCode::EntityTooLarge,
            FormError::TooSmall { .. } => S3ErrorCode::EntityTooSmall,
        };
        let mut s3_error = Self::with_message(code, error.to_string());
        s3_error.set_status_code(StatusCode::BAD_REQUEST);
        s3_error
    }
}
