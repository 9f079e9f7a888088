//! S3 client errors, classified as retryable or final.

use std::io;

use http::StatusCode;

use crate::{STALL_TIMEOUT, xml::Element};

/// Error codes that are retryable regardless of the HTTP status.
const RETRYABLE_CODES: [&str; 3] = ["OperationAborted", "RequestTimeout", "SlowDown"];

/// A request failed.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    /// The server returned an error response.
    #[error("{message} ({code})")]
    Refused {
        /// The HTTP status.
        status: StatusCode,
        /// The S3 error code.
        code: String,
        /// A human-readable description.
        message: String,
    },
    /// The connection could not be established or was lost.
    #[error("{at} is unreachable: {why}")]
    Unreached {
        /// The endpoint.
        at: String,
        /// The connection error.
        why: String,
        /// Whether the client has received a response before.
        is_known: bool,
    },
    /// The request timed out because no data was transferred.
    #[error("{at} timed out after {} s", STALL_TIMEOUT.as_secs())]
    Silent {
        /// The endpoint.
        at: String,
    },
    /// The request was redirected. The next attempt uses the new endpoint.
    #[error("too many redirects")]
    Elsewhere,
    /// Reading the response body failed.
    #[error("the response was interrupted")]
    Broken(#[source] io::Error),
    /// The data does not match its checksum.
    #[error("the data was corrupted in transit")]
    Changed,
    /// The response is not valid S3.
    #[error("invalid response: {0}")]
    Strange(String),
    /// Reading the local data failed.
    #[error("the data cannot be read")]
    Unread(#[source] io::Error),
}

impl S3Error {
    /// Builds an error from a response's status and XML body. The body is empty for `HEAD`.
    pub(crate) fn from_response(status: StatusCode, document: &Element) -> Self {
        let or_fallback =
            |text: &str, fallback: &str| if text.is_empty() { fallback } else { text }.to_owned();
        let code = match status {
            StatusCode::NOT_FOUND => "NotFound",
            StatusCode::FORBIDDEN => "AccessDenied",
            StatusCode::PRECONDITION_FAILED => "PreconditionFailed",
            _ => status.as_str(),
        };
        let reason = status.canonical_reason().unwrap_or("request rejected");
        let code = or_fallback(document.child_text("Code"), code);
        let message = or_fallback(document.child_text("Message"), reason);
        Self::Refused { status, code, message }
    }

    /// Whether the same request may succeed later.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Refused { status, code, .. } => {
                let is_unimplemented = *status == StatusCode::NOT_IMPLEMENTED;
                let is_retryable = status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS;
                RETRYABLE_CODES.contains(&code.as_str()) || (is_retryable && !is_unimplemented)
            }
            Self::Unreached { is_known, .. } => *is_known,
            Self::Silent { .. } | Self::Broken(_) | Self::Changed | Self::Elsewhere => true,
            Self::Strange(_) | Self::Unread(_) => false,
        }
    }

    /// The HTTP status, if the server returned an error response.
    pub fn status(&self) -> Option<StatusCode> {
        if let Self::Refused { status, .. } = self { Some(*status) } else { None }
    }

    /// The S3 error code, or an empty string if there was no error response.
    pub fn code(&self) -> &str {
        if let Self::Refused { code, .. } = self { code } else { "" }
    }

    /// Whether the status is 404 Not Found.
    pub fn is_missing(&self) -> bool {
        self.status() == Some(StatusCode::NOT_FOUND)
    }

    /// Whether the server does not support the operation.
    pub fn is_unsupported(&self) -> bool {
        matches!(self.status(), Some(StatusCode::NOT_IMPLEMENTED | StatusCode::METHOD_NOT_ALLOWED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_response(status: u16, document: &str) -> S3Error {
        S3Error::from_response(
            StatusCode::from_u16(status).unwrap(),
            &Element::parse(document).unwrap_or_default(),
        )
    }

    #[test]
    fn display_shows_message_and_code() {
        let full = "<Error><Code>NoSuchBucket</Code><Message>There is none</Message></Error>";
        assert_eq!(error_response(404, full).to_string(), "There is none (NoSuchBucket)");
        assert_eq!(error_response(404, "").to_string(), "Not Found (NotFound)");
        assert_eq!(error_response(400, "<html/>").to_string(), "Bad Request (400)");
    }

    #[test]
    fn only_transient_errors_are_retryable() {
        for (status, code, is_retryable) in [
            (503, "SlowDown", true),
            (500, "InternalError", true),
            (400, "RequestTimeout", true),
            (409, "OperationAborted", true),
            (429, "", true),
            (501, "NotImplemented", false),
            (403, "AccessDenied", false),
            (404, "NoSuchKey", false),
            (409, "BucketNotEmpty", false),
        ] {
            let error = error_response(status, &format!("<Error><Code>{code}</Code></Error>"));
            assert_eq!(error.is_retryable(), is_retryable, "{error:?}");
        }
        let connection_error =
            |is_known| S3Error::Unreached { at: String::new(), why: String::new(), is_known };
        assert!(connection_error(true).is_retryable() && !connection_error(false).is_retryable());
    }
}
