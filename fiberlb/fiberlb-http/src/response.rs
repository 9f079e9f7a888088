//! Parses a member's response and writes it for the client.

use std::{fmt, mem::MaybeUninit};

use httparse::ParserConfig;

use crate::{
    Fault, Framing, HEADERS_MAX, Refusal, Slices, Version,
    head::{self, Head, HeaderSlots},
    known_headers::{Connection, KnownHeader},
    name::Name,
};

/// What an answer's meaning depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestSummary {
    pub(crate) is_head: bool,
    pub(crate) upgrades: bool,
    pub(crate) persists: bool,
    pub(crate) version: Version,
}

impl RequestSummary {
    /// A plain HTTP/1.1 request, such as one that asks for a member's health.
    pub fn by(method: &str) -> Self {
        Self { is_head: method == "HEAD", upgrades: false, persists: true, version: Version::Http11 }
    }

    /// The same for a request that would rather go on in another protocol.
    pub fn upgrading(self) -> Self {
        Self { upgrades: true, ..self }
    }
}

/// The head of an answer, in the buffer in which it arrived.
#[derive(Clone, Copy)]
pub struct ResponseHead<'a> {
    /// `200`
    pub status: u16,
    /// Where the data ends.
    pub framing: Framing,
    /// Whether the member's connection can be used again, once the data has passed.
    pub keeps_member: bool,
    /// Whether the client's connection goes on, once the data has passed. Who wants to end it says `false` before the head is
    /// written, and the client is told.
    pub keeps_client: bool,
    /// How much of the buffer the head takes. What is behind it is data, or the next answer.
    pub head_bytes: usize,
    head: Head<'a>,
    /// What clients do not get as it is.
    without: u128,
    /// The member's.
    version: Version,
    asked: RequestSummary,
}

impl<'a> ResponseHead<'a> {
    /// Reads a head from the beginning of a buffer; `None` if it has not arrived whole. `seen` is as for
    /// [`Request::read`](crate::Request::read).
    ///
    /// # Errors
    /// If there is more than one way to read it, or none. The member's connection is good for nothing more.
    pub fn read(buffer: &'a [u8], seen: usize, asked: RequestSummary) -> Result<Option<Self>, Refusal> {
        if !head::has_news(buffer, seen) {
            return Ok(None);
        }
        Self::check(buffer, asked).map_err(Refusal::of_answer)
    }

