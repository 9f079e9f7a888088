//! Turns one query into one reply: the whole of the data plane's packet path.
//!
//! Nothing here allocates, locks or panics, and whatever the bytes are, the work is bounded: a name is read in at
//! most 256 steps, a chain of aliases has at most 16 links, every other loop is over records of the query or of
//! one record set.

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
use query::{Fault, Header, Query};
use reply::Reply;

/// What a UDP reply may measure without EDNS (RFC 1035 §4.2.1).
const PLAIN_UDP_BYTES: u16 = 512;
/// What we announce that we can receive (DNS flag day 2020).
pub(crate) const OUR_UDP_BYTES: u16 = 1232;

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

/// How the query came, which decides how large the reply may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// A datagram. A reply is never larger than `limit`, whatever the client says it can receive; 1232 avoids
    /// fragments everywhere. Below 512 counts as 512.
    Udp {
        /// Octets.
        limit: u16,
    },
    /// A stream: up to 65,535 octets.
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

/// What to do with a message.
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
/// `None` means that no reply must be sent: the message is no query (a response would make two servers answer
/// each other for ever), or `out` has not even room for the question.
pub fn answer(catalog: &Catalog, query: &[u8], transport: Transport, out: &mut [u8]) -> Option<usize> {
    let header = Header::read(query)?;
    let mut asked = Query::default();
    let read = asked.read(query, header);
    reply(catalog, query, (header, &asked, read), transport, None, out)?.length()
}

/// As [`answer()`], with cookies and rate limiting, and leaving updates, transfers and TSIG to the caller.
pub fn answer_client(catalog: &Catalog, query: &[u8], client: &Client<'_>, out: &mut [u8]) -> Outcome {
    let Some(header) = Header::read(query) else { return Outcome::Ignored };
    let mut asked = Query::default();
    let read = asked.read(query, header);
    reply(catalog, query, (header, &asked, read), client.transport, Some(client), out)
        .unwrap_or(Outcome::Ignored)
}

/// The reply to a message that was read to `asked`; `None` if `out` is too small.
fn reply(
    catalog: &Catalog,
    message: &[u8],
    (header, asked, read): (Header, &Query, Result<(), Fault>),
    transport: Transport,
    client: Option<&Client<'_>>,
    out: &mut [u8],
) -> Option<Outcome> {
    let needs_key = read.is_ok() && (asked.has_tsig || matches!(asked.rtype, rtype::AXFR | rtype::IXFR));
    if client.is_some() && (needs_key || header.opcode == opcode::UPDATE) {
        return Some(Outcome::Deferred);
    }
    let option = asked.edns.filter(|edns| edns.version == 0).and_then(|edns| edns.cookie);
    let option = client.zip(option.and_then(|(from, to)| message.get(from..to)));
    let checked =
        option.and_then(|(client, option)| client.cookies.respond(option, client.address, client.now_s));
    let cookie = checked.as_ref().map_or(&[][..], |(cookie, _)| cookie);
    if let Err(fault) = read {
        return refuse(message, header, fault, cookie, out).map(Outcome::Reply);
    }
    let identity = catalog.identity();
    let mut reply =
        Reply::start(message, asked, transport, identity.map_or(&[], Identity::name), cookie, out)?;
    match refusal(asked) {
        _ if option.is_some() && checked.is_none() => reply.fail(Rcode::FORMAT_ERROR),
        Some(Rcode::REFUSED) if asked.class == rtype::CLASS_CH => introduce(identity, asked, &mut reply),
        Some(rcode) => reply.fail(rcode),
        None if is_hidden(catalog, message, asked) => reply.fail(Rcode::REFUSED),
        None => resolve::resolve(catalog, asked, &mut reply),
    }
    let unverified = client.filter(|_| !matches!(checked, Some((_, true))));
    let verdict =
        unverified.and_then(|client| Some(client.limiter?.check(client.address, reply.flow, client.now_s)));
    match verdict {
        None | Some(Verdict::Send) => reply.finish(header).map(Outcome::Reply),
        Some(Verdict::Slip) => Some(Outcome::Limited(reply.slip(asked).finish(header))),
        Some(Verdict::Drop) => Some(Outcome::Limited(None)),
    }
}

/// Whether the query comes from a guest that must not resolve the name's zone.
fn is_hidden(catalog: &Catalog, message: &[u8], query: &Query) -> bool {
    let Some(project) = query.project.clone().and_then(|range| message.get(range)) else { return false };
    catalog.project_of(&query.name, query.rtype).is_some_and(|owner| owner.as_bytes() != project)
}

/// Says which server this is, to those who ask as RFC 4892 has it, or as BIND had it before.
fn introduce(identity: Option<&Identity>, asked: &Query, reply: &mut Reply<'_>) {
    let is_text = matches!(asked.rtype, rtype::TXT | rtype::ANY);
    let text = identity
        .filter(|_| is_text)
        .and_then(|identity| identity.answer(asked.name.suffix(asked.name.depth())));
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

/// What we do not answer although it is well-formed.
fn refusal(query: &Query) -> Option<Rcode> {
    match (query.edns, query.class, query.rtype) {
        (Some(edns), ..) if edns.version > 0 => Some(Rcode::BAD_VERSION),
        (_, rtype::CLASS_IN, rtype::AXFR | rtype::IXFR) => Some(Rcode::REFUSED),
        (_, rtype::CLASS_IN, _) => None,
        _ => Some(Rcode::REFUSED),
    }
}

/// The reply to what is no query that could be understood: the header, and the question where there is one.
fn refuse(query: &[u8], header: Header, fault: Fault, cookie: &[u8], out: &mut [u8]) -> Option<usize> {
    let mut reply = Reply::bare(query, fault.question_end, fault.edns, cookie, out)?;
    // A query without a question only asks for a cookie (RFC 7873 §5.4).
    if cookie.is_empty() || header.questions != 0 || header.opcode != opcode::QUERY {
        reply.fail(fault.rcode);
    }
    reply.finish(header)
}
