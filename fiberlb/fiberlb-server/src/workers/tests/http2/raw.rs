//! A raw HTTP/2 client, for the invalid frames that no library would send.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
};

use crate::workers::tests::fixture::Site;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

// Frame types (RFC 9113 §6).
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const PRIORITY: u8 = 2;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

// Frame flags.
pub(super) const ACK: u8 = 1;
pub(super) const END_STREAM: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;
pub(super) const PADDED: u8 = 8;
/// The flags of a HEADERS frame that is a complete request.
pub(super) const END_FLAGS: u8 = END_STREAM | END_HEADERS;

// Settings (§6.5.2).
pub(super) const HEADER_TABLE_SIZE: u16 = 1;
pub(super) const ENABLE_PUSH: u16 = 2;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 4;
pub(super) const MAX_FRAME_SIZE: u16 = 5;

/// The HPACK encoding of `GET http://a/`.
pub(super) const GET: &[u8] = b"\x82\x86\x84\x01\x01a";

/// A received frame.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
    pub(super) data: Vec<u8>,
}

impl Frame {
    /// The error code of GOAWAY or `RST_STREAM`.
    pub(super) fn reason(&self) -> Option<h2::Reason> {
        let code = match self.kind {
            GOAWAY => &self.data[4..8],
            RST_STREAM => &self.data[..],
            _ => return None,
        };
        Some(u32::from_be_bytes(code.try_into().unwrap()).into())
    }
}

pub(super) fn frame(kind: u8, flags: u8, stream: u32, data: &[u8]) -> Vec<u8> {
    let length = u32::try_from(data.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), data].concat()
}

pub(super) fn setting(id: u16, value: u32) -> Vec<u8> {
    frame(SETTINGS, 0, 0, &[&id.to_be_bytes()[..], &value.to_be_bytes()].concat())
}

pub(super) fn window_update(stream: u32, bytes: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes())
}

pub(super) fn cancel(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, stream, &u32::from(h2::Reason::CANCEL).to_be_bytes())
}

/// Encodes headers as literals without indexing (RFC 7541 §6.2.2). Names and values must be shorter than 127
/// bytes.
pub(super) fn block(headers: &[(&str, &str)]) -> Vec<u8> {
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    headers.iter().flat_map(|(name, value)| [vec![0], text(name), text(value)].concat()).collect()
}

/// The header block of a request, with `extra` headers after the pseudo-headers.
pub(super) fn request(method: &str, path: &str, extra: &[(&str, &str)]) -> Vec<u8> {
    block(
        &[&[(":method", method), (":scheme", "http"), (":path", path), (":authority", "a")], extra].concat(),
    )
}

pub(super) struct Connection(TcpStream);

impl Connection {
    /// Connects without sending the preface.
    pub(super) fn without_preface(site: &Site) -> Self {
        Self(site.client().into_stream())
    }

    /// Connects, and exchanges and acknowledges SETTINGS.
    pub(super) fn open(site: &Site) -> Self {
        let mut connection = Self::without_preface(site);
        connection.send(&[PREFACE, &frame(SETTINGS, 0, 0, b"")].concat());
        connection.read_until(|frame| frame.kind == SETTINGS && frame.flags == ACK);
        connection.send(&frame(SETTINGS, ACK, 0, b""));
        connection
    }

    /// Ignores errors, because the server may close the connection before it has read everything.
    pub(super) fn send(&mut self, bytes: &[u8]) {
        drop(self.0.write_all(bytes));
    }

    /// Reads the next frame, or `None` if the connection is closed. Fails on a read timeout.
    pub(super) fn next(&mut self) -> Result<Option<Frame>, String> {
        let mut head = [0; 9];
        let read = self.0.read_exact(&mut head).and_then(|()| {
            let [high, middle, low, kind, flags, stream @ ..] = head;
            let mut data = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.0.read_exact(&mut data)?;
            Ok(Frame { kind, flags, stream: u32::from_be_bytes(stream), data })
        });
        match read {
            Ok(frame) => Ok(Some(frame)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err("the read timed out".to_owned()),
            Err(_) => Ok(None),
        }
    }

    /// Reads frames up to and including the first that matches `is_last`.
    #[track_caller]
    pub(super) fn read_until(&mut self, mut is_last: impl FnMut(&Frame) -> bool) -> Vec<Frame> {
        let mut frames = Vec::new();
        while !frames.last().is_some_and(&mut is_last) {
            let Some(frame) = self.next().unwrap() else { panic!("the connection closed after {frames:?}") };
            frames.push(frame);
        }
        frames
    }

    /// Reads all pending frames, using two PING round trips as a barrier. One is not enough, because its
    /// acknowledgement overtakes queued frames.
    #[track_caller]
    pub(super) fn read_pending(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        for payload in [b"is calm?", b"is still"] {
            self.send(&frame(PING, 0, 0, payload));
            frames.extend(self.read_until(|frame| frame.kind == PING && frame.data == payload));
            frames.pop();
        }
        frames
    }
}
