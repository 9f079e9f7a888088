//! Parses a member's response and writes it for the client.

use std::{fmt, mem::MaybeUninit};

use httparse::ParserConfig;

use crate::{
    Fault, Framing, HEADERS_MAX, HeadError, Slices, Version,
    head::{self, Head, HeaderSlots},
    known_headers::{Connection, KnownHeader},
    name::Name,
};

/// The properties of a request that affect how its response is parsed and forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestSummary {
    pub(crate) is_head: bool,
    pub(crate) upgrades: bool,
    pub(crate) persists: bool,
    pub(crate) version: Version,
}

impl RequestSummary {
    /// The summary of a plain HTTP/1.1 request, such as a health check.
    pub fn for_method(method: &str) -> Self {
        Self { is_head: method == "HEAD", upgrades: false, persists: true, version: Version::Http11 }
    }

    /// Marks the request as a protocol upgrade.
    pub fn upgrading(self) -> Self {
        Self { upgrades: true, ..self }
    }
}

/// A response head that borrows from the receive buffer.
#[derive(Clone, Copy)]
pub struct ResponseHead<'a> {
    /// The status code.
    pub status: u16,
    /// The body's framing.
    pub framing: Framing,
    /// Whether the member's connection can be reused after the body.
    pub keeps_member: bool,
    /// Whether the client's connection stays open after the body. Set it to `false` before writing the head
    /// to send `Connection: close`.
    pub keeps_client: bool,
    /// The head's length in the buffer. The body or the next response follows.
    pub head_bytes: usize,
    head: Head<'a>,
    /// The bitmask of the headers that are not forwarded verbatim.
    omitted: u128,
    /// The member's HTTP version.
    version: Version,
    request: RequestSummary,
}

impl<'a> ResponseHead<'a> {
    /// Parses a head at the start of `buffer`. Returns `None` if it is incomplete. For `scanned`, see
    /// [`Request::read`](crate::Request::read).
    ///
    /// # Errors
    /// If the head is malformed or ambiguous. The member's connection cannot be reused.
    pub fn read(
        buffer: &'a [u8],
        scanned: usize,
        request: RequestSummary,
    ) -> Result<Option<Self>, HeadError> {
        if !head::should_parse(buffer, scanned) {
            return Ok(None);
        }
        Self::parse(buffer, request).map_err(HeadError::for_response)
    }

