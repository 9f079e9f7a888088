//! Errors of POST uploads, with S3's codes.

use std::sync::Arc;

use http::StatusCode;
use lightningstor_sigv4::FORM_BYTES_MAX;
use s3s::{S3Error, S3ErrorCode};

use super::FIELDS_MAX;

/// Why nothing of a form is stored. Clones are of the same error.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum FormError {
    #[error("the Content-Type has no boundary of 1 to 70 characters")]
    Boundary,
    #[error("a form part has no field name, or its headers exceed 4 KiB")]
    Head,
    #[error("the form is not UTF-8")]
    Text,
    #[error("the form ends before its last boundary")]
    Cut,
    #[error("the form did not arrive")]
    Sender(#[source] Arc<dyn std::error::Error + Send + Sync>),
    /// Mostly a file whose field is called otherwise.
    #[error("the form exceeds {FIELDS_MAX} fields or {FORM_BYTES_MAX} bytes before the file")]
    Fields,
    #[error("the form has no field called file")]
    NoFile,
    #[error("the form has no field called key before the file, or it is empty")]
    NoKey,
    #[error("the field {0} appears more than once")]
    Twice(String),
    #[error("the field {0} is not a valid header")]
    Value(String),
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
            FormError::Boundary | FormError::Head | FormError::Text | FormError::Cut => {
                S3ErrorCode::MalformedPOSTRequest
            }
            FormError::Sender(_) => S3ErrorCode::IncompleteBody,
            FormError::Fields => S3ErrorCode::Custom("MaxPostPreDataLengthExceeded".into()),
            FormError::NoFile | FormError::NoKey | FormError::Twice(_) | FormError::Value(_) => {
                S3ErrorCode::InvalidArgument
            }
            FormError::Tagging => S3ErrorCode::MalformedXML,
            FormError::TooLarge { .. } => S3ErrorCode::EntityTooLarge,
            FormError::TooSmall { .. } => S3ErrorCode::EntityTooSmall,
        };
        let mut refused = Self::with_message(code, error.to_string());
        refused.set_status_code(StatusCode::BAD_REQUEST);
        refused
    }
}
