//! Requests: read from a client in one way only, and written for a member.

use std::{fmt, mem::MaybeUninit};

use memchr::memchr;

use crate::{
    Fault, Forwarded, Framing, HEADERS_MAX, Refusal, RequestSummary, Slices, Version,
    head::{self, Head, HeaderSlots},
    known_headers::KnownHeader,
    name::Name,
    target::Target,
};

/// The head of a request, in the buffer in which it arrived.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// `GET`; always in capitals.
    pub method: &'a str,
    /// Path and query, also if a whole URL arrived. `*` has no path.
    pub target: &'a str,
    /// For whom it is, with the port if the client names one. Empty if the client does not say, which only HTTP/1.0 allows.
    pub host: &'a str,
    /// The client's; the member gets the same.
    pub version: Version,
    /// Where the data ends; never [`Framing::UntilClose`] or [`Framing::Tunnel`].
    pub framing: Framing,
    /// Whether the client may send another request on the same connection.
    pub persists: bool,
    /// The protocol to which the client wants to change, such as `websocket`. All is HTTP until the member agrees.
    pub upgrade: Option<&'a str>,
    /// The client waits for a `100 Continue`, which the member sends, before it sends data.
    pub expects_continue: bool,
    /// How much of the buffer the head takes. What is behind it is data, or the next request.
    pub head_bytes: usize,
    head: Head<'a>,
    /// What members do not get as it is.
    without: u128,
    forwarded_for: u128,
    /// The first line names the host, and members get it in `Host`.
    names_host: bool,
}

impl<'a> Request<'a> {
    /// Reads a head from the beginning of a buffer; `None` if it has not arrived whole.
    ///
    /// `seen` is how long the buffer was when this function last said `None`, and 0 before that. So a head that arrives byte
    /// by byte is not read as often.
    ///
    /// # Errors
    /// If there is more than one way to read it, or none. Nothing behind it can be understood.
    pub fn read(buffer: &'a [u8], seen: usize) -> Result<Option<Self>, Refusal> {
        if !head::has_news(buffer, seen) {
            return Ok(None);
        }
        Self::check(buffer).map_err(Refusal::of_request)
    }

    fn check(buffer: &'a [u8]) -> Result<Option<Self>, Fault> {
        // Some clients end their data with a line break that belongs to nothing (RFC 9112 §2.2).
        let text = buffer.strip_prefix(b"\r\n").unwrap_or(buffer);
        match text {
            [b'\r'] => return Ok(None),
            [b'\r' | b'\n', ..] => return Err(Fault::FirstLine),
            _ => {}
        }
        let window = head::window(text);
        let mut room: HeaderSlots<'_> = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut []);
        let result = parsed.parse_with_uninit_headers(window, &mut room);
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
        let version = Version::of(parsed.version);
        let known = KnownHeader::new(parsed.headers);
        let hosts = known.set(Name::Host).count_ones();
        if hosts > 1 || (hosts == 0 && version == Version::Http11) {
            return Err(Fault::Host);
        }
        let target = Target::read(method, parsed.path.unwrap_or_default(), known.values(Name::Host).next())?;
        let framing = known.framing(version)?.unwrap_or(Framing::Length(0));
        let connection = known.connection()?;
        // HTTP/1.0 has neither upgrades nor interim answers (RFC 9110 §7.8 and §10.1.1).
        let is_new = version == Version::Http11;
        let upgrade = if is_new && connection.upgrade { known.protocol() } else { None };
        let expects_continue =
            is_new && known.values(Name::Expect).any(|value| value.eq_ignore_ascii_case(b"100-continue"));

        // The coding is written anew, lest a member knows its name in small letters only.
        let mut without = connection.named | known.set(Name::TransferEncoding);
        for name in [Name::Connection, Name::Hop, Name::Mimic, Name::ForwardedFor, Name::Forwarded] {
            without |= known.set(name);
        }
        if target.names_host {
            without |= known.set(Name::Host);
        }
        if upgrade.is_none() {
            without |= known.set(Name::Upgrade);
        }
        if !is_new {
            without |= known.set(Name::Expect);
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
            without,
            forwarded_for: known.set(Name::ForwardedFor),
            names_host: target.names_host,
        })
    }

    /// Names and values, in the order of their arrival, with those that members do not get.
    pub fn headers(&self) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        self.head.headers()
    }

    /// Whether it may be sent again where nobody knows if a member has carried it out (RFC 9110 §9.2.2).
    pub fn is_idempotent(&self) -> bool {
        self.is_safe() || matches!(self.method, "PUT" | "DELETE")
    }

    /// Whether it changes nothing, so that two members may also work on it at the same time (RFC 9110 §9.2.1).
    pub fn is_safe(&self) -> bool {
        matches!(self.method, "GET" | "HEAD" | "OPTIONS" | "TRACE")
    }

    /// What the answer depends on, for [`Answer::read`](crate::ResponseHead::read). It outlives the buffer.
    pub fn asked(&self) -> RequestSummary {
        RequestSummary {
            upgrades: self.upgrade.is_some(),
            persists: self.persists,
            version: self.version,
            ..RequestSummary::by(self.method)
        }
    }

    /// The head as a member gets it: most of it as it arrived, without what was for this hop.
    ///
    /// The member's connection persists, whatever the client wants of its own.
    pub fn for_member<'p>(&self, forwarded: &'p Forwarded) -> Slices<'p>
    where
        'a: 'p,
    {
        let mut pieces = Slices::default();
        let mut text = self.head.lines();
        if self.names_host {
            let (method, target) = text.split_at(self.method.len() + 1);
            pieces.push(method);
            pieces.push(self.target.as_bytes());
            text = &target[memchr(b' ', target).unwrap_or_default()..];
        }
        let without = (self.without & !forwarded.passed(self.head)) | forwarded.replaced(self.head);
        head::pass(text, without, &mut pieces);
        if self.names_host {
            pieces.push(b"Host: ");
            pieces.push(self.host.as_bytes());
            pieces.push(b"\r\n");
        }
        if self.framing == Framing::Chunked {
            pieces.push(b"Transfer-Encoding: chunked\r\n");
        }
        if self.upgrade.is_some() {
            pieces.push(b"Connection: upgrade\r\n");
        } else if self.version == Version::Http10 {
            pieces.push(b"Connection: keep-alive\r\n");
        }
        forwarded.finish(self.head.values(self.forwarded_for), &mut pieces);
        pieces
    }
}

/// Without the headers, which may hold passwords.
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

/// Whether what stands behind the target is HTTP of another version.
fn has_other_version(window: &[u8], target: Option<&str>) -> bool {
    let behind = target.map(|target| head::offset(window, target.as_bytes()) + target.len());
    behind.is_some_and(|behind| window[behind..].starts_with(b" HTTP/"))
}
