//! The data plane's packet path: turns one query into one reply.
//!
//! Nothing here allocates, locks or panics, and the work is bounded for any input: parsing a name takes at
//! most 256 steps, a CNAME chain has at most 16 links, and every other loop runs over the records of the
//! query or of one record set.

mod additional;
mod lookahead;
mod proofs;
mod query;
mod reply;
mod resolve;

use std::net::IpAddr;

use crate::{
    Catalog, CookieSecret, RateLimiter, catalog::Identity, message::opcode, rate_limit::Verdict, rtype,
};
pub use lookahead::Lookahead;
pub(crate) use query::EXPIRE;
use query::{Header, Query, QueryError};
use reply::Reply;

/// Maximum size of a UDP reply without EDNS (RFC 1035 §4.2.1).
const PLAIN_UDP_BYTES: u16 = 512;
/// The UDP payload size that the server advertises in EDNS (DNS flag day 2020).
pub(crate) const ADVERTISED_UDP_BYTES: u16 = 1232;

/// Response codes (IANA, DNS parameters).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rcode(pub(crate) u16);

impl Rcode {
    pub(crate) const NO_ERROR: Rcode = Rcode(0);
    pub(crate) const FORMAT_ERROR: Rcode = Rcode(1);
    pub(crate) const SERVER_FAILURE: Rcode = Rcode(2);
    pub(crate) const NAME_ERROR: Rcode = Rcode(3);
    pub(crate) const NOT_IMPLEMENTED: Rcode = Rcode(4);
    pub(crate) const REFUSED: Rcode = Rcode(5);
    pub(crate) const NAME_TOO_LONG: Rcode = Rcode(6);
    pub(crate) const BAD_VERSION: Rcode = Rcode(16);
    pub(crate) const BAD_COOKIE: Rcode = Rcode(23);
}

/// The transport of a query, which limits the size of the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// UDP. A reply never exceeds `limit`, even if the client advertises a larger payload size; 1232 avoids
    /// IP fragmentation. A limit below 512 is treated as 512.
    Udp {
        /// Maximum reply size in octets.
        limit: u16,
    },
    /// TCP. A reply has up to 65,535 octets.
    Tcp,
}

/// The sender of a query, and the protections that apply to it.
#[derive(Debug, Clone, Copy)]
pub struct Client<'a> {
    /// Source address.
    pub address: IpAddr,
    /// How the query arrived.
    pub transport: Transport,
    /// The current time in Unix seconds.
    pub now_s: u32,
    /// Issues and checks cookies.
    pub cookies: &'a CookieSecret,
    /// `None` if the client is exempt from rate limiting.
    pub limiter: Option<&'a RateLimiter>,
}

/// The action that the caller must take for a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Send a reply of this length.
    Reply(usize),
    /// The rate limit is exceeded: send a minimal reply of this length, or nothing.
    Limited(Option<usize>),
    /// An update, a transfer or a message with TSIG. Nothing was written; the caller handles it.
    Deferred,
    /// Not a query: send nothing.
    Ignored,
}

impl Outcome {
    /// The length of the reply, if there is one.
    pub fn length(self) -> Option<usize> {
        match self {
            Outcome::Reply(length) => Some(length),
            Outcome::Limited(length) => length,
            Outcome::Deferred | Outcome::Ignored => None,
        }
    }
}

/// Answers `query` from `catalog` into `out` and returns the length of the reply.
///
/// Returns `None` if no reply must be sent: the message is not a query (replying to a response could start an
/// endless loop between two servers), or `out` is too small even for the question.
pub fn answer(catalog: &Catalog, query: &[u8], transport: Transport, out: &mut [u8]) -> Option<usize> {
    let header = Header::read(query)?;
    let mut parsed = Query::default();
    let parse_result = parsed.read(query, header);
    write_reply(catalog, query, (header, &parsed, parse_result), transport, None, out)?.length()
}

/// Like [`answer()`], but adds cookies and rate limiting, and defers updates, transfers and TSIG to the
/// caller.
pub fn answer_client(catalog: &Catalog, query: &[u8], client: &Client<'_>, out: &mut [u8]) -> Outcome {
    let Some(header) = Header::read(query) else { return Outcome::Ignored };
    let mut parsed = Query::default();
    let parse_result = parsed.read(query, header);
    write_reply(catalog, query, (header, &parsed, parse_result), client.transport, Some(client), out)
        .unwrap_or(Outcome::Ignored)
}

