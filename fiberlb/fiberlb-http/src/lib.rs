//! HTTP/1.1 on the wire, as a load balancer needs it: where a message ends, what a hop has to know of it, and how it goes on
//! to the next one.
//!
//! It exists apart from the server so that all of it can be tested without a socket: no I/O, no clock, no async. A message is
//! read in the buffer in which it arrived, and most of it goes on from there in one vectored write:
//!
//! ```
//! use std::io::Write;
//!
//! use fiberlb_http::{Answer, Body, Forwarded, Request, Scheme};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // When a client connects.
//! let forwarded = Forwarded::new("192.0.2.7".parse()?, Scheme::Http, 80);
//!
//! // Its request. With `None`, more has to arrive; an error comes with what the client gets instead.
//! let buffer = b"PUT /a HTTP/1.1\r\nHost: example.com\r\nConnection: close\r\nContent-Length: 2\r\n\r\nhi";
//! let Some(request) = Request::read(buffer, 0)? else { return Ok(()) };
//! let mut body = Body::new(request.framing);
//! let arrived = &buffer[request.head_bytes..];
//! let passing = body.take(arrived)?;
//! let mut pieces = request.for_member(&forwarded);
//! pieces.push(&arrived[..passing]);
//! let mut member = Vec::new();
//! member.write_vectored(&pieces)?;
//! assert!(member.starts_with(b"PUT /a HTTP/1.1\r\nHost: example.com\r\nContent-Length: 2\r\nX-Forwarded-For: 192.0.2.7\r\n"));
//! // While this is not the case, what arrives next is asked about by `take` and passed on.
//! assert!(body.is_complete());
//!
//! // The answer depends on what was asked. It goes the same way.
//! let asked = request.asked();
//! let buffer = b"HTTP/1.1 204 No Content\r\nKeep-Alive: timeout=5\r\n\r\n";
//! let Some(answer) = Answer::read(buffer, 0, asked)? else { return Ok(()) };
//! let mut client = Vec::new();
//! client.write_vectored(&answer.for_client())?;
//! assert_eq!(client, b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n");
//! // The member's connection can take the next request, whatever the client wanted of its own.
//! assert!(answer.keeps_member && !answer.keeps_client);
//! # Ok(())
//! # }
//! ```
//!
//! Invariants:
//! - There is one way to read a message. Where programs differ on where it ends, or for whom it is, it is refused. Only
//!   responses can be [repaired](repair_response_head), by writing them again in canonical form.
//! - A message that goes on has one framing at most. What was for this hop ends here, and what it says of the client is ours.
//! - How a message is cut into packets makes no difference.
//! - Nothing that arrives makes it panic, and nothing costs much more than its length.
//!
//! What it leaves to its caller:
//! - to end the connection behind a [`Refusal`] or a [`Fault`], and behind an answer that came before the request was over;
//! - to read on after an [interim](ResponseHead::is_interim) answer, until the one that counts;
//! - to ask a member one thing at a time. What arrives from it behind an answer belongs to nothing, and ends its connection;
//! - to bound the data and the time.
//!
//! It refuses to speak HTTP/2, and lets nobody change to it behind its back.
#![forbid(unsafe_code)]

mod body;
mod fault;
mod forwarded;
mod head;
mod known_headers;
mod name;
mod repair;
mod reply;
mod request;
mod response;
mod slices;
mod target;

pub use crate::{
    body::{Body, CHUNK_LINE_BYTES_MAX, Framing, Part, TRAILERS_BYTES_MAX},
    fault::{Fault, Refusal},
    forwarded::{Forwarded, Scheme},
    head::{HEAD_BYTES_MAX, HEADERS_MAX, Version},
    repair::repair_response_head,
    reply::Reply,
    request::Request,
    response::{RequestSummary, ResponseHead},
    slices::Slices,
};

// Released names.
#[doc(hidden)]
pub use self::{RequestSummary as Asked, ResponseHead as Answer, Slices as Pieces};
