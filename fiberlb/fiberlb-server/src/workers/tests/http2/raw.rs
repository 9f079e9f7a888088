//! A client of HTTP/2 that sends whatever bytes it is given. No library would send what these tests need.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
};

use crate::workers::tests::site::Site;

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

// Types of frames (RFC 9113 §6).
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

// Their flags.
pub(super) const ACK: u8 = 1;
pub(super) const END_STREAM: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;
pub(super) const PADDED: u8 = 8;
pub(super) const WHOLE: u8 = END_STREAM | END_HEADERS;

// Settings (§6.5.2).
pub(super) const HEADER_TABLE_SIZE: u16 = 1;
pub(super) const ENABLE_PUSH: u16 = 2;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 4;
pub(super) const MAX_FRAME_SIZE: u16 = 5;

/// `GET http://a/`, as HPACK has it.
pub(super) const GET: &[u8] = b"\x82\x86\x84\x01\x01a";

/// A frame that has arrived.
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

/// Headers as literals that no table keeps (RFC 7541 §6.2.2). Names and values are shorter than 127 bytes.
pub(super) fn block(headers: &[(&str, &str)]) -> Vec<u8> {
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    headers.iter().flat_map(|(name, value)| [vec![0], text(name), text(value)].concat()).collect()
}

/// The head of a request, with more headers.
pub(super) fn request(method: &str, path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    block(&[&[(":method", method), (":scheme", "http"), (":path", path), (":authority", "a")], more].concat())
}

pub(super) struct Connection(TcpStream);

impl Connection {
    /// One on which nothing was said yet.
    pub(super) fn silent(site: &Site) -> Self {
        Self(site.client().into_stream())
    }

    /// One on which both sides have sent their settings, and acknowledged those of the other.
    pub(super) fn open(site: &Site) -> Self {
        let mut connection = Self::silent(site);
        connection.send(&[PREFACE, &frame(SETTINGS, 0, 0, b"")].concat());
        connection.until(|frame| frame.kind == SETTINGS && frame.flags == ACK);
        connection.send(&frame(SETTINGS, ACK, 0, b""));
        connection
    }

    /// The other side may end the connection before it has got everything.
    pub(super) fn send(&mut self, bytes: &[u8]) {
        drop(self.0.write_all(bytes));
    }

    /// The next frame; `None` when the connection has ended.
    ///
    /// # Errors
    /// When the other side is silent.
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
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err("nothing happens".to_owned()),
            Err(_) => Ok(None),
        }
    }

    /// All frames up to the first of a kind, which is the last.
    #[track_caller]
    pub(super) fn until(&mut self, mut is_last: impl FnMut(&Frame) -> bool) -> Vec<Frame> {
        let mut frames = Vec::new();
        while !frames.last().is_some_and(&mut is_last) {
            let Some(frame) = self.next().unwrap() else { panic!("the connection ends after {frames:?}") };
            frames.push(frame);
        }
        frames
    }

    /// What the other side sends before it has answered two PINGs, one after the other. It answers the first before it sends what waits.
    #[track_caller]
    pub(super) fn until_calm(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        for word in [b"is calm?", b"is still"] {
            self.send(&frame(PING, 0, 0, word));
            frames.extend(self.until(|frame| frame.kind == PING && frame.data == word));
            frames.pop();
        }
        frames
    }
}
