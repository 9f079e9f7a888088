//! Canonicalizes response heads that a proxy may repair instead of rejecting (RFC 9110 §8.6, RFC 9112 §2.2
//! and §6.3).

use httparse::{EMPTY_HEADER, Response, Status};

use crate::{HEADERS_MAX, head, name::Name};

/// Rewrites the head at the start of `buffer` with CRLF line endings, and drops a `Content-Length` that is
/// repeated or accompanies `Transfer-Encoding`. Returns the new head and the length of the original, or
/// `None` if it cannot be parsed or has conflicting lengths.
///
/// The result must still pass the strict parser, and the connection must not be reused.
pub fn repair_response_head(buffer: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut slots = [EMPTY_HEADER; HEADERS_MAX];
    let mut parsed = Response::new(&mut slots);
    let Status::Complete(end) = parsed.parse(head::window(buffer)).ok()? else { return None };
    let status_line = buffer.split(|byte| matches!(byte, b'\r' | b'\n')).next()?;
    let has_coding =
        parsed.headers.iter().any(|header| Name::classify(header.name) == Name::TransferEncoding);
    let mut repaired = [status_line, b"\r\n"].concat();
    let mut length = None;
    for header in parsed.headers.iter() {
        let mut write =
            |value: &[u8]| repaired.extend([header.name.as_bytes(), b": ", value, b"\r\n"].concat());
        if Name::classify(header.name) != Name::ContentLength {
            write(header.value);
        } else if !has_coding {
            for value in header.value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
                match length.replace(value) {
                    None => write(value),
                    Some(earlier) if earlier == value => {}
                    Some(_) => return None,
                }
            }
        }
    }
    repaired.extend_from_slice(b"\r\n");
    Some((repaired, end))
}
