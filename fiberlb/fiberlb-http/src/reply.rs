//! Pre-serialized error responses that the proxy generates itself.

/// An error response for a request that no member serves. The client's connection is closed after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Reply {
    /// The request is malformed or ambiguous.
    BadRequest = 400,
    /// The request did not arrive in time.
    RequestTimeout = 408,
    /// The request body exceeds the size limit.
    ContentTooLarge = 413,
    /// The request's head has more bytes or headers than are allowed.
    HeadTooLarge = 431,
    /// No member returned a valid response.
    BadGateway = 502,
    /// No member can take the request now.
    Unavailable = 503,
    /// The member did not respond in time.
    GatewayTimeout = 504,
    /// The request's HTTP version is not supported.
    VersionNotSupported = 505,
}

/// Expands to a serialized response and the length of its body.
macro_rules! reply {
    ($status:literal, $bytes:literal, $text:literal) => {
        (
            concat!(
                "HTTP/1.1 ",
                $status,
                "\r\nContent-Type: text/plain\r\nContent-Length: ",
                $bytes,
                "\r\nConnection: close\r\n\r\n",
                $text
            ),
            $bytes,
        )
    };
}

impl Reply {
    /// The status code, such as 503.
    pub const fn status(self) -> u16 {
        self as u16
    }

    /// The serialized response.
    pub fn bytes(self) -> &'static [u8] {
        self.parts().0.as_bytes()
    }

    /// The serialized response without its body, for a HEAD request.
    pub fn head(self) -> &'static [u8] {
        let (response, body_bytes) = self.parts();
        &response.as_bytes()[..response.len() - body_bytes]
    }

    /// The human-readable body.
    pub fn text(self) -> &'static str {
        let (response, body_bytes) = self.parts();
        &response[response.len() - body_bytes..]
    }

    const fn parts(self) -> (&'static str, usize) {
        match self {
            Self::BadRequest => reply!("400 Bad Request", 26, "The request is malformed.\n"),
            Self::RequestTimeout => {
                reply!("408 Request Timeout", 36, "The request did not arrive in time.\n")
            }
            Self::ContentTooLarge => reply!("413 Content Too Large", 31, "The request has too much data.\n"),
            Self::HeadTooLarge => reply!(
                "431 Request Header Fields Too Large",
                52,
                "The request has too many headers, or too long ones.\n"
            ),
            Self::BadGateway => {
                reply!("502 Bad Gateway", 53, "The server behind this address gave no valid answer.\n")
            }
            Self::Unavailable => reply!("503 Service Unavailable", 30, "No server is ready to answer.\n"),
            Self::GatewayTimeout => {
                reply!("504 Gateway Timeout", 55, "The server behind this address did not answer in time.\n")
            }
            Self::VersionNotSupported => reply!("505 HTTP Version Not Supported", 14, "Use HTTP/1.1.\n"),
        }
    }
}
