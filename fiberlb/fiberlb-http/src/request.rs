//! Strictly parses a client's request and rewrites it for a member.

use std::{fmt, mem::MaybeUninit};

use memchr::memchr;

use crate::{
    Fault, Forwarded, Framing, HEADERS_MAX, HeadError, RequestSummary, Slices, Version,
    head::{self, Head, HeaderSlots},
    known_headers::KnownHeader,
    name::Name,
    target::Target,
};

/// A request head that borrows from the receive buffer.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The method, such as `GET`. Always uppercase.
    pub method: &'a str,
    /// The path and query, even if the request line had an absolute URL. May also be `*`.
    pub target: &'a str,
    /// The target host, with the port if the client gave one. Empty if the client sent no host, which only
    /// HTTP/1.0 allows.
    pub host: &'a str,
    /// The client's HTTP version, which is also used towards the member.
    pub version: Version,
    /// The body's framing. Never [`Framing::UntilClose`] or [`Framing::Tunnel`].
    pub framing: Framing,
    /// Whether the client may send another request on the same connection.
    pub persists: bool,
    /// The protocol that the client wants to upgrade to, such as `websocket`. The connection stays HTTP until
    /// the member accepts.
    pub upgrade: Option<&'a str>,
    /// Whether the client waits for the member's `100 Continue` before sending the body.
    pub expects_continue: bool,
    /// The head's length in the buffer. The body or the next request follows.
    pub head_bytes: usize,
    head: Head<'a>,
    /// The bitmask of the headers that are not forwarded verbatim.
    omitted: u128,
    forwarded_for: u128,
    /// The request line has an absolute URL, whose host is forwarded in `Host`.
    is_absolute_form: bool,
}

impl<'a> Request<'a> {
    /// Parses a head at the start of `buffer`. Returns `None` if it is incomplete.
    ///
    /// `scanned` is the buffer's length when this function last returned `None`, or 0 on the first call. It
    /// avoids reparsing a head that arrives byte by byte.
    ///
    /// # Errors
    /// If the head is malformed or ambiguous. The connection cannot be parsed any further.
    pub fn read(buffer: &'a [u8], scanned: usize) -> Result<Option<Self>, HeadError> {
        if !head::should_parse(buffer, scanned) {
            return Ok(None);
        }
        Self::parse(buffer).map_err(HeadError::for_request)
    }

    fn parse(buffer: &'a [u8]) -> Result<Option<Self>, Fault> {
        // Some clients send an extra CRLF after a body (RFC 9112 §2.2).
        let text = buffer.strip_prefix(b"\r\n").unwrap_or(buffer);
        match text {
            [b'\r'] => return Ok(None),
            [b'\r' | b'\n', ..] => return Err(Fault::FirstLine),
            _ => {}
        }
        let window = head::window(text);
        let mut slots: HeaderSlots<'_> = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut []);
        let result = parsed.parse_with_uninit_headers(window, &mut slots);
        if result == Err(httparse::Error::Version) && has_other_version(window, parsed.path) {
            return Err(Fault::Version);
        }
        let Some(end) = head::end(result, window)? else { return Ok(None) };
        let mut request = Self::new(Head::new(&window[..end], parsed.headers)?, &parsed)?;
        request.head_bytes += buffer.len() - text.len();
        Ok(Some(request))
    }