/// Writes the reply to a parsed message. Returns `None` if `out` is too small.
fn write_reply(
    catalog: &Catalog,
    message: &[u8],
    (header, query, parse_result): (Header, &Query, Result<(), QueryError>),
    transport: Transport,
    client: Option<&Client<'_>>,
    out: &mut [u8],
) -> Option<Outcome> {
    let needs_key =
        parse_result.is_ok() && (query.has_tsig || matches!(query.rtype, rtype::AXFR | rtype::IXFR));
    if client.is_some() && (needs_key || header.opcode == opcode::UPDATE) {
        return Some(Outcome::Deferred);
    }
    let cookie_option = query.edns.filter(|edns| edns.version == 0).and_then(|edns| edns.cookie);
    let cookie_option = client.zip(cookie_option.and_then(|(from, to)| message.get(from..to)));
    let cookie_result = cookie_option.and_then(|(client, cookie_option)| {
        client.cookies.respond(cookie_option, client.address, client.now_s)
    });
    let cookie = cookie_result.as_ref().map_or(&[][..], |(cookie, _)| cookie);
    if let Err(error) = parse_result {
        return write_error_reply(message, header, error, cookie, out).map(Outcome::Reply);
    }
    let identity = catalog.identity();
    let mut reply =
        Reply::start(message, query, transport, identity.map_or(&[], Identity::name), cookie, out)?;
    match rejection_rcode(query) {
        _ if cookie_option.is_some() && cookie_result.is_none() => reply.fail(Rcode::FORMAT_ERROR),
        Some(Rcode::REFUSED) if query.class == rtype::CLASS_CH => {
            answer_identity(identity, query, &mut reply)
        }
        Some(rcode) => reply.fail(rcode),
        None if is_hidden(catalog, message, query) => reply.fail(Rcode::REFUSED),
        None => resolve::resolve(catalog, query, &mut reply),
    }
    let unverified_client = client.filter(|_| !matches!(cookie_result, Some((_, true))));
    let verdict = unverified_client
        .and_then(|client| Some(client.limiter?.check(client.address, reply.flow, client.now_s)));
    match verdict {
        None | Some(Verdict::Send) => reply.finish(header).map(Outcome::Reply),
        Some(Verdict::Slip) => Some(Outcome::Limited(reply.slip(query).finish(header))),
        Some(Verdict::Drop) => Some(Outcome::Limited(None)),
    }
}

/// Whether the query comes from a guest that must not resolve the name's zone.
fn is_hidden(catalog: &Catalog, message: &[u8], query: &Query) -> bool {
    let Some(project) = query.project.clone().and_then(|range| message.get(range)) else { return false };
    catalog.project_of(&query.name, query.rtype).is_some_and(|owner| owner.as_bytes() != project)
}

/// Answers a CHAOS query for the server's name or version, under the RFC 4892 names or the older BIND ones.
fn answer_identity(identity: Option<&Identity>, query: &Query, reply: &mut Reply<'_>) {
    let is_text = matches!(query.rtype, rtype::TXT | rtype::ANY);
    let text = identity
        .filter(|_| is_text)
        .and_then(|identity| identity.chaos_text(query.name.suffix(query.name.depth())));
    match text {
        Some(text) => {
            reply.set_authoritative();
            if reply.put_chaos_text(text).is_err() {
                reply.truncate();
            }
        }
        None => reply.fail(Rcode::REFUSED),
    }
}

/// Returns the error code for a well-formed query that the server does not support.
fn rejection_rcode(query: &Query) -> Option<Rcode> {
    match (query.edns, query.class, query.rtype) {
        (Some(edns), ..) if edns.version > 0 => Some(Rcode::BAD_VERSION),
        (_, rtype::CLASS_IN, rtype::AXFR | rtype::IXFR) => Some(Rcode::REFUSED),
        (_, rtype::CLASS_IN, _) => None,
        _ => Some(Rcode::REFUSED),
    }
}

/// Replies to a message that did not parse as a query. The reply echoes the question if that could be parsed.
fn write_error_reply(
    query: &[u8],
    header: Header,
    error: QueryError,
    cookie: &[u8],
    out: &mut [u8],
) -> Option<usize> {
    let mut reply = Reply::bare(query, error.question_end, error.edns, cookie, out)?;
    // A query without a question only asks for a cookie (RFC 7873 §5.4).
    if cookie.is_empty() || header.questions != 0 || header.opcode != opcode::QUERY {
        reply.fail(error.rcode);
    }
    reply.finish(header)
}
