//! Tests the server requirements of RFC 9113 that a client can observe. An end-to-end scenario checks the TLS
//! requirements with OpenSSL.
//!
//! Most requirements prescribe a reaction to certain frames, and are table rows. Those about what the server
//! sends are tested in `sending`.

mod frames;
mod messages;
mod sending;
mod streams;

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    thread,
};

use h2::Reason;

use super::raw::{Connection, DATA, END_FLAGS, END_STREAM, Frame, GET, GOAWAY, HEADERS, RST_STREAM, frame};
use crate::workers::tests::fixture::{Member, Site};

/// The RFC section, a description, the frames to send, and the expected reaction.
type Case = (&'static str, &'static str, Vec<Vec<u8>>, Reaction);

#[derive(Clone, Copy, Debug)]
enum Reaction {
    /// The request on stream 1 gets a successful response.
    Served,
    /// The frames have no effect, and a later request succeeds.
    Ignored,
    /// The connection is closed with GOAWAY (§5.4.1).
    ConnectionError(Reason),
    /// The stream is reset (§5.4.2).
    StreamError(Reason),
    /// The stream is reset, or the request gets a 400 response (§8.1.1).
    Malformed,
}

/// The size of the response to `/large`.
const LARGE_BYTES: usize = 100_000;
/// A stream that no case uses.
const LAST_STREAM: u32 = 1_001;
/// The HPACK static table encodings of `:status` (RFC 7541, Appendix A).
const STATUS_200: u8 = 0x88;
const STATUS_400: u8 = 0x8c;

/// A site whose member responds automatically: with a large body to `/large`, not at all to `/never`, and
/// otherwise by echoing the request head.
fn site() -> Site {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let listener = member.into_listener();
    thread::spawn(move || {
        while let Ok((client, _)) = listener.accept() {
            thread::spawn(move || drop(respond(client)));
        }
    });
    site
}

fn respond(client: TcpStream) -> io::Result<()> {
    let mut client = BufReader::new(client);
    let head = read_until(&mut client, "\r\n\r\n")?;
    if head.contains(" /never ") {
        return io::copy(&mut client, &mut io::sink()).map(drop);
    }
    let lower = head.to_ascii_lowercase();
    if lower.contains("transfer-encoding: chunked") {
        read_until(&mut client, "\r\n\r\n")?;
    } else if let Some(length) = lower.lines().find_map(|line| line.strip_prefix("content-length: ")) {
        client.read_exact(&mut vec![0; length.parse().map_err(io::Error::other)?])?;
    }
    let data = if head.contains(" /large ") { "a".repeat(LARGE_BYTES) } else { head };
    let headers = "Connection: close\r\nKeep-Alive: timeout=5\r\nProxy-Connection: close\r\nX-Upper: a";
    write!(client.get_mut(), "HTTP/1.1 200 OK\r\n{headers}\r\nContent-Length: {}\r\n\r\n{data}", data.len())
}

fn read_until(client: &mut BufReader<TcpStream>, end: &str) -> io::Result<String> {
    let mut text = String::new();
    while !text.ends_with(end) {
        if client.read_line(&mut text)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(text)
}

impl Reaction {
    /// Reads frames until they confirm or contradict this reaction.
    fn verify(self, connection: &mut Connection) -> Result<(), String> {
        if matches!(self, Self::Ignored) {
            connection.send(&frame(HEADERS, END_FLAGS, LAST_STREAM, GET));
        }
        loop {
            let frame = connection.next()?.ok_or("the connection closed without GOAWAY")?;
            match self.is_confirmed_by(&frame) {
                None => {}
                Some(false) => return Err(format!("received {frame:?}: {:?}", frame.reason())),
                Some(true) if frame.kind != GOAWAY => return Ok(()),
                Some(true) => break,
            }
        }
        while connection.next().map_err(|_timeout| "the connection stays open after its error")?.is_some() {}
        Ok(())
    }

    /// Whether `frame` confirms this reaction, or `None` if it is inconclusive.
    ///
    /// `PROTOCOL_ERROR` may replace any error code (§5.4), and a stream error may be treated as a connection
    /// error (§5.4.1).
    fn is_confirmed_by(self, frame: &Frame) -> Option<bool> {
        if let Some(reason) = frame.reason() {
            let has_code = |expected| reason == expected || reason == Reason::PROTOCOL_ERROR;
            return Some(match self {
                Self::Served | Self::Ignored => false,
                Self::ConnectionError(expected) => frame.kind != RST_STREAM && has_code(expected),
                Self::StreamError(expected) => has_code(expected),
                Self::Malformed => has_code(Reason::PROTOCOL_ERROR),
            });
        }
        let status = frame.data.first().filter(|_| frame.kind == HEADERS);
        let ends_stream =
            |stream| frame.kind == DATA && frame.stream == stream && frame.flags & END_STREAM != 0;
        match (self, status) {
            (Self::Malformed, Some(&status)) => Some(status == STATUS_400),
            (Self::Served | Self::Ignored, Some(&STATUS_200)) => None,
            (_, Some(_)) => Some(false),
            (Self::Served, None) => ends_stream(1).then_some(true),
            (Self::Ignored, None) => ends_stream(LAST_STREAM).then_some(true),
            (_, None) => None,
        }
    }
}

/// Runs each case on its own connection.
fn run_cases(cases: Vec<Case>) {
    let site = site();
    let failures: Vec<_> = thread::scope(|scope| {
        let start = |(section, description, frames, expected): Case| {
            let mut connection = Connection::open(&site);
            scope.spawn(move || {
                connection.send(&frames.concat());
                let failure = expected.verify(&mut connection).err()?;
                Some(format!("§{section}, {description}: expected {expected:?}, but {failure}"))
            })
        };
        let threads: Vec<_> = cases.into_iter().map(start).collect();
        threads.into_iter().filter_map(|case| case.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