    fn parse(buffer: &'a [u8], request: RequestSummary) -> Result<Option<Self>, Fault> {
        // `httparse` would skip leading empty lines.
        if buffer.starts_with(b"\r") || buffer.starts_with(b"\n") {
            return Err(Fault::FirstLine);
        }
        let window = head::window(buffer);
        let mut slots: HeaderSlots<'_> = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut parsed = httparse::Response::new(&mut []);
        let result =
            ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, window, &mut slots);
        let Some(end) = head::end(result, window)? else { return Ok(None) };
        Self::new(Head::new(&window[..end], parsed.headers)?, &parsed, request).map(Some)
    }

    fn new(
        head: Head<'a>,
        parsed: &httparse::Response<'_, 'a>,
        request: RequestSummary,
    ) -> Result<Self, Fault> {
        let status = parsed.code.filter(|status| *status >= 100).ok_or(Fault::FirstLine)?;
        let version = Version::from_minor(parsed.version);
        let known_headers = KnownHeader::new(parsed.headers);
        let connection = known_headers.connection()?;
        let framing = framing(status, &known_headers, &connection, version, request)?;

        let mut omitted =
            connection.hop_by_hop | known_headers.mask(Name::Connection) | known_headers.mask(Name::Hop);
        // In a 426 response, `Upgrade` names the protocol that the member requires (RFC 9110 §15.5.22).
        if !matches!(status, 101 | 426) {
            omitted |= known_headers.mask(Name::Upgrade);
        }
        // These responses have no body, so framing headers are invalid (RFC 9110 §8.6, RFC 9112 §6.1) and
        // would make some clients wait for one.
        if status < 200 || status == 204 || framing == Framing::Tunnel {
            omitted |= known_headers.mask(Name::ContentLength) | known_headers.mask(Name::TransferEncoding);
        }
        if request.version == Version::Http10 {
            omitted |= known_headers.mask(Name::TransferEncoding);
        }
        let is_dechunked = framing == Framing::Chunked && request.version == Version::Http10;
        let is_reusable = !is_dechunked && !matches!(framing, Framing::UntilClose | Framing::Tunnel);
        Ok(Self {
            status,
            framing,
            keeps_member: is_reusable && connection.persists(version),
            keeps_client: is_reusable && request.persists,
            head_bytes: head.text().len(),
            head,
            omitted,
            version,
            request,
        })
    }

    /// All header names and values in the order received, including those that are not forwarded.
    pub fn headers(&self) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        self.head.headers()
    }

    /// Whether the body is chunked although the client speaks HTTP/1.0. The caller must
    /// [transcode](crate::Body::transcode) it.
    pub fn needs_dechunking(&self) -> bool {
        self.framing == Framing::Chunked && self.request.version == Version::Http10
    }

    /// Whether this is an interim (1xx) response, which a final response will follow.
    pub fn is_interim(&self) -> bool {
        self.status < 200 && self.status != 101
    }

    /// Omits the member's headers of this name, so that the caller can add its own.
    pub fn leave_out(&mut self, name: &str) {
        let headers = self.head.headers().enumerate();
        let matching = headers.filter(|(_, (other, _))| other.eq_ignore_ascii_case(name));
        self.omitted |= matching.fold(0_u128, |set, (index, _)| set | (1 << index));
    }

    /// The head to send to the client. Empty for an interim response to an HTTP/1.0 client.
    pub fn for_client(&self) -> Slices<'a> {
        self.for_client_with("")
    }

    /// Like [`for_client`](Self::for_client), with additional header lines, each ending in CRLF.
    pub fn for_client_with<'p>(&self, added: &'p str) -> Slices<'p>
    where
        'a: 'p,
    {
        let mut slices = Slices::default();
        if self.is_interim() && self.request.version == Version::Http10 {
            return slices;
        }
        let end = match self.connection_header() {
            "" if !added.is_empty() => "\r\n",
            connection => connection,
        };
        // If nothing is appended, reuse the original empty line.
        let mut text = if end.is_empty() { self.head.text() } else { self.head.lines() };
        if self.version == Version::Http10 {
            slices.push(b"HTTP/1.1");
            text = &text["HTTP/1.0".len()..];
        }
        head::push_except(text, self.omitted, &mut slices);
        slices.push(added.as_bytes());
        slices.push(end.as_bytes());
        slices
    }

    /// The `Connection` header for the client and the final empty line, or an empty string if the default
    /// applies.
    fn connection_header(&self) -> &'static str {
        match self.status {
            101 => "Connection: upgrade\r\n\r\n",
            426 if self.keeps_client => "Connection: upgrade\r\n\r\n",
            426 => "Connection: upgrade, close\r\n\r\n",
            _ if self.is_interim() || self.framing == Framing::Tunnel => "",
            _ if !self.keeps_client => "Connection: close\r\n\r\n",
            _ if self.request.version == Version::Http10 => "Connection: keep-alive\r\n\r\n",
            _ => "",
        }
    }
}

/// Omits the headers, which may contain cookies.
impl fmt::Debug for ResponseHead<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseHead")
            .field("status", &self.status)
            .field("framing", &self.framing)
            .field("keeps_member", &self.keeps_member)
            .field("keeps_client", &self.keeps_client)
            .finish_non_exhaustive()
    }
}

/// Determines a response's framing (RFC 9112 §6.3).
fn framing(
    status: u16,
    known_headers: &KnownHeader<'_, '_>,
    connection: &Connection,
    version: Version,
    request: RequestSummary,
) -> Result<Framing, Fault> {
    let declared = known_headers.framing(version)?;

    match status {
        101 if request.upgrades && connection.upgrade && known_headers.protocol().is_some() => {
            Ok(Framing::Tunnel)
        }
        101 => Err(Fault::Switch),
        ..200 | 204 | 304 => Ok(Framing::Length(0)),
        _ if request.is_head => Ok(Framing::Length(0)),
        _ => Ok(declared.unwrap_or(Framing::UntilClose)),
    }
}
