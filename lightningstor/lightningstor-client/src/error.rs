//! S3 client errors, classified as retryable or final.

use std::io;

use http::StatusCode;

use crate::{SILENCE, xml::Element};

/// Codes of failures that pass, whatever their status.
const PASSING: [&str; 3] = ["OperationAborted", "RequestTimeout", "SlowDown"];

/// A request failed.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    /// The server says no.
    #[error("{message} ({code})")]
    Refused {
        /// Of HTTP.
        status: StatusCode,
        /// S3's word for it.
        code: String,
        /// What people are told.
        message: String,
    },
    /// No connection, or one that broke.
    #[error("{at} is unreachable: {why}")]
    Unreached {
        /// The address.
        at: String,
        /// What the connection said.
        why: String,
        /// It has answered before.
        is_known: bool,
    },
    /// Neither side said anything.
    #[error("{at} timed out after {} s", SILENCE.as_secs())]
    Silent {
        /// The address.
        at: String,
    },
    /// The bucket is at another address, which is known from now on.
    #[error("too many redirects")]
    Elsewhere,
    /// Data on its way from a server.
    #[error("the response was interrupted")]
    Broken(#[source] io::Error),
    /// Data that came is not what it should be.
    #[error("the data was corrupted in transit")]
    Changed,
    /// An answer that S3 does not give.
    #[error("invalid response: {0}")]
    Strange(String),
    /// Data of this machine.
    #[error("the data cannot be read")]
    Unread(#[source] io::Error),
}

impl S3Error {
    /// What a server says, by the document of its answer. `HEAD` has none.
    pub(crate) fn refused(status: StatusCode, told: &Element) -> Self {
        let or = |text: &str, otherwise: &str| if text.is_empty() { otherwise } else { text }.to_owned();
        let code = match status {
            StatusCode::NOT_FOUND => "NotFound",
            StatusCode::FORBIDDEN => "AccessDenied",
            StatusCode::PRECONDITION_FAILED => "PreconditionFailed",
            _ => status.as_str(),
        };
        let reason = status.canonical_reason().unwrap_or("request rejected");
        let (code, message) = (or(told.text_of("Code"), code), or(told.text_of("Message"), reason));
        Self::Refused { status, code, message }
    }

    /// Whether the same request may succeed later.
    pub fn is_passing(&self) -> bool {
        match self {
            Self::Refused { status, code, .. } => {
                let is_lack = *status == StatusCode::NOT_IMPLEMENTED;
                let is_passing = status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS;
                PASSING.contains(&code.as_str()) || (is_passing && !is_lack)
            }
            Self::Unreached { is_known, .. } => *is_known,
            Self::Silent { .. } | Self::Broken(_) | Self::Changed | Self::Elsewhere => true,
            Self::Strange(_) | Self::Unread(_) => false,
        }
    }

    /// The status that the server has answered with.
    pub fn status(&self) -> Option<StatusCode> {
        if let Self::Refused { status, .. } = self { Some(*status) } else { None }
    }

    /// S3's word for the failure; empty if the server has not said any.
    pub fn code(&self) -> &str {
        if let Self::Refused { code, .. } = self { code } else { "" }
    }

    /// Whether the server does not have what was asked for.
    pub fn is_missing(&self) -> bool {
        self.status() == Some(StatusCode::NOT_FOUND)
    }

    /// Whether the server does not know such requests.
    pub fn is_unknown(&self) -> bool {
        matches!(self.status(), Some(StatusCode::NOT_IMPLEMENTED | StatusCode::METHOD_NOT_ALLOWED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(status: u16, document: &str) -> S3Error {
        S3Error::refused(StatusCode::from_u16(status).unwrap(), &Element::parse(document).unwrap_or_default())
    }

    #[test]
    fn people_read_what_the_server_says() {
        let full = "<Error><Code>NoSuchBucket</Code><Message>There is none</Message></Error>";
        assert_eq!(refused(404, full).to_string(), "There is none (NoSuchBucket)");
        assert_eq!(refused(404, "").to_string(), "Not Found (NotFound)");
        assert_eq!(refused(400, "<html/>").to_string(), "Bad Request (400)");
    }

    #[test]
    fn only_what_may_pass_is_worth_another_attempt() {
        for (status, code, is_passing) in [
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
            let error = refused(status, &format!("<Error><Code>{code}</Code></Error>"));
            assert_eq!(error.is_passing(), is_passing, "{error:?}");
        }
        let unreached = |is_known| S3Error::Unreached { at: String::new(), why: String::new(), is_known };
        assert!(unreached(true).is_passing() && !unreached(false).is_passing());
    }
}
