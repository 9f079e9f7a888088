//! Protocol errors that stop a message from being forwarded.

use crate::{CHUNK_LINE_BYTES_MAX, HEAD_BYTES_MAX, HEADERS_MAX, Reply, TRAILERS_BYTES_MAX};

/// A protocol violation in a message.
///
/// It contains no data from the message, so malformed input causes no allocation and cannot inject text into
/// logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The head exceeds [`HEAD_BYTES_MAX`].
    #[error("the headers exceed {} bytes", HEAD_BYTES_MAX)]
    HeadSize,
    /// The head has more than [`HEADERS_MAX`] headers.
    #[error("there are more than {} headers", HEADERS_MAX)]
    HeaderCount,
    /// The request line or status line is malformed.
    #[error("invalid HTTP/1.1 start line")]
    FirstLine,
    /// The HTTP version is not supported.
    #[error("the version is neither HTTP/1.0 nor HTTP/1.1")]
    Version,
    /// The method contains lowercase letters. Some servers treat `head` as `HEAD`, and would then send no
    /// body.
    #[error("the method is not upper case")]
    Method,
    /// The request target is invalid for the method, or contains a character that some parsers treat as its
    /// end.
    #[error("the target must be a percent-encoded path or http URL")]
    Target,
    /// A line has a bare LF or a bare CR.
    #[error("a line does not end in CRLF")]
    LineBreak,
    /// A header has whitespace before its colon, has no colon, or continues the previous line (obs-fold).
    #[error("invalid header name")]
    HeaderName,
    /// A header value contains NUL, a bare CR or another control character.
    #[error("a header's value has a control character")]
    HeaderValue,
    /// The `Host` header is repeated, malformed, or missing in HTTP/1.1.
    #[error("Host is missing, repeated or invalid")]
    Host,
    /// `Content-Length` is not a number, or is repeated, even with the same value.
    #[error("Content-Length is repeated or invalid")]
    ContentLength,
    /// `Transfer-Encoding` is repeated, is not `chunked`, or is used with HTTP/1.0.
    #[error("Transfer-Encoding must be a single \"chunked\", and requires HTTP/1.1")]
    TransferEncoding,
    /// The message has both `Content-Length` and `Transfer-Encoding`.
    #[error("there are both Content-Length and Transfer-Encoding")]
    TwoFramings,
    /// `Connection` has too many options. Each one costs a scan of all headers.
    #[error("Connection has too many options")]
    Connection,
    /// The method is CONNECT. A member that returns 200 to everything would open a tunnel for requests that
    /// the proxy has not inspected.
    #[error("CONNECT is for forward proxies")]
    Connect,
    /// A 101 response was not requested, or does not name an acceptable protocol.
    #[error("unrequested protocol upgrade")]
    Switch,
    /// A chunk's size is missing, exceeds 63 bits or has whitespace, or its line is too long.
    #[error(
        "a chunk must begin with a line of its size in hexadecimal digits, of at most {} bytes",
        CHUNK_LINE_BYTES_MAX
    )]
    ChunkLine,
    /// A chunk's data is not followed by CRLF at the declared size.
    #[error("a chunk exceeds its declared size")]
    ChunkEnd,
    /// The trailers are malformed or too long, or contain a field that the proxy interprets as a header.
    #[error("the trailers are malformed, exceed {} bytes, or contain a forbidden field", TRAILERS_BYTES_MAX)]
    Trailers,
}

impl Fault {
    pub(crate) fn from_httparse(error: httparse::Error) -> Self {
        match error {
            httparse::Error::HeaderName => Self::HeaderName,
            httparse::Error::HeaderValue => Self::HeaderValue,
            httparse::Error::NewLine => Self::LineBreak,
            httparse::Error::TooManyHeaders => Self::HeaderCount,
            httparse::Error::Status | httparse::Error::Token | httparse::Error::Version => Self::FirstLine,
        }
    }
}

/// A rejected request or response head. The connection cannot be parsed any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{fault}")]
pub struct HeadError {
    /// The protocol violation.
    pub fault: Fault,
    /// The error response for the client. It is a 502 if the member's response was at fault.
    pub reply: Reply,
}

impl HeadError {
    pub(crate) fn for_request(fault: Fault) -> Self {
        let reply = match fault {
            Fault::HeadSize | Fault::HeaderCount => Reply::HeadTooLarge,
            Fault::Version => Reply::VersionNotSupported,
            _ => Reply::BadRequest,
        };
        Self { fault, reply }
    }

    pub(crate) fn for_response(fault: Fault) -> Self {
        Self { fault, reply: Reply::BadGateway }
    }
}
