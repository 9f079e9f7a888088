//! Our three HPACK readers, which see a client's frames before `h2` does: FiberLB's path filter and trailer
//! counter, and the `:authority` rewriter of the gRPC servers. An input is a sequence of frames.
#![allow(dead_code, reason = "the target uses only the parsers")]

#[path = "../../../../common/photon-runtime/src/grpc/detect/authority.rs"]
mod authority;
#[path = "../../../../fiberlb/fiberlb-server/src/proxy/http2/frames.rs"]
mod frames;
#[path = "../../../../fiberlb/fiberlb-server/src/proxy/http2/path_filter.rs"]
mod path_filter;
#[path = "../../../../fiberlb/fiberlb-server/src/proxy/http2/path_mask.rs"]
mod path_mask;
#[path = "../../../../fiberlb/fiberlb-server/src/proxy/http2/trailers.rs"]
mod trailers;

use http::{request::Parts, uri::PathAndQuery};
use tokio::io::ReadBuf;

use self::{
    authority::{AuthorityRewriter, PREFACE, ScanProgress},
    frames::{
        CONTINUATION, DATA, END_HEADERS, END_STREAM, FramePart, FrameScanner, HEAD_BYTES, HEADERS, PADDED,
        PRIORITY,
    },
    path_filter::PathFilter,
    trailers::TrailerCounts,
};
use super::reference;
use crate::input::packet_bytes;

/// The number of trailer counts that are retained. It is lower than FiberLB's, so that inputs reach it.
const STREAMS_MAX: u32 = 4;
/// The most requests that are compared. `h2` limits how many streams it resets.
const REQUESTS_MAX: usize = 8;
/// `GET http://a/`, without changes to the dynamic table.
const PSEUDO_HEADERS: &[u8] = b"\x82\x86\x84\x01\x01a";

pub(crate) fn check(input: &[u8]) -> bool {
    let whole = input.len().max(1);
    let split = packet_bytes(input);
    assert_eq!(filter_paths(input, whole), filter_paths(input, split), "packet boundaries have no effect");
    assert_eq!(rewrite_authorities(input, whole), rewrite_authorities(input, split));
    assert_eq!(format!("{:?}", count_trailers(input, whole)), format!("{:?}", count_trailers(input, split)));
    let requests = requests(input);
    if let Some(request) = requests.first() {
        check_field_count(&request[HEAD_BYTES..]);
    }
    check_rewriters(&requests)
}

/// A request that `h2` accepts means the same after either rewriter. Returns whether there is one.
fn check_rewriters(requests: &[Vec<u8>]) -> bool {
    let filtered: Vec<_> = requests.iter().map(|frame| filter_paths(frame, frame.len())).collect();
    let joined = rewrite_authorities(&requests.concat(), usize::MAX);
    let mut rest = &joined[..];
    let rewritten: Vec<_> =
        requests.iter().map(|frame| rest.split_off(..frame.len()).unwrap().to_vec()).collect();
    let originals = reference::decode(requests);
    if filtered != requests {
        let decoded = reference::decode(&filtered);
        // FiberLB rejects other paths.
        for (stream, original) in originals.iter().filter(|(_, original)| path(original).is_ascii()) {
            let actual = decoded.get(stream).expect("the path filter keeps a request valid");
            // `http` drops a fragment, unless masking hides its `#`.
            assert_eq!(path_mask::unmask(path(actual)).split('#').next(), Some(path(original)));
            assert_eq!(actual.uri.authority(), original.uri.authority());
            assert_eq!((&actual.method, &actual.headers), (&original.method, &original.headers));
        }
    }
    if rewritten != requests {
        let decoded = reference::decode(&rewritten);
        for (stream, original) in &originals {
            let actual = decoded.get(stream).expect("the authority rewriter keeps a request valid");
            assert_eq!((&actual.uri, &actual.headers), (&original.uri, &original.headers));
        }
    }
    !originals.is_empty()
}

/// The trailer counter finds as many fields in a block as `h2` does.
fn check_field_count(block: &[u8]) {
    let request = frame(HEADERS, END_HEADERS | END_STREAM, 1, &[PSEUDO_HEADERS, block].concat());
    let Some(decoded) = reference::decode(&[request]).remove(&1) else { return };
    let input =
        [frame(HEADERS, END_HEADERS, 1, PSEUDO_HEADERS), frame(HEADERS, END_HEADERS, 1, block)].concat();
    let counts = count_trailers(&input, input.len());
    let fields = decoded.headers.len();
    assert!(counts.matches_count(1, fields) && !counts.matches_count(1, fields + 1), "{fields}: {counts:?}");
}

