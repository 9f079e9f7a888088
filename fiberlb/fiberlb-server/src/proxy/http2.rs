//! HTTP/2 on either side of the proxy.
//!
//! The rest of the proxy sees each stream as an HTTP/1.1 connection that carries one request:
//! [`ClientStream`] for clients and [`MemberStream`](upstream::MemberStream) for members. Member selection,
//! retries, timeouts and metrics are therefore implemented once for both protocols. The translation costs one
//! copy of the body and a second parse of each head.
//!
//! # Invariants
//! - An HTTP/2 request is serialized as HTTP/1.1 and then parsed like any other. Both protocols get the same
//!   validation, and a stream cannot smuggle a second request.
//! - A truncated message never ends with END_STREAM.
//! - Backpressure is end to end: a flow control window reopens only as the other side consumes data.
//!
//! # Limits per connection
//! | resource | limited by |
//! | --- | --- |
//! | concurrent requests | `max_concurrent_streams`; more are refused |
//! | headers and CONTINUATION frames | `max_header_list_size` |
//! | received data | flow control windows, and `data_frame_budget` for the overhead of small frames |
//! | unsent data | `max_send_buffer_size`, for each stream |
//! | streams reset before they are accepted | `max_pending_accept_reset_streams` |
//! | other frames without content, and streams reset later | [`Budget`] |
//!
//! # Memory per idle connection
//! About 20 KiB, of which `h2` uses 17. It allocates buffers of 16, 8 and 4 KiB for writing, reading and
//! header decoding, and keeps them for the connection's lifetime; each occupies at least one page. Its stream
//! table adds 4 KiB after the first stream. None of this is configurable.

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
mod transport;
mod upstream;

use std::{
    fmt,
    io::{self, IoSlice},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use fiberlb_http::HEAD_BYTES_MAX;
use h2::{Reason, client, server};
use tokio::io::ReadBuf;

pub(super) use self::{
    budget::Budget, connection_pool::Http2Pool, downstream::ClientStream, trailers::TrailerCounts,
    transport::Http2Transport,
};

/// Concurrent streams per connection. Most servers allow about this many, and browsers expect it.
const STREAMS_MAX: u32 = 128;
/// The first receive window of one client stream.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// The first receive window of a client connection.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 20;
/// The windows of a client that has uploaded more than a stream's first window. `h2` reopens a window when half of
/// it is used, so these sustain about 10 MB/s at a round trip of 100 ms.
const UPLOAD_STREAM_WINDOW_BYTES: u32 = 2 << 20;
const UPLOAD_CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// The receive window of one member stream.
const RESPONSE_WINDOW_BYTES: u32 = 128 << 10;
/// The stream limit assumed until a member's SETTINGS arrive. Few servers allow fewer (RFC 9113 §6.5.2).
const INITIAL_STREAMS_MAX: usize = 100;
/// The memory overhead allowed for unread small frames, excluding their data. Beyond it, `h2` closes the
/// connection.
const SMALL_FRAMES_BYTES: usize = 2 << 20;
const SMALL_RESPONSE_FRAMES_BYTES: usize = 64 << 20;
/// How long locally reset streams are remembered; the next two constants limit how many. Late frames for them
/// are ignored. Each frame for a forgotten stream is an error, and `h2` closes a connection after too many.
const RESET_RETENTION: Duration = Duration::from_secs(10);
const CLIENT_RESETS_MAX: usize = STREAMS_MAX as usize;
const MEMBER_RESETS_MAX: usize = 1_024;
/// The send buffer size of one stream.
const SEND_BYTES_MAX: usize = 64 << 10;
/// How many streams a client may reset before the proxy has accepted them.
const PENDING_RESETS_MAX: usize = 64;

/// An HTTP/2 stream that the rest of the proxy uses like an HTTP/1.1 socket.
pub(super) trait StreamAdapter: fmt::Debug {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>>;

    /// Writes as much as possible without waiting. A head must be passed in one call.
    fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize>;

    fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>>;

    /// Fails if the peer has reset the stream.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    fn poll_shutdown(&mut self) -> Poll<io::Result<()>>;

    /// Makes the stream end with an error at the peer.
    fn abort(&self);

    /// Sends `status` as an error of the application protocol (gRPC). Returns false if a plain HTTP response
    /// is needed instead.
    fn try_send_error(&mut self, _status: u16, _text: &str) -> io::Result<bool> {
        Ok(false)
    }
}

/// The `h2` settings for client connections.
pub(super) fn server_builder() -> server::Builder {
    let mut builder = server::Builder::new();
    builder
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(saturating_u32(HEAD_BYTES_MAX))
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buffer_size(SEND_BYTES_MAX)
        .data_frame_budget(SMALL_FRAMES_BYTES)
        .reset_stream_duration(RESET_RETENTION)
        .max_concurrent_reset_streams(CLIENT_RESETS_MAX)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .enable_connect_protocol();
    builder
}

/// Enlarges a client's windows once it has uploaded enough. Returns whether it has.
pub(super) fn grow_windows(
    connection: &mut server::Connection<Http2Transport, Bytes>,
    budget: &Budget,
) -> bool {
    // This fails while the client has not acknowledged the first settings.
    let has_grown = budget.received_bytes() > u64::from(STREAM_WINDOW_BYTES)
        && connection.set_initial_window_size(UPLOAD_STREAM_WINDOW_BYTES).is_ok();
    if has_grown {
        connection.set_target_window_size(UPLOAD_CONNECTION_WINDOW_BYTES);
    }
    has_grown
}

/// The `h2` settings for member connections. Many clients share one, so no single client may be able to close
/// it or exhaust its window.
fn client_builder() -> client::Builder {
    let mut builder = client::Builder::new();
    builder
        .enable_push(false)
        .max_header_list_size(saturating_u32(HEAD_BYTES_MAX))
        .initial_window_size(RESPONSE_WINDOW_BYTES)
        .initial_connection_window_size(RESPONSE_WINDOW_BYTES * STREAMS_MAX)
        .data_frame_budget(SMALL_RESPONSE_FRAMES_BYTES)
        .reset_stream_duration(RESET_RETENTION)
        .max_concurrent_reset_streams(MEMBER_RESETS_MAX)
        .max_local_error_reset_streams(None)
        .max_send_buffer_size(SEND_BYTES_MAX)
        .initial_max_send_streams(INITIAL_STREAMS_MAX);
    builder
}

fn saturating_u32(limit: usize) -> u32 {
    u32::try_from(limit).unwrap_or(u32::MAX)
}

/// Converts a stream error to the equivalent socket error. [`io::ErrorKind::ConnectionRefused`] means that
/// the peer did not process the request (RFC 9113 §8.7), so it is always safe to retry.
fn to_io_error(error: h2::Error) -> io::Error {
    let is_unprocessed = error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM);
    let is_refused = error.is_remote() && is_unprocessed;
    let kind = if is_refused { io::ErrorKind::ConnectionRefused } else { io::ErrorKind::ConnectionReset };
    io::Error::new(kind, error)
}

/// The error for a message that cannot be translated.
fn invalid_data(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
