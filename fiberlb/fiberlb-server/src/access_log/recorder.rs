//! Formats access log lines. Every line is printable ASCII and valid JSON, whatever the client sent.

use std::{
    cell::{Cell, RefCell},
    io::Write as _,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use fiberlb_http::Request;
use percent_encoding::percent_encode_byte;
use time::OffsetDateTime;
use uuid::Uuid;

use super::{BATCH_BYTES, LogBuffer};
use crate::proxy::{Failure, Route, Traffic};

/// Encoded lengths at which fields are truncated, so that 1,000 entries fit into one gRPC message.
const PATH_BYTES_MAX: usize = 2_048;
const FIELD_BYTES_MAX: usize = 320;

/// Collects the entry of a connection's current request. It does nothing unless the listener has an access
/// log.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    entry: RefCell<Option<Box<Entry>>>,
    /// The connection's traffic before this request.
    earlier: Cell<Traffic>,
}

#[derive(Debug)]
struct Entry {
    buffer: Rc<LogBuffer>,
    started_at: Instant,
    /// The fields that are known at the start.
    fields: Vec<u8>,
    member: Option<SocketAddr>,
    status: u16,
    error: &'static str,
}

impl Recorder {
    /// Starts an entry, unless one is open.
    pub(crate) fn begin(&self, route: &Route, client: SocketAddr, request: Option<&Request<'_>>) {
        let Some(buffer) = &route.log else { return };
        self.entry.borrow_mut().get_or_insert_with(|| {
            let mut fields = Vec::with_capacity(512);
            fields.extend_from_slice(b",\"listener_id\":\"");
            fields.extend_from_slice(
                route.listener.id.hyphenated().encode_lower(&mut Uuid::encode_buffer()).as_bytes(),
            );
            write_address(&mut fields, "\",\"client\":\"", client);
            if let Some(request) = request {
                write_request_fields(&mut fields, request);
            }
            Box::new(Entry {
                buffer: Rc::clone(buffer),
                started_at: Instant::now(),
                fields,
                member: None,
                status: 0,
                error: "",
            })
        });
    }

    /// A bucket has no port, and is not logged.
    pub(crate) fn set_member(&self, address: SocketAddr) {
        self.update(|entry| entry.member = Some(address).filter(|address| address.port() > 0));
    }

    pub(crate) fn set_status(&self, status: u16) {
        self.update(|entry| entry.status = status);
    }

    pub(crate) fn set_failure(&self, failure: &Failure) {
        self.update(|entry| entry.error = Failure::NAMES[failure.index()]);
    }

    fn update(&self, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.entry.borrow_mut().as_mut() {
            change(entry);
        }
    }

    /// Writes the open entry. `total` is the connection's traffic so far.
    pub(crate) fn finish(&self, total: Traffic) {
        let earlier = self.earlier.replace(total);
        let Some(entry) = self.entry.take() else { return };
        let mut lines = entry.buffer.lines.borrow_mut();
        write_timestamp(&mut lines, &mut entry.buffer.second.borrow_mut());
        lines.extend_from_slice(&entry.fields);
        if let Some(member) = entry.member {
            write_address(&mut lines, ",\"member\":\"", member);
        }
        write_number(&mut lines, ",\"status\":", entry.status);
        write_number(&mut lines, ",\"bytes_in\":", total.received - earlier.received);
        write_number(&mut lines, ",\"bytes_out\":", total.sent - earlier.sent);
        let duration_us = u64::try_from(entry.started_at.elapsed().as_micros()).unwrap_or(u64::MAX);
        write_number(&mut lines, ",\"duration_us\":", duration_us);
        write_string(&mut lines, ",\"error\":\"", entry.error.as_bytes(), FIELD_BYTES_MAX);
        lines.extend_from_slice(b"}\n");
        if lines.len() >= BATCH_BYTES {
            drop(lines);
            entry.buffer.flush();
        }
    }
}

fn write_request_fields(line: &mut Vec<u8>, request: &Request<'_>) {
    let mut referer = &b""[..];
    let mut user_agent = &b""[..];
    for (name, value) in request.headers() {
        if name.eq_ignore_ascii_case("referer") {
            referer = value;
        } else if name.eq_ignore_ascii_case("user-agent") {
            user_agent = value;
        }
    }
    write_string(line, ",\"method\":\"", request.method.as_bytes(), FIELD_BYTES_MAX);
    write_string(line, ",\"host\":\"", request.host.as_bytes(), FIELD_BYTES_MAX);
    write_string(line, ",\"path\":\"", request.target.as_bytes(), PATH_BYTES_MAX);
    write_string(line, ",\"referer\":\"", referer, FIELD_BYTES_MAX);
    write_string(line, ",\"user_agent\":\"", user_agent, FIELD_BYTES_MAX);
}

fn write_timestamp(line: &mut Vec<u8>, (cached_s, formatted): &mut (u64, String)) {
    let now = UNIX_EPOCH.elapsed().unwrap_or(Duration::ZERO);
    if *cached_s != now.as_secs() || formatted.is_empty() {
        let at = OffsetDateTime::UNIX_EPOCH + now;
        *formatted =
            format!("{{\"time\":\"{}T{:02}:{:02}:{:02}.", at.date(), at.hour(), at.minute(), at.second());
        *cached_s = now.as_secs();
    }
    line.extend_from_slice(formatted.as_bytes());
    // The leading 1 pads the fraction to six digits.
    line.extend_from_slice(&itoa::Buffer::new().format(1_000_000 + now.subsec_micros()).as_bytes()[1..]);
    line.extend_from_slice(b"Z\"");
}

fn write_number(line: &mut Vec<u8>, prefix: &str, value: impl itoa::Integer) {
    line.extend_from_slice(prefix.as_bytes());
    line.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

fn write_address(line: &mut Vec<u8>, prefix: &str, address: SocketAddr) {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => [prefix, ".", ".", "."]
            .into_iter()
            .zip(ip.octets())
            .for_each(|(prefix, octet)| write_number(line, prefix, octet)),
        // Writing to a vector cannot fail.
        IpAddr::V6(ip) => drop(write!(line, "{prefix}[{ip}]")),
    }
    write_number(line, ":", address.port());
    line.push(b'"');
}

/// Appends an untrusted string, unless it is empty.
fn write_string(line: &mut Vec<u8>, prefix: &str, value: &[u8], bytes_max: usize) {
    if value.is_empty() {
        return;
    }
    line.extend_from_slice(prefix.as_bytes());
    let end = line.len() + bytes_max;
    for &byte in value {
        match byte {
            _ if line.len() >= end => {
                line.extend_from_slice(b"...");
                break;
            }
            b'"' | b'\\' => line.extend_from_slice(&[b'\\', byte]),
            b' '..=b'~' => line.push(byte),
            _ => line.extend_from_slice(percent_encode_byte(byte).as_bytes()),
        }
    }
    line.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_bytes_escape_their_field_even_when_truncated() {
        for (pair, bytes_max) in (0..=u16::MAX).flat_map(|pair| [(pair, 1), (pair, 9)]) {
            let mut line = Vec::new();
            write_string(&mut line, "\"", &pair.to_be_bytes(), bytes_max);
            let parsed: String = serde_json::from_slice(&line).unwrap();
            assert!(parsed.bytes().chain(line).all(|byte| matches!(byte, b' '..=b'~')));
        }
    }
}
