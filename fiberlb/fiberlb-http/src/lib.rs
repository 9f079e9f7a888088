//! An HTTP/1.1 codec for a load balancer: finds message boundaries, extracts what a proxy needs, and rewrites
//! messages for the next hop.
//!
//! The crate is separate from the server so that it can be tested without sockets: it has no I/O, clock or
//! async code. A message is parsed in its receive buffer, and most of it is forwarded from there in one
//! vectored write:
//!
//! ```
//! use std::io::Write;
//!
//! use fiberlb_http::{Body, Forwarded, Request, ResponseHead, Scheme};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // When a client connects.
//! let forwarded = Forwarded::new("192.0.2.7".parse()?, Scheme::Http, 80);
//!
//! // Parse a request. `None` means that it is incomplete. An error includes the reply for the client.
//! let buffer = b"PUT /a HTTP/1.1\r\nHost: example.com\r\nConnection: close\r\nContent-Length: 2\r\n\r\nhi";
//! let Some(request) = Request::read(buffer, 0)? else { return Ok(()) };
//! let mut body = Body::new(request.framing);
//! let received = &buffer[request.head_bytes..];
//! let body_bytes = body.take(received)?;
//! let mut slices = request.for_member(&forwarded);
//! slices.push(&received[..body_bytes]);
//! let mut member = Vec::new();
//! member.write_vectored(&slices)?;
//! let head = b"PUT /a HTTP/1.1\r\nHost: example.com\r\nContent-Length: 2\r\nX-Forwarded-For: 192.0.2.7\r\n";
//! assert!(member.starts_with(head));
//! // Until the body is complete, pass further input to `take` and forward it.
//! assert!(body.is_complete());
//!
//! // Parsing the response needs a summary of the request. It is forwarded in the same way.
//! let summary = request.summary();
//! let buffer = b"HTTP/1.1 204 No Content\r\nKeep-Alive: timeout=5\r\n\r\n";
//! let Some(response) = ResponseHead::read(buffer, 0, summary)? else { return Ok(()) };
//! let mut client = Vec::new();
//! client.write_vectored(&response.for_client())?;
//! assert_eq!(client, b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n");
//! // The member's connection can be reused, although the client's is closed.
//! assert!(response.keeps_member && !response.keeps_client);
//! # Ok(())
//! # }
//! ```
//!
//! Invariants:
//! - Parsing is unambiguous. A message is rejected if implementations could disagree on its length or its
//!   target. Only responses can be [repaired](repair_response_head), by rewriting them in canonical form.
//! - A forwarded message has at most one framing header. Hop-by-hop headers are removed, and the proxy sets
//!   the headers that describe the client.
//! - The result does not depend on how a message is split into packets.
//! - No input causes a panic, and the cost is roughly linear in its length.
//!
//! The caller must:
//! - close the connection after a [`HeadError`] or a [`Fault`], and after a response that arrived before the
//!   request was complete;
//! - keep reading after an [interim](ResponseHead::is_interim) response, until the final one;
//! - not pipeline requests to a member, and close its connection if extra bytes follow a response;
//! - enforce size limits and timeouts.
//!
//! The crate does not implement HTTP/2, and blocks upgrades to it that would bypass the proxy.
#![forbid(unsafe_code)]

mod body;
mod deprecated;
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
    fault::{Fault, HeadError},
    forwarded::{Forwarded, Scheme},
    head::{HEAD_BYTES_MAX, HEADERS_MAX, Version},
    repair::repair_response_head,
    reply::Reply,
    request::Request,
    response::{RequestSummary, ResponseHead},
    slices::Slices,
};

#[expect(deprecated, reason = "re-exports the released names")]
pub use crate::deprecated::{Answer, Asked, Pieces, Refusal};
