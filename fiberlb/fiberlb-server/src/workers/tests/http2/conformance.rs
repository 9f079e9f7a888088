//! What RFC 9113 demands of a server, as far as a client can see it. What it demands of TLS is tried by a scenario, with OpenSSL.
//!
//! Most demands say what follows from certain frames, and are rows of a table. Those about what the server sends are tests in `sending`.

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

use super::raw::{Connection, DATA, END_STREAM, Frame, GET, GOAWAY, HEADERS, RST_STREAM, WHOLE, frame};
use crate::workers::tests::site::{Member, Site};

/// The section, what the client sends in words and in frames, and what must follow.
type Case = (&'static str, &'static str, Vec<Vec<u8>>, Then);

#[derive(Clone, Copy, Debug)]
enum Then {
    /// The request of stream 1 is answered.
    Served,
    /// Nothing: another request is answered as if those frames had not come.
    Nothing,
    /// The connection ends (§5.4.1).
    ConnectionError(Reason),
    /// A stream ends (§5.4.2).
    StreamError(Reason),
    /// The stream ends, or the request is answered with 400 (§8.1.1).
    Malformed,
}

/// Of the answer to `/large`.
const LARGE_BYTES: usize = 100_000;
/// A stream that no case uses.
const LAST_STREAM: u32 = 1_001;
/// `:status` as HPACK has it (RFC 7541, Appendix A).
const STATUS_200: u8 = 0x88;
const STATUS_400: u8 = 0x8c;

/// A site whose member answers whole requests by itself: `/large` with many bytes, `/never` never, and others with their own heads.
fn site() -> Site {
    let member = Member::new();
    let site = Site::new(&[&member]);
    let listener = member.into_listener();
    thread::spawn(move || {
        while let Ok((client, _)) = listener.accept() {
            thread::spawn(move || drop(answer(client)));
        }
    });
    site
}

fn answer(client: TcpStream) -> io::Result<()> {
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

impl Then {
    /// Reads frames until it is known whether this follows.
    fn follows(self, connection: &mut Connection) -> Result<(), String> {
        if matches!(self, Self::Nothing) {
            connection.send(&frame(HEADERS, WHOLE, LAST_STREAM, GET));
        }
        loop {
            let frame = connection.next()?.ok_or("the connection ends without a word")?;
            match self.is_shown_by(&frame) {
                None => {}
                Some(false) => return Err(format!("{frame:?} has come: {:?}", frame.reason())),
                Some(true) if frame.kind != GOAWAY => return Ok(()),
                Some(true) => break,
            }
        }
        while connection.next().map_err(|_silent| "the connection stays open after its error")?.is_some() {}
        Ok(())
    }

    /// `None` if the frame says nothing about it.
    ///
    /// Any error may be called `PROTOCOL_ERROR` (§5.4), and that of a stream may end its connection (§5.4.1).
    fn is_shown_by(self, frame: &Frame) -> Option<bool> {
        if let Some(reason) = frame.reason() {
            let is = |expected| reason == expected || reason == Reason::PROTOCOL_ERROR;
            return Some(match self {
                Self::Served | Self::Nothing => false,
                Self::ConnectionError(expected) => frame.kind != RST_STREAM && is(expected),
                Self::StreamError(expected) => is(expected),
                Self::Malformed => is(Reason::PROTOCOL_ERROR),
            });
        }
        let status = frame.data.first().filter(|_| frame.kind == HEADERS);
        let ends = |stream| frame.kind == DATA && frame.stream == stream && frame.flags & END_STREAM != 0;
        match (self, status) {
            (Self::Malformed, Some(&status)) => Some(status == STATUS_400),
            (Self::Served | Self::Nothing, Some(&STATUS_200)) => None,
            (_, Some(_)) => Some(false),
            (Self::Served, None) => ends(1).then_some(true),
            (Self::Nothing, None) => ends(LAST_STREAM).then_some(true),
            (_, None) => None,
        }
    }
}

/// Plays each case on a connection of its own.
fn hold(cases: Vec<Case>) {
    let site = site();
    let broken: Vec<_> = thread::scope(|scope| {
        let start = |(section, what, frames, then): Case| {
            let mut connection = Connection::open(&site);
            scope.spawn(move || {
                connection.send(&frames.concat());
                let failure = then.follows(&mut connection).err()?;
                Some(format!("§{section}, {what}: {then:?} must follow, but {failure}"))
            })
        };
        let playing: Vec<_> = cases.into_iter().map(start).collect();
        playing.into_iter().filter_map(|case| case.join().unwrap()).collect()
    });
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}