    fn check(buffer: &'a [u8], asked: RequestSummary) -> Result<Option<Self>, Fault> {
        // `httparse` passes over empty lines in front.
        if buffer.starts_with(b"\r") || buffer.starts_with(b"\n") {
            return Err(Fault::FirstLine);
        }
        let window = head::window(buffer);
        let mut room: HeaderSlots<'_> = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut parsed = httparse::Response::new(&mut []);
        let result =
            ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, window, &mut room);
        let Some(end) = head::end(result, window)? else { return Ok(None) };
        Self::new(Head::new(&window[..end], parsed.headers)?, &parsed, asked).map(Some)
    }

    fn new(
        head: Head<'a>,
        parsed: &httparse::Response<'_, 'a>,
        asked: RequestSummary,
    ) -> Result<Self, Fault> {
        let status = parsed.code.filter(|status| *status >= 100).ok_or(Fault::FirstLine)?;
        let version = Version::of(parsed.version);
        let known = KnownHeader::new(parsed.headers);
        let connection = known.connection()?;
        let framing = framing(status, &known, &connection, version, asked)?;

        let mut without = connection.named | known.set(Name::Connection) | known.set(Name::Hop);
        // With 426 a member says what it would rather speak (RFC 9110 §15.5.22).
        if !matches!(status, 101 | 426) {
            without |= known.set(Name::Upgrade);
        }
        // Where no data can follow, a length is wrong (RFC 9110 §8.6, RFC 9112 §6.1), and some clients would wait for the data.
        if status < 200 || status == 204 || framing == Framing::Tunnel {
            without |= known.set(Name::ContentLength) | known.set(Name::TransferEncoding);
        }
        if asked.version == Version::Http10 {
            without |= known.set(Name::TransferEncoding);
        }
        let is_dechunked = framing == Framing::Chunked && asked.version == Version::Http10;
        let goes_on = !is_dechunked && !matches!(framing, Framing::UntilClose | Framing::Tunnel);
        Ok(Self {
            status,
            framing,
            keeps_member: goes_on && connection.persists(version),
            keeps_client: goes_on && asked.persists,
            head_bytes: head.text().len(),
            head,
            without,
            version,
            asked,
        })
    }

    /// Names and values, in the order of their arrival, with those that clients do not get.
    pub fn headers(&self) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        self.head.headers()
    }

    /// Whether the body is chunked although the client speaks HTTP/1.0. The caller must [transcode](crate::Body::transcode) it.
    pub fn needs_dechunking(&self) -> bool {
        self.framing == Framing::Chunked && self.asked.version == Version::Http10
    }

    /// Whether another answer to the same request follows, which is the one that counts.
    pub fn is_interim(&self) -> bool {
        self.status < 200 && self.status != 101
    }

    /// Leaves out the headers of this name, in whose place the caller adds one.
    pub fn leave_out(&mut self, name: &str) {
        let headers = self.head.headers().enumerate();
        let meant = headers.filter(|(_, (other, _))| other.eq_ignore_ascii_case(name));
        self.without |= meant.fold(0_u128, |set, (index, _)| set | (1 << index));
    }

    /// The head as the client gets it. Nothing, if it is an interim answer and the client does not know these.
    pub fn for_client(&self) -> Slices<'a> {
        self.for_client_with("")
    }

    /// The same with more headers, as whole lines.
    pub fn for_client_with<'p>(&self, added: &'p str) -> Slices<'p>
    where
        'a: 'p,
    {
        let mut pieces = Slices::default();
        if self.is_interim() && self.asked.version == Version::Http10 {
            return pieces;
        }
        let end = match self.connection() {
            "" if !added.is_empty() => "\r\n",
            connection => connection,
        };
        // The empty line stays where it is, if nothing comes before it.
        let mut text = if end.is_empty() { self.head.text() } else { self.head.lines() };
        if self.version == Version::Http10 {
            pieces.push(b"HTTP/1.1");
            text = &text["HTTP/1.0".len()..];
        }
        head::pass(text, self.without, &mut pieces);
        pieces.push(added.as_bytes());
        pieces.push(end.as_bytes());
        pieces
    }

    /// What the client has to know of its connection, and the empty line; nothing, if it expects no less.
    fn connection(&self) -> &'static str {
        match self.status {
            101 => "Connection: upgrade\r\n\r\n",
            426 if self.keeps_client => "Connection: upgrade\r\n\r\n",
            426 => "Connection: upgrade, close\r\n\r\n",
            _ if self.is_interim() || self.framing == Framing::Tunnel => "",
            _ if !self.keeps_client => "Connection: close\r\n\r\n",
            _ if self.asked.version == Version::Http10 => "Connection: keep-alive\r\n\r\n",
            _ => "",
        }
    }
}

/// Without the headers, which may hold cookies.
impl fmt::Debug for ResponseHead<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answer")
            .field("status", &self.status)
            .field("framing", &self.framing)
            .field("keeps_member", &self.keeps_member)
            .field("keeps_client", &self.keeps_client)
            .finish_non_exhaustive()
    }
}

/// Where the data of an answer ends (RFC 9112 §6.3).
fn framing(
    status: u16,
    known: &KnownHeader<'_, '_>,
    connection: &Connection,
    version: Version,
    asked: RequestSummary,
) -> Result<Framing, Fault> {
    let named = known.framing(version)?;

    match status {
        101 if asked.upgrades && connection.upgrade && known.protocol().is_some() => Ok(Framing::Tunnel),
        101 => Err(Fault::Switch),
        ..200 | 204 | 304 => Ok(Framing::Length(0)),
        _ if asked.is_head => Ok(Framing::Length(0)),
        _ => Ok(named.unwrap_or(Framing::UntilClose)),
    }
}
