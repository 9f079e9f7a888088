//! Compresses text responses with zstd or gzip (RFC 9110 §8.4 and §12.5.3).
//!
//! The encoder is flushed after each read from the member, so a stream is never delayed. A compressed response is
//! chunked and has a weak `ETag`, because its bytes depend on those reads.

mod headers;

use std::{
    cell::Cell,
    fmt,
    io::{self, Write as _},
    mem,
};

use fiberlb_http::{Framing, Request, ResponseHead, Version};
use flate2::{Compression, write::GzEncoder};

use self::headers::{Coding, elements, is_text, preferred_coding};
use crate::metadata::handling::RewriteRecord;

/// A shorter body fits in one packet anyway.
const BODY_BYTES_MIN: u64 = 512;
/// The limit on a worker's encoders, each of which holds up to 1 MiB. Further responses are sent as they are.
const ENCODERS_MAX: usize = 256;
const GZIP_LEVEL: u32 = 4;
const ZSTD_LEVEL: i32 = 1;
const ZSTD_WINDOW_LOG: u32 = 17;
/// These describe the bytes of the original body.
const OBSOLETE_HEADERS: [&str; 6] =
    ["accept-ranges", "content-digest", "content-length", "content-md5", "repr-digest", "transfer-encoding"];

thread_local! {
    static ENCODER_COUNT: Cell<usize> = const { Cell::new(0) };
}

/// What a request allows for its response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Acceptance {
    coding: Option<Coding>,
    /// The client revalidates a response with a weak `ETag`.
    has_weak_tag: bool,
}

/// Whether some client would get this response compressed.
fn is_compressible(response: &ResponseHead<'_>, rewrite: Option<&RewriteRecord>) -> bool {
    let values = |name| elements(response.headers(), name);
    let mut rules = rewrite.iter().flat_map(|rewrite| &rewrite.response_headers);
    let is_short = |length: &str| length.parse::<u64>().is_ok_and(|bytes| bytes < BODY_BYTES_MIN);
    values("content-type").next().is_some_and(is_text)
        && !values("content-length").any(is_short)
        && values("content-encoding").chain(values("trailer")).next().is_none()
        && !values("cache-control").any(|directive| directive.eq_ignore_ascii_case("no-transform"))
        && !rules.any(|rule| rule.name.eq_ignore_ascii_case("content-encoding"))
}

fn weaken_tag(response: &mut ResponseHead<'_>, added: &mut String) {
    let tag = response.headers().find(|(name, _)| name.eq_ignore_ascii_case("etag"));
    let tag = tag.and_then(|(_, value)| str::from_utf8(value).ok());
    response.leave_out("etag");
    if let Some(tag) = tag {
        added.extend(["ETag: W/", tag.trim_start_matches("W/"), "\r\n"]);
    }
}

impl Acceptance {
    pub(super) fn of(request: &Request<'_>) -> Self {
        let values = |name| elements(request.headers(), name);
        let can_chunk = request.version == Version::Http11;
        let coding = preferred_coding(values("accept-encoding"));
        Self {
            coding: coding.filter(|_| can_chunk && values("range").next().is_none()),
            has_weak_tag: values("if-none-match").any(|tag| tag.starts_with("W/")),
        }
    }

    /// Adjusts the head of a final response, and returns the encoder if its body is to be compressed. New header
    /// lines go to `added`.
    pub(super) fn negotiate(
        self,
        response: &mut ResponseHead<'_>,
        rewrite: Option<&RewriteRecord>,
        added: &mut String,
    ) -> Option<Box<Compressor>> {
        let is_unchanged = response.status == 304;
        if !is_unchanged && !is_compressible(response, rewrite) {
            return None;
        }
        let is_listed = |name: &str| name == "*" || name.eq_ignore_ascii_case("accept-encoding");
        if !elements(response.headers(), "vary").any(is_listed) {
            added.push_str("Vary: Accept-Encoding\r\n");
        }
        let coding = self.coding?;
        if is_unchanged && self.has_weak_tag {
            weaken_tag(response, added);
        }
        if matches!(response.framing, Framing::Length(0) | Framing::Tunnel) || response.status == 206 {
            return None;
        }
        let compressor = Compressor::new(coding, response.framing)?;
        weaken_tag(response, added);
        for name in OBSOLETE_HEADERS {
            response.leave_out(name);
        }
        let name = if coding == Coding::Zstd { "zstd" } else { "gzip" };
        added.extend(["Content-Encoding: ", name, "\r\nTransfer-Encoding: chunked\r\n"]);
        Some(Box::new(compressor))
    }
}

/// The encoder of one response.
pub(super) enum Compressor {
    Gzip(GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl fmt::Debug for Compressor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Compressor")
    }
}

impl Compressor {
    /// `None` if the worker has too many, or has no memory for one.
    fn new(coding: Coding, framing: Framing) -> Option<Self> {
        if ENCODER_COUNT.get() >= ENCODERS_MAX {
            return None;
        }
        let compressor = match coding {
            Coding::Gzip => Self::Gzip(GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL))),
            Coding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL).ok()?;
                encoder.window_log(ZSTD_WINDOW_LOG).ok()?;
                if let Framing::Length(bytes) = framing {
                    // This keeps the tables small for a small body.
                    encoder.set_pledged_src_size(Some(bytes)).ok()?;
                }
                Self::Zstd(encoder)
            }
        };
        ENCODER_COUNT.set(ENCODER_COUNT.get() + 1);
        Some(compressor)
    }

    /// Returns the chunk that decodes to `data`. If that `is_last`, the body's end follows.
    pub(super) fn encode(&mut self, data: &[u8], is_last: bool) -> io::Result<Vec<u8>> {
        if data.is_empty() && !is_last {
            return Ok(Vec::new());
        }
        let encoded = match self {
            Self::Gzip(encoder) => {
                encoder.write_all(data)?;
                if is_last { encoder.try_finish() } else { encoder.flush() }?;
                mem::take(encoder.get_mut())
            }
            Self::Zstd(encoder) => {
                encoder.write_all(data)?;
                if is_last { encoder.do_finish() } else { encoder.flush() }?;
                mem::take(encoder.get_mut())
            }
        };
        let mut output = Vec::with_capacity(encoded.len() + 32);
        if !encoded.is_empty() {
            write!(output, "{:x}\r\n", encoded.len())?;
            output.extend_from_slice(&encoded);
            output.extend_from_slice(b"\r\n");
        }
        if is_last {
            output.extend_from_slice(b"0\r\n\r\n");
        }
        Ok(output)
    }
}

impl Drop for Compressor {
    fn drop(&mut self) {
        ENCODER_COUNT.set(ENCODER_COUNT.get().saturating_sub(1));
    }
}