    fn new(head: Head<'a>, parsed: &httparse::Request<'_, 'a>) -> Result<Self, Fault> {
        let method = parsed.method.unwrap_or_default();
        if method.bytes().any(|byte| byte.is_ascii_lowercase()) {
            return Err(Fault::Method);
        }
        if method == "CONNECT" {
            return Err(Fault::Connect);
        }
        let version = Version::from_minor(parsed.version);
        let known_headers = KnownHeader::new(parsed.headers);
        let hosts = known_headers.mask(Name::Host).count_ones();
        if hosts > 1 || (hosts == 0 && version == Version::Http11) {
            return Err(Fault::Host);
        }
        let target =
            Target::read(method, parsed.path.unwrap_or_default(), known_headers.values(Name::Host).next())?;
        let framing = known_headers.framing(version)?.unwrap_or(Framing::Length(0));
        let connection = known_headers.connection()?;
        // HTTP/1.0 has neither upgrades nor interim responses (RFC 9110 §7.8 and §10.1.1).
        let is_http11 = version == Version::Http11;
        let upgrade = if is_http11 && connection.upgrade { known_headers.protocol() } else { None };
        let expects_continue = is_http11
            && known_headers.values(Name::Expect).any(|value| value.eq_ignore_ascii_case(b"100-continue"));

        // `Transfer-Encoding` is rewritten, in case a member only recognizes `chunked` in lowercase.
        let mut omitted = connection.hop_by_hop | known_headers.mask(Name::TransferEncoding);
        for name in [Name::Connection, Name::Hop, Name::Lookalike, Name::ForwardedFor, Name::Forwarded] {
            omitted |= known_headers.mask(name);
        }
        if target.is_absolute_form {
            omitted |= known_headers.mask(Name::Host);
        }
        if upgrade.is_none() {
            omitted |= known_headers.mask(Name::Upgrade);
        }
        if !is_http11 {
            omitted |= known_headers.mask(Name::Expect);
        }
        Ok(Self {
            method,
            target: target.path,
            host: target.host,
            version,
            framing,
            persists: connection.persists(version),
            upgrade,
            expects_continue,
            head_bytes: head.text().len(),
            head,
            omitted,
            forwarded_for: known_headers.mask(Name::ForwardedFor),
            is_absolute_form: target.is_absolute_form,
        })
    }

    /// All header names and values in the order received, including those that are not forwarded.
    pub fn headers(&self) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        self.head.headers()
    }

    /// Whether the request may be retried when it is unknown if a member processed it (RFC 9110 §9.2.2).
    pub fn is_idempotent(&self) -> bool {
        self.is_safe() || matches!(self.method, "PUT" | "DELETE")
    }

    /// Whether the method is read-only, so that two members may process the request concurrently (RFC 9110
    /// §9.2.1).
    pub fn is_safe(&self) -> bool {
        matches!(self.method, "GET" | "HEAD" | "OPTIONS" | "TRACE")
    }

    /// The properties that [`ResponseHead::read`](crate::ResponseHead::read) needs. They do not borrow the
    /// buffer.
    pub fn summary(&self) -> RequestSummary {
        RequestSummary {
            upgrades: self.upgrade.is_some(),
            persists: self.persists,
            version: self.version,
            ..RequestSummary::for_method(self.method)
        }
    }

    /// The head to send to a member: the original without hop-by-hop headers, plus the forwarding headers.
    ///
    /// It keeps the member's connection alive even if the client closes its own.
    pub fn for_member<'p>(&self, forwarded: &'p Forwarded) -> Slices<'p>
    where
        'a: 'p,
    {
        let mut slices = Slices::default();
        let mut text = self.head.lines();
        if self.is_absolute_form {
            let (method, target) = text.split_at(self.method.len() + 1);
            slices.push(method);
            slices.push(self.target.as_bytes());
            text = &target[memchr(b' ', target).unwrap_or_default()..];
        }
        let omitted =
            (self.omitted & !forwarded.passthrough_mask(self.head)) | forwarded.replaced_mask(self.head);
        head::push_except(text, omitted, &mut slices);
        if self.is_absolute_form {
            slices.push(b"Host: ");
            slices.push(self.host.as_bytes());
            slices.push(b"\r\n");
        }
        if self.framing == Framing::Chunked {
            slices.push(b"Transfer-Encoding: chunked\r\n");
        }
        if self.upgrade.is_some() {
            slices.push(b"Connection: upgrade\r\n");
        } else if self.version == Version::Http10 {
            slices.push(b"Connection: keep-alive\r\n");
        }
        forwarded.finish(self.head.values(self.forwarded_for), &mut slices);
        slices
    }
}

/// Omits the headers, which may contain credentials.
impl fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("method", &self.method)
            .field("target", &self.target)
            .field("host", &self.host)
            .field("framing", &self.framing)
            .finish_non_exhaustive()
    }
}

/// Whether the target is followed by `HTTP/`, so that a version error means an unsupported version.
fn has_other_version(window: &[u8], target: Option<&str>) -> bool {
    let target_end = target.map(|target| head::offset(window, target.as_bytes()) + target.len());
    target_end.is_some_and(|target_end| window[target_end..].starts_with(b" HTTP/"))
}