fn path(request: &Parts) -> &str {
    request.uri.path_and_query().map_or("", PathAndQuery::as_str)
}

/// Turns each HEADERS frame into a request on a stream of its own. A truncated frame is completed.
fn requests(input: &[u8]) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    FrameScanner::after_preface(0).scan(input, |part| match (part, frames.last_mut()) {
        (FramePart::Head(head), _) => frames.push((head, Vec::<u8>::new())),
        (FramePart::Payload(bytes), Some((_, payload))) => payload.extend(bytes),
        (FramePart::Payload(_), None) => {}
    });
    let headers = frames.iter().filter(|(head, _)| head.kind == HEADERS).take(REQUESTS_MAX);
    let streams = headers.zip((1..).step_by(2));
    streams
        .map(|((head, payload), stream)| {
            frame(HEADERS, head.flags | END_HEADERS | END_STREAM, stream, payload)
        })
        .collect()
}

fn filter_paths(input: &[u8], packet_bytes: usize) -> Vec<u8> {
    let mut filter = PathFilter::after_preface(0);
    let mut output = Vec::new();
    let mut memory = [0; 256];
    for packet in input.chunks(packet_bytes) {
        if filter.feed(packet) {
            output.extend(packet);
        }
        let mut buffer = ReadBuf::new(&mut memory);
        while filter.read(&mut buffer) {
            output.extend(buffer.filled());
            buffer.clear();
        }
    }
    output
}

fn rewrite_authorities(input: &[u8], packet_bytes: usize) -> Vec<u8> {
    let mut rewriter = AuthorityRewriter::new();
    rewriter.scan(&mut PREFACE.to_vec());
    let mut output = input.to_vec();
    let mut start = 0;
    let mut end = 0;
    for packet in input.chunks(packet_bytes) {
        end += packet.len();
        match rewriter.scan(&mut output[start..end]) {
            ScanProgress::Until(offset) => start += offset,
            ScanProgress::Done => break,
        }
    }
    output
}

fn count_trailers(input: &[u8], packet_bytes: usize) -> TrailerCounts {
    let counts = TrailerCounts::default();
    let mut scanner = FrameScanner::after_preface(0);
    input.chunks(packet_bytes).for_each(|packet| scanner.scan(packet, |part| counts.observe(part)));
    counts
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn huffman(text: &str) -> Vec<u8> {
    let mut encoded = Vec::new();
    httlib_huffman::encode(text.as_bytes(), &mut encoded).unwrap();
    [vec![0x80 | u8::try_from(encoded.len()).unwrap()], encoded].concat()
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let request = |stream, block: &[u8]| frame(HEADERS, END_HEADERS, stream, block);
    let valid = request(9, PSEUDO_HEADERS);
    let masked_path = [b"\x82\x86\x44", &huffman("/\"a?q=\"<b>\"")[..], b"\x41\x01a"].concat();
    let invalid_authority = [b"\x83\x86\x84\x41", &huffman("etcd-endpoints://0xc0/a:2379")[..]].concat();
    let padded = b"\x02\0\0\0\0\x10\x3f\xe1\x1f\x82\x86\x00\x05:path\x03/\"a\x01\x01a\0\0";
    let trailers = [
        request(1, PSEUDO_HEADERS),
        frame(DATA, 0, 1, b"data"),
        frame(HEADERS, END_STREAM, 1, b"\x40\x01a"),
        frame(CONTINUATION, END_HEADERS, 1, b"\x01b\xbe"),
    ];
    vec![
        [request(1, &masked_path), request(3, b"\x82\x86\xbf\xbe"), valid.clone()].concat(),
        [request(1, &invalid_authority), request(3, b"\x83\x86\x84\x01\x03#a/"), valid.clone()].concat(),
        frame(HEADERS, END_HEADERS | PADDED | PRIORITY, 1, padded),
        [request(1, b"\x40\x01a\x01b\xbe\x10\x81\x1f\x01c\x0f\x11\x01d"), valid].concat(),
        trailers.concat(),
    ]
}
