//! Protocol errors that stop a message from being forwarded.

use crate::{CHUNK_LINE_BYTES_MAX, HEAD_BYTES_MAX, HEADERS_MAX, Reply, TRAILERS_BYTES_MAX};

/// What is wrong with a message.
///
/// It repeats nothing of the message: whoever sends garbage should cost nothing, and write nothing into a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// No end after [`HEAD_BYTES_MAX`].
    #[error("the headers exceed {} bytes", HEAD_BYTES_MAX)]
    HeadSize,
    /// More than [`HEADERS_MAX`].
    #[error("there are more than {} headers", HEADERS_MAX)]
    HeaderCount,
    /// Neither a request nor an answer.
    #[error("invalid HTTP/1.1 start line")]
    FirstLine,
    /// HTTP, but another one.
    #[error("the version is neither HTTP/1.0 nor HTTP/1.1")]
    Version,
    /// `head` is `HEAD` to some, and its answer then has no data.
    #[error("the method is not upper case")]
    Method,
    /// Nothing that the method can be applied to, or a character that some take for the target's end.
    #[error("the target must be a percent-encoded path or http URL")]
    Target,
    /// A bare LF, or a CR that ends nothing.
    #[error("a line does not end in CRLF")]
    LineBreak,
    /// White space before a colon, a line that goes on with the one before (obs-fold), or no colon.
    #[error("invalid header name")]
    HeaderName,
    /// NUL, a bare CR and their like.
    #[error("a header's value has a control character")]
    HeaderValue,
    /// Two of them, one that is none, or none in HTTP/1.1.
    #[error("Host is missing, repeated or invalid")]
    Host,
    /// Two of them, be they equal, or one that is no number.
    #[error("Content-Length is repeated or invalid")]
    ContentLength,
    /// Two of them, another coding, or one for a side that speaks HTTP/1.0.
    #[error("Transfer-Encoding must be a single \"chunked\", and requires HTTP/1.1")]
    TransferEncoding,
    /// The message ends in two places.
    #[error("there are both Content-Length and Transfer-Encoding")]
    TwoFramings,
    /// More words than anybody needs, each of which costs a look at all headers.
    #[error("Connection has too many options")]
    Connection,
    /// A member that says 200 to everything would get requests through the tunnel that nobody here has read.
    #[error("CONNECT is for forward proxies")]
    Connect,
    /// An answer that leaves HTTP when nobody asked for it, or does not say for what.
    #[error("unrequested protocol upgrade")]
    Switch,
    /// No size, one beyond 60 bits, white space, or too much behind it.
    #[error(
        "a chunk must begin with a line of its size in hexadecimal digits, of at most {} bytes",
        CHUNK_LINE_BYTES_MAX
    )]
    ChunkLine,
    /// The size was not that of the data.
    #[error("a chunk exceeds its declared size")]
    ChunkEnd,
    /// Trailers that are malformed, too long, or would mean something if they were headers.
    #[error("the trailers are malformed, exceed {} bytes, or contain a forbidden field", TRAILERS_BYTES_MAX)]
    Trailers,
}

impl Fault {
    pub(crate) fn of(error: httparse::Error) -> Self {
        match error {
            httparse::Error::HeaderName => Self::HeaderName,
            httparse::Error::HeaderValue => Self::HeaderValue,
            httparse::Error::NewLine => Self::LineBreak,
            httparse::Error::TooManyHeaders => Self::HeaderCount,
            httparse::Error::Status | httparse::Error::Token | httparse::Error::Version => Self::FirstLine,
        }
    }
}

/// A head that is not passed on. Behind it, nothing on its connection can be understood.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{fault}")]
pub struct Refusal {
    /// What is wrong with it.
    pub fault: Fault,
    /// What the client gets instead, whose fault it need not be: answers are refused as well.
    pub reply: Reply,
}

impl Refusal {
    pub(crate) fn of_request(fault: Fault) -> Self {
        let reply = match fault {
            Fault::HeadSize | Fault::HeaderCount => Reply::HeadTooLarge,
            Fault::Version => Reply::VersionNotSupported,
            _ => Reply::BadRequest,
        };
        Self { fault, reply }
    }

    pub(crate) fn of_answer(fault: Fault) -> Self {
        Self { fault, reply: Reply::BadGateway }
    }
}
