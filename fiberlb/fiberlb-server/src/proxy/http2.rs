//! HTTP/2 on either side of the proxy.
//!
//! To the rest of the proxy, each stream is a connection of HTTP/1.1 that carries one request: [`Served`] is that of a client,
//! [`Sent`](upstream::Sent) one to a member. What they write is translated on its way, so there is one place where members are chosen, requests
//! repeated, time-outs kept and things counted, whatever clients and members speak. It costs a copy of the data, and the heads are read once
//! more.
//!
//! # Invariants
//! - What HTTP/2 says is written as HTTP/1.1 and then read like any other request. So both have the same rules, and a stream can never carry a
//!   second request.
//! - A message of which a part is missing never ends with END_STREAM.
//! - Nobody's data piles up: a window opens only as far as the other side has taken what came before.
//!
//! # What bounds a connection
//! | | by |
//! | --- | --- |
//! | requests at once | `max_concurrent_streams`; more are refused |
//! | heads, and frames of CONTINUATION | `max_header_list_size` |
//! | data that has arrived | the windows, and `data_frame_budget` for what small frames cost beside it |
//! | data that has not gone yet | `max_send_buffer_size`, for each stream |
//! | requests that are taken back before they are looked at | `max_pending_accept_reset_streams` |
//! | all other frames that carry nothing, and requests that are taken back later | [`Budget`] |
//!
//! # What an idle connection costs
//! Some 20 KiB, and 17 of them are the library's. It begins with buffers of 16, 8 and 4 KiB to write, to read and to decode heads, and keeps them
//! for as long as the connection lasts; each takes a page of memory at least. What it knows of streams takes 4 KiB more once there was one. It has no
//! settings for that.

mod budget;
mod connection_pool;
mod downstream;
mod frames;
mod incoming;
mod outgoing;
mod path_filter;
mod path_mask;
mod queue;
mod requests;
mod responses;
mod trailers;
mod upstream;
mod wire;

use std::{
    fmt,
    io::{self, IoSlice},
    task::{Context, Poll},
    time::Duration,
};

use fiberlb_http::HEAD_BYTES_MAX;
use h2::{Reason, client, server};
use tokio::io::ReadBuf;

pub(super) use self::{
    budget::Budget, connection_pool::Trunks, downstream::Served, trailers::Trailers, wire::Wire,
};

/// Requests of one connection at the same time. As many as most servers allow, and browsers expect.
const STREAMS_MAX: u32 = 128;
/// Data of one request that may arrive before a member takes it.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// The same for all requests of a connection together.
const WINDOW_BYTES: u32 = 1 << 20;
/// Data of one answer that may arrive before its client takes it.
const ANSWER_WINDOW_BYTES: u32 = 128 << 10;
/// What a member may be sent before it says how many requests it takes. Few take less (RFC 9113 §6.5.2).
const FIRST_STREAMS_MAX: usize = 100;
/// Memory for small frames that nobody has taken yet, beside their data. Beyond that, the library ends the connection.
const SMALL_FRAMES_BYTES: usize = 2 << 20;
const SMALL_ANSWER_FRAMES_BYTES: usize = 64 << 20;
/// How long we remember streams that we have ended, and how many of them. What still comes for them is ignored. What comes for others is an
/// error each time, and the library ends connections with many.
const RESET_TIME: Duration = Duration::from_secs(10);
const RESETS_MAX: usize = STREAMS_MAX as usize;
const REQUEST_RESETS_MAX: usize = 1_024;
/// Data of one stream that is taken before it can go.
const SEND_BYTES_MAX: usize = 64 << 10;
/// Requests that a client may take back while they are still on the way to us.
const UNSEEN_RESETS_MAX: usize = 64;

/// A stream of HTTP/2 that speaks HTTP/1.1 to the rest of the proxy. It behaves like a socket.
pub(super) trait Translated: fmt::Debug {
    fn poll_read(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>>;

    /// Writes as much as can go at once. A head is written whole.
    fn write(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize>;

    fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>>;

    /// Fails if the other side wants no more.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    fn poll_shutdown(&mut self) -> Poll<io::Result<()>>;

    /// Has the stream end in an error on the other side.
    fn break_off(&self);

    /// Answers in place of a member, if what the client speaks over HTTP/2 has an answer of its own for this status; false if not.
    fn fail(&mut self, _status: u16, _text: &str) -> io::Result<bool> {
        Ok(false)
    }
}

/// How clients are served.
pub(super) fn for_clients() -> server::Builder {
    let mut builder = server::Builder::new();
    builder
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(bytes(HEAD_BYTES_MAX))
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_send_buffer_size(SEND_BYTES_MAX)
        .data_frame_budget(SMALL_FRAMES_BYTES)
        .reset_stream_duration(RESET_TIME)
        .max_concurrent_reset_streams(RESETS_MAX)
        .max_pending_accept_reset_streams(UNSEEN_RESETS_MAX)
        .enable_connect_protocol();
    builder
}

/// How members are asked. Many clients share such a connection, and none of them may bring it to an end, or use up what it can carry.
fn for_members() -> client::Builder {
    let mut builder = client::Builder::new();
    builder
        .enable_push(false)
        .max_header_list_size(bytes(HEAD_BYTES_MAX))
        .initial_window_size(ANSWER_WINDOW_BYTES)
        .initial_connection_window_size(ANSWER_WINDOW_BYTES * STREAMS_MAX)
        .data_frame_budget(SMALL_ANSWER_FRAMES_BYTES)
        .reset_stream_duration(RESET_TIME)
        .max_concurrent_reset_streams(REQUEST_RESETS_MAX)
        .max_local_error_reset_streams(None)
        .max_send_buffer_size(SEND_BYTES_MAX)
        .initial_max_send_streams(FIRST_STREAMS_MAX);
    builder
}

fn bytes(limit: usize) -> u32 {
    u32::try_from(limit).unwrap_or(u32::MAX)
}

/// What went wrong with a stream, as the proxy knows it of sockets. [`io::ErrorKind::ConnectionRefused`] says that the other side has done
/// nothing for it (RFC 9113 §8.7), so that it can be repeated whatever it was.
fn broken(error: h2::Error) -> io::Error {
    let is_undone = error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM);
    let is_refused = error.is_remote() && is_undone;
    let kind = if is_refused { io::ErrorKind::ConnectionRefused } else { io::ErrorKind::ConnectionReset };
    io::Error::new(kind, error)
}

/// What cannot be translated.
fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
